//! Replaces the member's own files by what etcd's hold.

use super::marker::{EtcdVersion, Marker};
use crate::member::config::Config;
use keel_core::planner::FileOptions;
use keel_core::{HardState, Mark, Planner, Write};
use keel_host::disk::{Disk, carry_out};
use keel_host::etcd_files::EtcdFiles;
use keel_host::reader::EtcdCopy;
use keel_host::{Failure, Logger};
use keel_wire::files::import::Imported;
use std::sync::Arc;

/// An import that loses nothing: both copies were compared.
pub(in crate::member) struct PendingImport {
    pub(super) files: Arc<dyn EtcdFiles>,
    pub(super) etcds: EtcdCopy,
    /// The newest of both copies.
    pub(super) hard: HardState,
    pub(super) version: Option<EtcdVersion>,
    pub(super) options: FileOptions,
}

impl PendingImport {
    pub(in crate::member) async fn run<D: Disk>(
        self,
        disk: &mut D,
        config: &Config,
        logger: &Logger,
    ) -> Result<(), Failure> {
        let PendingImport { files, etcds, hard, version, options } = self;
        let shown = config.data_dir.display().to_string();
        logger.info("importing etcd's data directory", &[("data-dir", shown.as_str().into())]);
        let unwritable = |error| Failure::new(format!("cannot write to {shown}: {error}"));
        let mut spill = disk.spill().map_err(unwritable)?;
        let Imported { cluster, node, state, write } =
            etcds.import(&mut *spill, Some(&config.node)).await?;
        let (index, revision) =
            state.as_ref().map_or((0, 1), |it| (it.index.0, it.store.revision()));
        let fields = [
            ("index", index.into()),
            ("revision", revision.into()),
            ("entries", write.entries.len().into()),
        ];
        Marker { version, imported: None }.write(&*files)?;
        disk.remove_own_files()?;
        let mut planner = Planner::create(FileOptions { cluster, node, ..options });
        if let Some(state) = state {
            planner.store(Mark(1), Arc::new(state.checkpoint()));
        }
        planner.persist(Mark(1), Write { hard: Some(hard), ..write });
        carry_out(disk, &mut planner).await?;
        let imported = etcds.database.as_ref().map(|it| (it.transaction, it.last.0.0));
        Marker { version, imported }.write(&*files)?;
        logger.info("imported etcd's data directory", &fields);
        Ok(())
    }
}
