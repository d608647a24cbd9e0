//! From a member's intact files to the state on which it runs.

use crate::member::config::{Config, InitialMembership};
use crate::member::monitor::corruption::Corruption;
use crate::member::rollback::{RollbackRunner, StoredRollback};
use crate::peer::headers::PeerIdentity;
use keel_core::members::Cluster;
use keel_core::membership::startup::FoundMember;
use keel_core::storage::planner::Recovered;
use keel_core::store::mvcc::ReadAhead;
use keel_core::{Boot, HardState, Index, NodeId, Planner, Restored, Term};
use keel_host::storage::Storage;
use keel_host::{AnyHost, Failure, Logger};
use keel_wire::files::bbolt::check_names;
use keel_wire::messages::bootstrap;
use keel_wire::messages::convert::{decode_entry, force_new_cluster, is_removed};
use std::collections::BTreeSet;

/// The state from which a member starts.
pub(in crate::member) struct InitialState {
    /// The node's configuration.
    pub node_config: keel_core::Config,
    /// Members that are known before this member's log names them.
    pub initial_cluster: Cluster,
    /// The planner for the files.
    pub planner: Planner,
    /// The content of the files.
    pub boot: Boot,
}

/// A member as its files have it.
pub(super) struct ReadMember {
    /// The ids of its cluster and of itself.
    pub(super) owner: (u64, NodeId),
    pub(super) boot: Boot,
    planner: Planner,
    pub(super) rollback: StoredRollback,
}

impl ReadMember {
    /// `owner` counts if the files name none.
    pub(super) fn new(
        (planner, recovered, mut rollback): (Planner, Recovered, StoredRollback),
        owner: (u64, NodeId),
        disk: &dyn Storage,
        config: &Config,
        logger: &Logger,
    ) -> Result<ReadMember, Failure> {
        let older = "the newest snapshot is damaged; using an older one";
        let cut = "the log ends with an incomplete write; ignoring it";
        for (damage, text) in [(&recovered.passed_over, older), (&recovered.unfinished, cut)] {
            let Some(damage) = damage else { continue };
            let fields = [
                ("file", damage.file.name().into()),
                ("offset", damage.at.into()),
                ("error", damage.why.into()),
            ];
            logger.warn(text, &fields);
        }
        let owner = recovered.owner.unwrap_or(owner);
        let mut boot = boot(recovered, rollback.restored.take(), config, disk.read_ahead())?;
        if let Some(state) = &mut boot.checkpoint {
            mend_voters(state, config, logger)?;
            if let Err(why) = check_names(&state.auth) {
                logger.warn("this member cannot send snapshots", &[("error", why.into())]);
            }
        }
        Ok(ReadMember { owner, boot, planner, rollback })
    }

    /// The initial corruption check, if it is on and the member keeps its peers.
    pub(super) async fn compare_with_peers(
        &self,
        host: &AnyHost,
        config: &Config,
        logger: &Logger,
    ) -> Result<(), Failure> {
        if !config.checks.at_start || config.initial == InitialMembership::Alone {
            return Ok(());
        }
        let (cluster, member) = self.owner;
        let me =
            PeerIdentity { cluster, member, peer_urls: config.advertise_peer_urls.clone().into() };
        let check = Corruption { host: host.clone(), me, logger: logger.clone() };
        check.at_start(config, &self.boot).await
    }

    pub(super) fn summary(&self, has_foreign_files: bool) -> FoundMember {
        let (cluster, id) = self.owner;
        let is_removed = self.boot.mentions_removal(id) && is_removed(&self.boot, id);
        FoundMember {
            cluster,
            id,
            is_corrupt: self.boot.is_corrupt(id),
            is_removed,
            is_sole_voter: self.boot.is_sole_voter(id),
            has_empty_log: self.boot.last_entry().1 == Index(0),
            has_foreign_files,
        }
    }

    /// Applies the flags to a member that is about to run.
    pub(super) fn finish(
        self,
        config: &Config,
        introduced: Option<Cluster>,
        voted_until: Term,
        disk: &dyn Storage,
        logger: &Logger,
    ) -> Result<(InitialState, Option<RollbackRunner>), Failure> {
        let ReadMember { owner: (cluster_id, id), mut boot, planner, rollback } = self;
        let mut node_config = keel_core::Config { cluster_id, id, ..config.node.clone() };
        let rollback =
            rollback.settle(config, (cluster_id, id), &boot, || disk.free_space(), logger)?;
        if let Some(rollback) = &rollback {
            node_config.version = node_config.version.min(format!("{}.0", rollback.version));
        }
        let initial_cluster = if config.initial == InitialMembership::Alone {
            boot = force_new_cluster(boot, id, &config.advertise_peer_urls);
            Cluster::default()
        } else {
            abstain(&mut boot, id, voted_until);
            match introduced {
                Some(cluster) => cluster,
                // It has joined in an earlier start. Peers refuse the ids that its flags give them, so it waits for a call.
                None if boot.last_entry().1 == Index(0) => Cluster::default(),
                None => config.cluster.clone(),
            }
        };
        Ok((InitialState { node_config, initial_cluster, planner, boot }, rollback))
    }
}

/// What a node starts from: the recovered state, or the first entries of a new cluster. `restored` is
/// its checkpoint, if that was read already.
fn boot(
    mut recovered: Recovered,
    restored: Option<Restored>,
    config: &Config,
    read_ahead: Option<ReadAhead>,
) -> Result<Boot, Failure> {
    if recovered.is_blank() {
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
    Boot::recovered(recovered, entries, read_ahead)
        .map_err(|why| Failure::repairable(format!("{at}: the state is damaged: {why}")))
}

/// Makes a member that starts without a log count as having voted in a term, as it may have done.
fn abstain(boot: &mut Boot, me: NodeId, term: Term) {
    if term > boot.hard.term {
        boot.hard = HardState { term, vote: me, ..boot.hard };
        boot.unwritten.get_or_insert_default().hard = Some(boot.hard);
    }
}

/// Takes membership changes that etcd refused out of the state that an earlier release imported.
fn mend_voters(state: &mut Restored, config: &Config, logger: &Logger) -> Result<(), Failure> {
    let mended = state.cluster.mended(&state.config);
    if mended == state.config {
        return Ok(());
    }
    if mended.voters.is_empty() {
        let at = config.data_dir.display();
        return Err(Failure::repairable(format!(
            "{at}: the list of members has none of raft's voters"
        )));
    }
    let ids = |ids: &BTreeSet<NodeId>| ids.iter().map(NodeId::to_string).collect::<Vec<_>>();
    let fields =
        [("voters", ids(&mended.voters).into()), ("before", ids(&state.config.voters).into())];
    logger.warn("dropped refused membership changes from raft's configuration", &fields);
    state.config = mended;
    Ok(())
}
