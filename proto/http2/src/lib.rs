//! A server's side of an HTTP/2 connection (RFC 9113), without input and output.
//!
//! ```text
//!   client's bytes ─► frames ─► Http2Connection::receive ─► Event: head, data, reset
//!                                   │      ▲
//!                 window updates,   ▼      │ flow control
//!                 acknowledgements  output ◄── respond, send, finish, reset
//!                                   └─► the server's bytes, of all streams in one buffer
//! ```
//!
//! Whoever drives a [`Http2Connection`] feeds it what the client sends, answers its events, and writes
//! its output. It waits for nothing and has no clock.
//!
//! - `frame`: the frames, and what each may look like
//! - `hpack`, `huffman`: compressed headers
//! - `head`: requests from decoded headers, and headers of responses
//! - `connection`: the state of the connection and its streams
//! - `sender`: what a stream still has to send, as far as the client's windows allow

mod connection;
mod frame;
mod head;
mod hpack;
mod huffman;
mod sender;

pub use connection::{Event, Http2Connection, STREAM_WINDOW, StreamKey};
pub use frame::{ErrorCode, PREFACE};

#[cfg(test)]
mod tests;
