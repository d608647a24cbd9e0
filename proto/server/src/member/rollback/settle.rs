//! Enables, keeps or disables rollback at a start, once the member's own files are recovered.

use super::RollbackRunner;
use super::marker::Marker;
use super::recovery::StoredRollback;
use super::writer::{EtcdWriter, clear};
use crate::member::config::{Config, EtcdVersion, RollbackSetting};
use keel_core::command::Command;
use keel_core::node::still;
use keel_core::rollback::{EtcdFile, JobOutcome, Rollback, RollbackJob, opening};
use keel_core::storage::disk_budget::{DiskBudget, FreeSpace};
use keel_core::storage::planner::FileOptions;
use keel_core::{Boot, NodeId, Payload};
use keel_host::etcd_files::EtcdFiles;
use keel_host::{Failure, FailureKind, Logger};
use std::sync::{Arc, Mutex};

impl StoredRollback {
    /// Keeps the way back as it is, or opens or closes it. `boot` is what the member's own files hold.
    pub(in crate::member) fn settle(
        self,
        config: &Config,
        owner: (u64, NodeId),
        boot: &Boot,
        free_space: impl Fn() -> FreeSpace,
        logger: &Logger,
    ) -> Result<Option<RollbackRunner>, Failure> {
        let StoredRollback { files, marker, end, .. } = self;
        let version = match (config.way_back, marker) {
            (None | Some(RollbackSetting::Off), None) => return Ok(None),
            (Some(RollbackSetting::Off), Some(marker))
            | (None, Some(marker @ Marker { is_restored: true, .. })) => {
                return close(&*files.expect("a marker was read"), marker, logger).map(|()| None);
            }
            (Some(RollbackSetting::To(asked)), None | Some(Marker { is_restored: true, .. })) => {
                check_version(asked, boot)?
            }
            // The setting may stay from a start as a new member, which did not know the cluster's version.
            (Some(RollbackSetting::To(asked)), Some(_)) => check_version(asked, boot)
                .unwrap_or_else(|why| {
                    logger.warn(
                        "rollback to that etcd version is not possible",
                        &[("error", why.to_string().into())],
                    );
                    lowest_version(boot)
                }),
            (None, Some(marker)) => marker.version.into_iter().fold(lowest_version(boot), Ord::max),
        };
        let files = files.ok_or_else(|| {
            Failure::new("--etcd-rollback: this disk does not support etcd's files")
        })?;
        let tail = Mutex::new(end.as_ref().map(|(_, file, tail)| (*file, *tail)));
        let writer = EtcdWriter { files, owner, version, tail, is_cancelled: false.into() };
        let rollback = match end.zip(marker) {
            Some(((end, ..), marker)) => {
                store_version(&writer, marker)?;
                let database_bytes = writer.files.read(EtcdFile::Database)?.len() as u64;
                Rollback::active(&config.files, end, database_bytes)
            }
            None => open(&writer, &config.files, boot, free_space)?,
        };
        let rollback = rollback.with_quota(config.node.quota_bytes);
        Ok(Some(RollbackRunner::new(rollback, writer, logger)))
    }
}

/// The oldest etcd that can be a member, by the last version of the cluster that the log names.
pub(super) fn lowest_version(boot: &Boot) -> EtcdVersion {
    let logged = boot.entries.iter().rev().find_map(|entry| match &entry.payload {
        Payload::Command(proposal) => match &*proposal.command {
            Command::ClusterVersion(version) => Some(version),
            _ => None,
        },
        Payload::Empty | Payload::Change { .. } => None,
    });
    let stored = boot.checkpoint.as_ref().map(|state| &state.cluster.version);
    EtcdVersion::of_cluster(logged.or(stored).map_or("", String::as_str))
        .unwrap_or(EtcdVersion::OLDEST)
}

fn check_version(asked: EtcdVersion, boot: &Boot) -> Result<EtcdVersion, Failure> {
    let lowest = lowest_version(boot);
    if asked >= lowest {
        return Ok(asked);
    }
    let line = format!(
        "--etcd-rollback={asked}: the cluster runs at version {lowest}, so no older etcd can be a \
         member: name {lowest}, or lower the cluster's version with `etcdctl downgrade enable` \
         first"
    );
    Err(Failure::new(line).with_kind(FailureKind::InvalidConfig))
}

fn store_version(writer: &EtcdWriter, marker: Marker) -> Result<(), Failure> {
    let version = Some(writer.version);
    if marker.version == version {
        return Ok(());
    }
    match (Marker { version, is_restored: false, ..marker }).write(&*writer.files) {
        // Rollback is about to be suspended, and writes the marker when it resumes.
        Err(failure) if failure.is_out_of_space() => Ok(()),
        written => Ok(written?),
    }
}

/// Writes etcd's files. Without room for them, rollback begins suspended.
fn open(
    writer: &EtcdWriter,
    options: &FileOptions,
    boot: &Boot,
    free_space: impl Fn() -> FreeSpace,
) -> Result<Rollback, Failure> {
    clear(&*writer.files)?;
    // The first entries of a new cluster come with the node's first write.
    let (blank, (cluster, me)) = (Boot::default(), writer.owner);
    let boot = if boot.unwritten.is_some() { &blank } else { boot };
    let state = match boot.checkpoint.clone() {
        Some(state) => Arc::new(state.checkpoint()),
        None => still(me, cluster, Boot::default()),
    };
    let (ops, end) = opening(state, boot.hard, &boot.entries);
    let limits = Rollback::limits(options, &DiskBudget::new(options, free_space()));
    if let JobOutcome::Wrote(database_bytes) = writer.run(RollbackJob::Open(ops, limits))? {
        return Ok(Rollback::active(options, end, database_bytes));
    }
    clear(&*writer.files)?;
    Ok(Rollback::suspended(options))
}

fn close(files: &dyn EtcdFiles, marker: Marker, logger: &Logger) -> Result<(), Failure> {
    clear(files)?;
    files.remove(EtcdFile::Marker)?;
    if marker.is_restored {
        logger.info("took over the restored directory: etcd can no longer start on it", &[]);
    } else {
        logger.warn("disabled rollback mode: etcd can no longer start on this directory", &[]);
    }
    Ok(())
}
