//! etcd's formats: its messages, its database and its write-ahead log, and their conversion to and from the
//! types of the core. Nothing here opens a socket or a file.

pub mod files;
pub mod messages;
