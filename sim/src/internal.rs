//! What the program `keel-sim`, the fuzzer and keel's own tests need besides the API. It may change in any version.

pub use crate::drivers::walk::{ProcessRecording, run_recorded};
pub use crate::drivers::world::{Leak, run_twice, site};
pub use crate::drivers::{real, turmoil_net};
pub use crate::judge::invariants;
pub use crate::language::{internal_reference, reference};
pub use crate::machine::random;
pub use crate::page::{picture, recording};
pub use crate::run::{Delivery, MessageContent, Role, SentMessage, Timeline, history};
pub use crate::search::nemesis::turmoil_scenario;
pub use crate::search::{decoders, effects, explore, known_failures, mutants};
