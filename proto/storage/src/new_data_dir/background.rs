//! Writes files on another thread, while their caller makes what comes next.

use super::files::NewFiles;
use keel_core::storage::disk::DiskOp;
use keel_host::disk::DiskFailure;
use std::io;
use std::thread::{self, JoinHandle};

/// The files are here, or with the thread that writes them.
#[derive(Debug)]
pub(super) struct BackgroundWriter {
    files: Option<NewFiles>,
    writing: Option<JoinHandle<(NewFiles, Result<(), DiskFailure>)>>,
}

impl BackgroundWriter {
    pub(super) fn new(files: NewFiles) -> BackgroundWriter {
        BackgroundWriter { files: Some(files), writing: None }
    }

    /// The files, once everything before is written.
    pub(super) fn files(&mut self) -> Result<&mut NewFiles, DiskFailure> {
        if let Some(writing) = self.writing.take() {
            let (files, written) = writing.join().map_err(|_| failure("the thread has failed"))?;
            self.files = Some(files);
            written?;
        }
        self.files.as_mut().ok_or_else(|| failure("an earlier operation failed"))
    }

    /// Begins to carry out operations, after those before.
    pub(super) fn write(&mut self, ops: Vec<DiskOp>) -> Result<(), DiskFailure> {
        self.files()?;
        let Some(mut files) = self.files.take() else { return Ok(()) };
        let writing = thread::Builder::new().name(String::from("keel-write")).spawn(move || {
            let written = files.carry_out_all(&ops);
            (files, written)
        });
        self.writing = Some(writing.map_err(|error| failure(&error.to_string()))?);
        Ok(())
    }
}

impl Drop for BackgroundWriter {
    /// After a failure its caller removes the directory, so nothing may be written to it any more.
    fn drop(&mut self) {
        let _ = self.files();
    }
}

fn failure(why: &str) -> DiskFailure {
    let (action, path) = ("write", String::from("the new directory"));
    DiskFailure { action, path, source: io::Error::other(why.to_owned()) }
}
