//! How a member finds its place in a cluster: at its start, under the autopilot, or as a shadow.

pub mod autopilot;
pub mod shadow;
pub mod startup;
