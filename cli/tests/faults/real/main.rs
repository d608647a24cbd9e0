//! `keel-sim real` and `keel-sim exec`, as a user without privileges runs them.

mod effects;
mod exec;
mod faults;
mod page;
mod privacy;
mod rehearsal;
mod sandbox;
mod servers;
