//! A server that clients treat badly continues to serve.

mod buffers;
mod garbage;
mod leaks;
mod limit;
mod load;
mod neighbours;
mod ordinary;
mod watches;

use keel_load::http2::Conn;
use keel_testing::calls::{ask, range_request, sized_put_request};
use keel_testing::files::temp_dir;
use keel_testing::server::{Server, alone};
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;

/// Runs a test on a server of its own, which must still work afterwards.
fn with_server<F: AsyncFnOnce(&Server)>(test: F) {
    with_flags(&[], test);
}

fn with_flags<F: AsyncFnOnce(&Server)>(flags: &[&str], test: F) {
    block_on(async {
        let dir = temp_dir();
        let server = Server::launch(alone(&ours(), dir.path(), flags)).await;
        test(&server).await;
        ask(server.endpoint(), &pb::RangeRequest { count_only: true, ..range_request("\0", "\0") })
            .await;
    });
}

async fn connect(server: &Server) -> Conn {
    Conn::connect(server.endpoint()).await.expect("the server accepts connections")
}

/// A connection on which the server may send only so many bytes ahead of the reader.
async fn connect_with_window(server: &Server, bytes: u32) -> Conn {
    Conn::with_receive_window(server.endpoint(), bytes)
        .await
        .expect("the server accepts connections")
}

/// Puts a value of this many bytes, which must succeed at the first attempt.
async fn put_sized(server: &Server, key: &str, bytes: usize) {
    ask(server.endpoint(), &sized_put_request(key, bytes)).await;
}
