//! Other systems answer as a Linux does that lacks all tuning calls.

use super::{ThreadBlocks, TuningCall, Writeback};
use memmap2::MmapRaw;
use std::fs::File;
use std::io::{self, ErrorKind::Unsupported};
use std::path::Path;

pub(super) fn thread_blocks() -> io::Result<ThreadBlocks> {
    Err(Unsupported.into())
}

pub(super) fn is_fatal(_: TuningCall) -> io::Result<bool> {
    Err(Unsupported.into())
}

pub(super) fn set_thread_niceness(_: i32) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(super) fn disable_read_ahead(_: &File) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(super) fn evict(_: &File) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(super) fn overwrites_in_place(_: &Path) -> io::Result<bool> {
    Err(Unsupported.into())
}

pub(super) fn populate(_: &MmapRaw) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(super) fn open_direct(_: &Path) -> io::Result<File> {
    Err(Unsupported.into())
}

pub(super) fn write_back(_: &File, _: u64, _: u64, _: Writeback) -> io::Result<()> {
    Err(Unsupported.into())
}
