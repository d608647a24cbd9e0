//! Tests of the log and the state files: their formats, damage, and crashes at any point.

mod ahead;
mod archive;
mod archive_checks;
mod archive_formats;
mod codec;
mod commit;
mod crash;
mod damage;
mod disk;
mod golden;
mod model;
mod overlap;
mod random;
mod space;
