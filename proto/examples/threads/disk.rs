//! The data directory: reads it at a start, and executes the planner's operations on it.

use crate::Result;
use crate::driver::{Event, Events};
use keel_core::NodeId;
use keel_core::files::{DiskOp, File, FileOptions, Lane, Plan, Planner, Recovered, Recovery};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender};
use std::{fs, thread};

/// Reads the files of a member. The returned file keeps other processes out of them.
pub(crate) fn recover(
    dir: &Path,
    cluster: u64,
    node: NodeId,
) -> Result<(fs::File, Planner, Recovered)> {
    fs::create_dir_all(dir)?;
    let lock = fs::File::open(dir)?;
    lock.try_lock()?;
    let mut files = Vec::new();
    for folder in File::FOLDERS {
        fs::create_dir_all(dir.join(folder))?;
        for entry in fs::read_dir(dir.join(folder))? {
            let entry = entry?;
            let name = format!("{folder}/{}", entry.file_name().display());
            if File::is_temporary(&name) {
                fs::remove_file(entry.path())?;
            } else if let Some(file) = File::parse(&name) {
                files.push((file, entry.metadata()?.len()));
            }
        }
        // A name that is visible need not be durable.
        fs::canonicalize(dir.join(folder))?.ancestors().take(4).try_for_each(sync_folder)?;
    }
    let options = FileOptions { cluster, node, segment_bytes: 1 << 20, ..FileOptions::default() };
    let mut recovery = Recovery::new(options, files);
    while let Some(file) = recovery.wants() {
        recovery.feed(file, fs::read(dir.join(file.name()))?.into())?;
    }
    let (mut planner, recovered) = recovery.finish()?;
    // This plan makes durable what was recovered, before the node relies on it.
    if let Some(plan) = planner.poll(Lane::Log) {
        execute(dir, &plan)?;
        planner.done(plan.id);
    }
    Ok((lock, planner, recovered))
}

/// A thread for each lane, so that no checkpoint holds up a commit.
pub(crate) struct Lanes {
    log: Sender<Plan>,
    bulk: Sender<Plan>,
}

impl Lanes {
    pub(crate) fn start(dir: &Path, events: &Events) -> Lanes {
        let lane = |dir: PathBuf, events: Events| {
            let (sender, plans) = mpsc::channel::<Plan>();
            let report =
                move |plan: Plan| events.send(Event::Written(plan.id, execute(&dir, &plan))).ok();
            thread::spawn(move || plans.into_iter().try_for_each(report));
            sender
        };
        Lanes { log: lane(dir.into(), events.clone()), bulk: lane(dir.into(), events.clone()) }
    }

    pub(crate) fn submit(&self, plan: Plan) -> Result {
        let lane = if plan.lane == Lane::Log { &self.log } else { &self.bulk };
        Ok(lane.send(plan)?)
    }
}

fn execute(dir: &Path, plan: &Plan) -> io::Result<()> {
    let open = |file: &File| {
        let open = |name: String| fs::File::options().write(true).open(dir.join(name));
        open(file.temporary()).or_else(|_| open(file.name()))
    };
    for op in &plan.ops {
        match op {
            DiskOp::Allocate { file, len } => {
                let mut handle = fs::File::create(dir.join(file.temporary()))?;
                io::copy(&mut io::repeat(0).take(*len), &mut handle)?;
                handle.sync_all()?;
            }
            DiskOp::Write { file, at, bytes } => {
                let mut handle = open(file)?;
                handle.seek(SeekFrom::Start(*at))?;
                handle.write_all(&bytes.concat())?;
            }
            DiskOp::Sync { file } => open(file)?.sync_data()?,
            DiskOp::Publish { file } => {
                fs::rename(dir.join(file.temporary()), dir.join(file.name()))?;
                sync_folder(&dir.join(file.folder()))?;
            }
            DiskOp::Remove { file } => {
                fs::remove_file(dir.join(file.name()))?;
                sync_folder(&dir.join(file.folder()))?;
            }
        }
    }
    Ok(())
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    fs::File::open(folder)?.sync_all()
}
