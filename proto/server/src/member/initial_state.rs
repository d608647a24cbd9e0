//! The state from which a member starts: that on its own disk, or that of the other members if the
//! disk is empty or damaged.

use super::Corruption;
use super::config::{Config, InitialMembership};
use super::empty_start::{EmptyStart, wait_for_peers};
use super::failure::{Failure, REPAIR_ADVICE};
use super::join;
use super::peer_reports::LogState;
use super::peers::{EarlyPorts, NoPorts};
use super::recovery::boot;
use super::repair::repair;
use super::way_back::{self, WayBack, has_etcd_files};
use crate::peer::headers::PeerIdentity;
use keel_core::disk::File;
use keel_core::members::Cluster;
use keel_core::node::Restored;
use keel_core::planner::FileOptions;
use keel_core::{Boot, HardState, NodeId, Planner, Term};
use keel_host::disk::Disk;
use keel_host::logger::Logger;
use keel_host::{FailureKind, Host};
use keel_wire::files::bbolt::check_names;
use keel_wire::messages::convert::{force_new_cluster, is_removed};
use std::collections::BTreeSet;

/// The state from which a member starts.
pub struct InitialState {
    /// The node's configuration.
    pub node_config: keel_core::Config,
    /// Members that are known before this member's log names them.
    pub initial_cluster: Cluster,
    /// The planner for the files.
    pub planner: Planner,
    /// The content of the files.
    pub boot: Boot,
}

/// Reads the disk as a start does, without answering at the peer ports meanwhile.
#[deprecated(note = "use `start`: with `--self-repair`, new members wait for each other's answers")]
pub async fn load_initial_state<H: Host, D: Disk>(
    config: &Config,
    host: &H,
    disk: &mut D,
    logger: &Logger,
) -> Result<InitialState, Failure> {
    match load(config, host, &NoPorts, disk, logger).await? {
        (state, None) => Ok(state),
        (_, Some(_)) => {
            Err(Failure::new("only `start` keeps the way back to etcd open: close it first"))
        }
    }
}

/// Reads the disk. If its data is damaged and `--self-repair` is set, the state of the other
/// members replaces it first.
pub(super) async fn load<H: Host, D: Disk>(
    config: &Config,
    host: &H,
    ports: &impl EarlyPorts,
    disk: &mut D,
    logger: &Logger,
) -> Result<(InitialState, Option<WayBack>), Failure> {
    if disk.is_unsettled() && !config.self_repair {
        let at = config.data_dir.display();
        return Err(Failure::new(format!(
            "{at}: a repair was begun and did not end; {REPAIR_ADVICE}"
        )));
    }
    let EmptyStart::AsNew(voted_until) =
        start_without_log(config, host, ports, disk, logger).await?
    else {
        repair(host, ports, disk, config, logger).await?;
        return read(config, host, disk, logger).await;
    };
    match read(config, host, disk, logger).await {
        Ok((mut remembered, way_back)) => {
            abstain(&mut remembered.boot, remembered.node_config.id, voted_until);
            if !config.self_repair || !remembered.boot.is_corrupt(remembered.node_config.id) {
                return Ok((remembered, way_back));
            }
            logger.warn("the cluster found this member's state corrupt", &[]);
        }
        Err(failure) if failure.is_damage() && config.self_repair => {
            logger.warn("this member's data is damaged", &[("error", failure.to_string().into())]);
        }
        Err(failure) => return Err(failure),
    }
    repair(host, ports, disk, config, logger).await?;
    read(config, host, disk, logger).await
}

/// Whether a member that may have lost its log takes the state of the others. One that has a log
/// goes on as a new one does, and reads its disk.
async fn start_without_log<H: Host, D: Disk>(
    config: &Config,
    host: &H,
    ports: &impl EarlyPorts,
    disk: &mut D,
    logger: &Logger,
) -> Result<EmptyStart, Failure> {
    if disk.is_unsettled() {
        return Ok(EmptyStart::Repair);
    }
    if !config.self_repair || config.initial == InitialMembership::Alone || !is_fresh(disk)? {
        return Ok(EmptyStart::AsNew(Term::default()));
    }
    // State files prove that it has run. It must not tell the others that it may be new.
    if !disk.list()?.is_empty() {
        return Ok(EmptyStart::Repair);
    }
    join::check_advertised(host, config).await?;
    ports
        .while_answering(config, logger, LogState::Empty, wait_for_peers(host, config, logger))
        .await
}

/// Makes a member that founds its cluster count as having voted in a term, as it may have done.
fn abstain(boot: &mut Boot, me: NodeId, term: Term) {
    if let Some(write) = boot.unwritten.as_mut().filter(|_| term > boot.hard.term) {
        boot.hard = HardState { term, vote: me, ..boot.hard };
        write.hard = Some(boot.hard);
    }
}

