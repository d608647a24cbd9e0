//! Tests of everything that etcd or keel writes for another process to read: database files, logs,
//! entries and recordings.

mod bbolt;
mod entries;
mod recording;
mod wal;
