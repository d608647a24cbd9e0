//! This machine as a member, the proxies and the tools use it: tokio's clock and sockets, ports, the limit of
//! memory, and systemd.
//!
//! Only what `keel-process` and `keel-runtime-tokio` re-export is public API.

#[doc(hidden)]
pub mod clock;
#[doc(hidden)]
pub mod connect;

// What only programs that listen need.
cfg_select! {
    unix => {
        #[doc(hidden)]
        pub mod init_daemon;
        #[doc(hidden)]
        pub mod listen_address;
        #[doc(hidden)]
        pub mod memory_limit;
        #[doc(hidden)]
        pub mod net;
        #[doc(hidden)]
        pub mod ports;
        #[doc(hidden)]
        pub mod usage;
    }
    _ => {}
}