/// Whether the disk holds no member's data.
fn is_fresh<D: Disk>(disk: &mut D) -> Result<bool, Failure> {
    let has_log = disk.list()?.iter().any(|(file, _)| matches!(file, File::Segment(_)));
    Ok(!has_log && !has_etcd_files(disk)?)
}

/// Reads the disk as it is.
pub(super) async fn read<H: Host, D: Disk>(
    config: &Config,
    host: &H,
    disk: &mut D,
    logger: &Logger,
) -> Result<(InitialState, Option<WayBack>), Failure> {
    let mut mine = config.node.clone();
    let mut introduced = Cluster::default();
    let fresh = is_fresh(disk)?;
    if fresh && config.initial != InitialMembership::Alone {
        join::check_advertised(host, config).await?;
    }
    match config.initial {
        InitialMembership::New if fresh => join::check_new(host, config, logger).await?,
        InitialMembership::Existing if fresh => {
            (mine.id, introduced) = join::existing(host, config).await?;
            mine.cluster_id = introduced.id;
        }
        InitialMembership::Alone if fresh => {
            return Err(Failure::new(format!(
                "--force-new-cluster: {} holds no member: name the directory of one, or leave the \
                 flag out",
                config.data_dir.display()
            ))
            .with_kind(FailureKind::InvalidConfig));
        }
        InitialMembership::Alone => {}
        InitialMembership::New | InitialMembership::Existing => introduced = config.cluster.clone(),
    }
    let options = FileOptions { cluster: mine.cluster_id, node: mine.id, ..config.files };
    let (planner, recovered, way_back) = loop {
        match way_back::recover(disk, options.clone(), config, logger).await? {
            way_back::Reading::Ready(ready) => break *ready,
            way_back::Reading::NeedsImport(import) => import.run(disk, config, logger).await?,
        }
    };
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
    if let Some((cluster, node)) = recovered.owner {
        (mine.cluster_id, mine.id) = (cluster, node);
    }
    let mut boot = boot(recovered, config, disk.read_ahead())?;
    if let Some(state) = &mut boot.checkpoint {
        mend_voters(state, config, logger)?;
        if let Err(why) = check_names(&state.auth) {
            logger.warn("this member cannot send snapshots", &[("error", why.into())]);
        }
    }
    let way_back = way_back.settle(config, (mine.cluster_id, mine.id), &boot, logger)?;
    if let Some(way_back) = &way_back {
        mine.version = mine.version.min(format!("{}.0", way_back.version));
    }
    if config.initial == InitialMembership::Alone {
        if is_removed(&boot, mine.id) {
            return Err(removed_member(config));
        }
        boot = force_new_cluster(boot, mine.id, &config.advertise_peer_urls);
    }
    if config.checks.at_start {
        let me = PeerIdentity {
            cluster: mine.cluster_id,
            member: mine.id,
            peer_urls: config.advertise_peer_urls.clone().into(),
        };
        let check = Corruption { host: host.clone(), me, logger: logger.clone() };
        check.at_start(config, &boot).await?;
    }
    Ok((InitialState { node_config: mine, initial_cluster: introduced, planner, boot }, way_back))
}

/// Takes membership changes that etcd refused out of the state that an earlier release imported.
fn mend_voters(state: &mut Restored, config: &Config, logger: &Logger) -> Result<(), Failure> {
    let mended = state.cluster.mended(&state.config);
    if mended == state.config {
        return Ok(());
    }
    if mended.voters.is_empty() {
        let at = config.data_dir.display();
        return Err(Failure::damage(format!(
            "{at}: the list of members has none of raft's voters; {REPAIR_ADVICE}"
        )));
    }
    let ids = |ids: &BTreeSet<NodeId>| ids.iter().map(NodeId::to_string).collect::<Vec<_>>();
    let fields =
        [("voters", ids(&mended.voters).into()), ("before", ids(&state.config.voters).into())];
    logger.warn("dropped refused membership changes from raft's configuration", &fields);
    state.config = mended;
    Ok(())
}

/// The error for `--force-new-cluster` on a removed member, whose id can never be added again.
fn removed_member(config: &Config) -> Failure {
    let at = config.data_dir.display();
    Failure::new(format!(
        "--force-new-cluster: the member in {at} was removed from its cluster; use the directory of \
         another member, or go on from this one's data with `etcdutl migrate --data-dir {at} \
         --target-version 3.7 --output-dir COPY` and `etcdutl snapshot restore COPY/member/snap/db \
         --skip-hash-check --data-dir NEW_DIR`"
    ))
}
