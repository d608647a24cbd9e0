//! What `keel-sim real` refuses without a server. The suite with servers is `cli/tests/faults/real`: since both
//! have one name, `cargo test --workspace --test real` builds all the programs that it needs.

use std::process::Command;

#[test]
fn mistakes_are_refused_by_name() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(dir.path().join("power.txt"), "at 1s power-off n1").expect("it can be written");
    for (arguments, error) in [
        ("exec power.txt -- true", "line 1: `power-off n1` is not supported on real processes"),
        ("real power.txt --server ./missing", "cannot run ./missing"),
        ("real power.txt --server true", "true is not a server"),
        ("real power.txt --flag --data-dir=data", "keel-sim chooses names, addresses, directories"),
        ("calibrate power.txt --mutant Any", "--mutant is only for simulations"),
        ("real power.txt --mutant Any", "--mutant is only for simulations"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_keel-sim"));
        let output =
            command.args(arguments.split(' ')).current_dir(&dir).output().expect("it runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && stderr.contains(error), "{arguments}: {stderr}");
    }
}
