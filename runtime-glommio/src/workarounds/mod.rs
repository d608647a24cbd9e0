//! Workarounds for faults of glommio 0.9. Each file names the fault, and can be removed once that
//! is fixed.

pub(crate) mod readable;
pub(crate) mod watchdog;
