//! keel's server responds to every recorded request as etcd did, field by field.
//!
//! `common/src/transcripts/mod.rs` describes the transcripts. `RECORD=<etcd binary>` records them
//! again.

use keel_testing::transcripts::play;

keel_testing::transcripts!(play_directly);

fn play_directly(name: &str) {
    play(name, &[], |server| (server.endpoint().to_owned(), ()));
}
