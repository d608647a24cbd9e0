//! Reads a data directory as a server does at its start, with [`keel_host::reader`].

use keel_core::node::{idle_config, still};
use keel_core::storage::disk::Damage;
use keel_core::storage::planner::Recovered;
use keel_core::{Boot, Checkpoint, HardState, NodeId, RawEntry};
use keel_host::Logger;
use keel_host::reader::{EtcdCopy, Reconciled};
use keel_storage::offline::StoppedDataDir;
use keel_tools::database_file::spilled;
use keel_tools::exit::ExitError;
use keel_wire::files::import::{Imported, decode};
use std::sync::Arc;

/// What a member would start with.
pub(super) struct MemberData {
    /// The state after the committed entries.
    pub(super) state: Arc<Checkpoint>,
    /// The ids of the cluster and the member.
    pub(super) owner: (u64, NodeId),
    pub(super) hard: HardState,
    /// The entries after the state.
    pub(super) pending: Vec<RawEntry>,
    /// The damage that was passed over without a loss.
    pub(super) damage: Vec<String>,
    /// etcd's files, if the directory has them.
    pub(super) etcds: Option<EtcdCopy>,
}

impl MemberData {
    /// Reads a directory of keel's.
    pub(super) fn read(stopped: &StoppedDataDir) -> Result<MemberData, ExitError> {
        let own = stopped.recover();
        let damage = match &own {
            Ok(own) => own.passed_over.as_ref().map(|damage| describe(stopped, damage)),
            Err(failure) => Some(failure.to_string()),
        };
        let mut data = match stopped.rollback_files().map(|dir| dir.copy()).transpose()? {
            None => MemberData::recovered(own?)?,
            Some(mut etcds) => match etcds.reconcile(own.as_ref())? {
                Reconciled::Import(hard) => {
                    if own.is_err() {
                        etcds.compare_salvaged(&stopped.salvage(drop)?.recovered)?;
                    }
                    MemberData { hard, ..MemberData::import(etcds)? }
                }
                Reconciled::Own(hard) => {
                    MemberData::recovered(Recovered { hard, ..own? })?.with(etcds)
                }
                Reconciled::CatchUp(rest) => {
                    let mut own = own?;
                    rest.append_to(&mut own);
                    MemberData::recovered(own)?.with(etcds)
                }
            },
        };
        data.damage.extend(damage);
        Ok(data)
    }

    /// Reads etcd's files alone.
    pub(super) fn import(etcds: EtcdCopy) -> Result<MemberData, ExitError> {
        let mut spill = spilled(etcds.database.as_ref().map_or(0, |it| it.bytes.len()));
        let member = idle_config(NodeId::NONE, 0);
        let imported = futures_lite::future::block_on(etcds.import(&mut spill, Some(&member)))?;
        Ok(MemberData::imported(imported).with(etcds))
    }

    pub(super) fn imported(imported: Imported) -> MemberData {
        MemberData::replay((imported.cluster, imported.node), imported.boot())
    }

    pub(super) fn recovered(own: Recovered) -> Result<MemberData, ExitError> {
        let owner = own.owner.unwrap_or_default();
        let entries = own.entries.iter().cloned().map(decode).collect::<Result<_, _>>();
        let boot = Boot::recovered(own, entries.map_err(ExitError::new)?, None)
            .map_err(|why| ExitError::new(format!("the state is damaged: {why}")))?;
        Ok(MemberData::replay(owner, boot))
    }

    fn replay(owner: (u64, NodeId), boot: Boot) -> MemberData {
        let hard = boot.hard;
        let uncommitted = boot.entries.iter().filter(|entry| entry.index > hard.commit);
        let mut pending: Vec<_> = uncommitted.map(RawEntry::from).collect();
        let state = still(owner.1, owner.0, boot);
        pending.retain(|entry| entry.index > state.index);
        MemberData { state, owner, hard, pending, damage: Vec::new(), etcds: None }
    }

    fn with(self, etcds: EtcdCopy) -> MemberData {
        MemberData {
            damage: etcds.damage().map(String::from).collect(),
            etcds: Some(etcds),
            ..self
        }
    }

    /// Logs the damage.
    pub(super) fn reported(self, logger: &Logger) -> MemberData {
        self.damage.iter().for_each(|damage| warn_of_damage(logger, damage));
        self
    }

    /// Drops the pending entries, with a warning. The log records a commit only with its next write or its seal, so
    /// after a kill they can include acknowledged writes.
    pub(super) fn into_state(self, logger: &Logger) -> Arc<Checkpoint> {
        if let Some(first) = self.pending.iter().find(|entry| !entry.bytes.is_empty()) {
            logger.warn(
                "leaving out the last entries, which may be acknowledged writes: the log does not say that \
                 they are committed; keep the directory, and list them with `etcdutl inspect log`",
                &[("from", first.index.0.into())],
            );
        }
        self.reported(logger).state
    }
}

pub(super) fn warn_of_damage(logger: &Logger, damage: &str) {
    logger.warn("skipping damaged data", &[("error", damage.into())]);
}

/// Damage in one of keel's own files, for the operator.
pub(super) fn describe(stopped: &StoppedDataDir, Damage { file, at, why }: &Damage) -> String {
    format!("{}: damaged at offset {at}: {why}", stopped.path_of(*file).display())
}
