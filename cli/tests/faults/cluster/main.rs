//! Clusters of real processes: members are killed, lag, join and leave while clients write, and no
//! acknowledged write is lost.

mod autopilot;
mod autopilot_restore;
mod beneath;
mod bounds;
mod compaction;
mod corruption;
mod desired;
mod discovery;
mod forced;
mod growth;
mod handover;
mod health;
mod large_deletion;
mod leases;
mod life;
mod membership;
mod memory;
mod moves;
mod names;
mod partition;
mod quarantine;
mod redirection;
mod repair;
mod scrub;
mod slow;
mod source_address;
mod space;
mod stop;
mod tls;
mod upgrade;
