//! Turns what was read from a member's files into what its node starts from.

use crate::member::config::{Config, InitialMembership};
use keel_core::Boot;
use keel_core::entry::HardState;
use keel_core::mvcc::ReadAhead;
use keel_core::node::Restored;
use keel_core::planner::Recovered;
use keel_host::Failure;
use keel_wire::messages::bootstrap;
use keel_wire::messages::convert::decode_entry;

/// What a node starts from: the recovered state, or the first entries of a new cluster. `restored` is
/// its checkpoint, if that was read already.
pub(super) fn boot(
    mut recovered: Recovered,
    restored: Option<Restored>,
    config: &Config,
    read_ahead: Option<ReadAhead>,
) -> Result<Boot, Failure> {
    // There may have been a crash between the creation of the first file and its first entries.
    let blank = recovered.checkpoint.is_none() && recovered.entries.is_empty();
    if blank && recovered.hard == HardState::default() {
        let me = recovered.owner.map_or(config.node.id, |(_, me)| me);
        return Ok(match config.initial {
            InitialMembership::New if !config.cluster.members.contains_key(&me) => {
                return Err(Failure::new(format!(
                    "couldn't find local name {:?} in the initial cluster configuration: {} holds \
                     a member that never started, so --initial-cluster must name it",
                    config.node.name,
                    config.data_dir.display()
                )));
            }
            InitialMembership::New => bootstrap(&config.cluster),
            InitialMembership::Existing | InitialMembership::Alone => Boot::default(),
        });
    }
    recovered.copy_kept_entries(config.limits.memory_bytes);
    let at = config.data_dir.display();
    let entries = recovered.entries.iter().cloned().map(|raw| {
        let (index, term) = (raw.index.0, raw.term.0);
        decode_entry(raw).map_err(|why| {
            Failure::repairable(format!(
                "{at}: entry {index} of term {term} in the log is not etcd's: {why}"
            ))
        })
    });
    let entries = entries.collect::<Result<_, _>>()?;
    if restored.is_some() {
        return Ok(Boot { hard: recovered.hard, checkpoint: restored, entries, unwritten: None });
    }
    Boot::recovered_with(recovered, entries, read_ahead)
        .map_err(|why| Failure::repairable(format!("{at}: the state is damaged: {why}")))
}
