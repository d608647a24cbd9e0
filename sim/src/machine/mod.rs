//! What members run on: disks, links, clocks and randomness, and the faults that are in force.

pub(crate) mod clock;
pub(crate) mod device;
pub(crate) mod etcd_device;
pub(crate) mod executor;
pub(crate) mod faults;
pub(crate) mod initial_state;
pub(crate) mod link;
pub(crate) mod member;
pub(crate) mod membership;
pub mod random;
pub(crate) mod time_limit;
