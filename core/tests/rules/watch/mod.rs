//! Tests of the watch hub: the scripts in `tests/golden/watch`, and its properties.

mod commands;
mod large;
mod property;
mod store;

use crate::script;

#[test]
fn scripts() {
    script::play_all("watch", commands::State::new, commands::run);
}
