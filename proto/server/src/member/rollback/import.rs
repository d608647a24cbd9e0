//! Replaces the member's own files by what etcd's hold. Those count until the marker names their database.

use super::direct_spill::spill_into;
use super::marker::Marker;
use crate::member::config::{Config, EtcdVersion, RollbackSetting};
use keel_core::rollback::EtcdFile;
use keel_core::storage::disk::File;
use keel_core::storage::disk_budget::{Demand, DiskBudget, FreeSpace, SpacePriority};
use keel_core::storage::planner::FileOptions;
use keel_core::{HardState, Index, Planner, Write};
use keel_host::etcd_files::EtcdFiles;
use keel_host::reader::EtcdCopy;
use keel_host::storage::{Storage, install};
use keel_host::{Failure, Logger};
use keel_wire::files::Spill;
use keel_wire::files::bbolt::Backend;
use keel_wire::files::import::{Imported, RECORD_OVERHEAD, import_demand};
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
    pub(in crate::member) async fn run(
        self,
        disk: &mut dyn Storage,
        config: &Config,
        logger: &Logger,
    ) -> Result<(), Failure> {
        let (files, version) = (&*self.files, self.version);
        let shown = config.data_dir.display().to_string();
        self.check_room(disk, &shown)?;
        logger.info("importing etcd's data directory", &[("data-dir", shown.into())]);
        let had_marker = files.list()?.contains(&EtcdFile::Marker);
        let is_first = !had_marker || Marker::read(files)?.imported.is_none();
        let is_restored = version.is_none() && self.etcds.is_restored();
        Marker { version, ..Marker::default() }.write(files)?;
        disk.remove_own_files()?;
        if let Err(failure) = self.write(disk, config, logger).await {
            // etcd may need the space. What cannot be removed now goes at the next start.
            if disk.remove_own_files().is_ok() && !had_marker {
                let _ = files.remove(EtcdFile::Marker);
            }
            return Err(failure);
        }
        if is_first
            && !is_restored
            && config.way_back == Some(RollbackSetting::Off)
            && let Some(path) = files.back_up()?
        {
            logger.info("kept etcd's files as they were", &[("etcd-files", path.into())]);
        }
        let imported = self.etcds.database.as_ref().map(|it| (it.transaction, it.last.0.0));
        Ok(Marker { version, imported, is_restored }.write(files)?)
    }

    fn check_room(&self, disk: &mut dyn Storage, dir: &str) -> Result<(), Failure> {
        let database = self.etcds.database.as_ref();
        // Damage is for the import to name.
        let backend = database.and_then(|it| Backend::open(&it.bytes).ok());
        let records = backend.iter().flat_map(Backend::records).flatten().map_while(Result::ok);
        let stored: u64 = records.map(|(_, _, record)| record.len() as u64 + RECORD_OVERHEAD).sum();
        let entries = self.etcds.log.entries_after(database.map_or(Index(0), |it| it.last.0));
        let data = stored + entries.map(|entry| entry.bytes.len() as u64).sum::<u64>();
        let own = disk.list()?;
        let is_first = !own.iter().any(|(file, _)| matches!(file, File::State(_)));
        let replaced = own.into_iter().map(|(file, len)| match file {
            File::Segment(_) => Demand::log(len),
            File::State(_) | File::Manifest => Demand::state(len),
        });
        let free = replaced.fold(disk.free_space(), FreeSpace::freeing);
        let demand = import_demand(data, is_first, &self.options);
        let budget = DiskBudget::new(&self.options, free);
        budget.admit(SpacePriority::Data, demand).map_err(|shortfall| {
            Failure::new(format!(
                "cannot import etcd's files in {dir}: {shortfall}; nothing was changed: free space, or \
                 compact with etcd first"
            ))
        })
    }

    async fn write(
        &self,
        disk: &mut dyn Storage,
        config: &Config,
        logger: &Logger,
    ) -> Result<(), Failure> {
        let (cluster, node) = self.etcds.log.owner().expect("an intact log names its member");
        let mut planner = Planner::create(FileOptions { cluster, node, ..self.options });
        let import =
            async |spill: &mut dyn Spill| self.etcds.import(spill, Some(&config.node)).await;
        let Imported { state, write, .. } = spill_into(disk, &mut planner, import).await?;
        let (index, revision) =
            state.as_ref().map_or((0, 1), |it| (it.index.0, it.store.revision()));
        let fields = [
            ("index", index.into()),
            ("revision", revision.into()),
            ("entries", write.entries.len().into()),
        ];
        let state = state.map(|state| Arc::new(state.checkpoint()));
        install(disk, planner, Write { hard: Some(self.hard), ..write }, state).await?;
        logger.info("imported etcd's data directory", &fields);
        Ok(())
    }
}
