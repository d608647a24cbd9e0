//! What the programs share: command lines as etcd's take them, exit codes, the readers of archives, and
//! the formats of their output. What only one program needs is in its folder.

// What only the server calls is unused elsewhere.
#![cfg_attr(not(unix), allow(dead_code))]

pub mod archive;
pub mod command_line;
pub mod database_file;
pub mod decryption;
pub mod exit;
pub mod formats;
pub mod go_errors;
pub mod key_levels;
pub mod key_usage;
pub mod kubernetes;
pub mod listing;
pub mod live_keys;
pub mod name_service;
pub mod object_diff;
pub mod progress;
pub mod received;
pub mod redirects;
pub mod snapshot_location;
pub mod status;
pub mod stdout;
