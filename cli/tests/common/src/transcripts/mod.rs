//! Transcripts: a client's requests and etcd's responses, as readable text.
//!
//! ```text
//! # a comment
//! KV.Put key: "a" value: "1"
//! ----
//! header { cluster_id: cluster_1 member_id: member_1 revision: 2 raft_term: term_1 }
//! ```
//!
//! A block is one or more actions, a line of four dashes, and the responses; a blank line ends it.
//! A line that begins with a space continues the action before. The actions:
//!
//! ```text
//! Service.Method fields...   make a call, and wait for all its responses
//! begin NAME Service.Method fields...   start a call without waiting: `end` returns its response
//! drop NAME                  cancel a call or a stream
//! open NAME Service.Method   open a stream
//! send NAME fields...        send a message on it
//! recv NAME [N]              receive one or N messages from it
//! events NAME N              receive N watch events, however they are spread over messages
//! hush NAME                  close the client's side, and continue to receive
//! end NAME                   close the client's side, and receive all until the end
//! user NAME PASSWORD         log in as this user for further calls; without a name log out
//! snapshot                   take a snapshot, check its framing, and describe its contents
//! ```
//!
//! Where etcd is wrong, a line `---- keel: REASON` and the right responses follow. Recording leaves those alone.
//!
//! A comment `# flags: --name=value` starts the file's server with that flag.
//!
//! Fields have their protobuf names, and are nested in braces. `"x"*1000` is a string of a thousand
//! `x`, and `field*3` repeats the field three times. Ids that differ between servers appear as
//! names in the order of their appearance (`lease_1`), which a request can use.

mod aliases;
pub mod client;
mod encode;
mod file;
mod player;
mod render;
mod schema;
mod snapshot;

pub use player::play;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Path of a transcript's file.
fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("parity").join("transcripts").join(name)
}

/// Makes each transcript a test, which calls a function with its name.
#[macro_export]
macro_rules! transcripts {
    ($play:path) => {
        $crate::transcripts! { $play:
            auth
            compaction
            delete
            #[ignore = "needs a quiet machine"] election
            errors
            kv_put_get
            #[ignore = "needs a quiet machine"] lease
            limits
            #[ignore = "needs a quiet machine"] lock
            maintenance
            quota
            range_options
            range_stream
            small_limits
            snapshot
            txn
            watch
            watch_hushed
            #[ignore = "needs a quiet machine"] watch_progress
        }
    };
    ($play:path: $($(#[$attribute:meta])? $name:ident)*) => {
        $(
            #[test]
            $(#[$attribute])?
            fn $name() {
                $play(stringify!($name));
            }
        )*

        #[test]
        fn every_transcript_is_played() {
            $crate::transcripts::check_names(&[$(stringify!($name)),*]);
        }
    };
}

/// Fails if these are not all transcripts: one without a test would be skipped in silence.
pub fn check_names(names: &[&str]) {
    let files = std::fs::read_dir(path("")).expect("the transcripts are there");
    let files: BTreeSet<_> = files
        .map(|file| file.expect("a directory can be read").path())
        .filter_map(|path| Some(String::from(path.file_stem()?.to_str()?)))
        .collect();
    assert_eq!(files, names.iter().map(|name| String::from(*name)).collect());
}
