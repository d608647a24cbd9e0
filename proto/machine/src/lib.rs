//! This machine as a member, the proxies and the tools use it: tokio's clock and sockets, ports, the limit of
//! memory, and systemd.

pub mod clock;
pub mod connect;

// What only programs that listen need.
cfg_select! {
    unix => {
        pub mod init_daemon;
        pub mod listen_address;
        pub mod memory_limit;
        pub mod net;
        pub mod ports;
        pub mod usage;
    }
    _ => {}
}
