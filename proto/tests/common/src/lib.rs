//! Helpers for the tests of every runtime.

pub mod disk_suite;
