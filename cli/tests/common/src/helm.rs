//! helm from conda-forge, without a cluster.

use crate::installed::installed;
use crate::skipped;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The program.
#[derive(Debug)]
pub struct Helm(PathBuf);

impl Helm {
    /// `None`, and the test counts as skipped, if helm cannot be installed.
    pub fn find() -> Option<Helm> {
        let found = installed("helm", "bin/helm", |dir| {
            let mut command = Command::new("micromamba");
            command.args(["create", "--quiet", "--yes", "--channel=conda-forge", "--prefix"]);
            command.arg(dir).arg("kubernetes-helm");
            command
        });
        found.map(Helm).map_err(skipped).ok()
    }

    /// Runs a command on a chart, and returns its output or its error.
    pub fn run(&self, chart: &Path, args: &[&str], input: &str) -> Result<String, String> {
        let mut command = Command::new(&self.0);
        // It must not find the cluster of whoever runs the test.
        command.args(args).arg(chart).env_clear().env("KUBECONFIG", "/dev/null");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("it was installed");
        child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads values");
        let output = child.wait_with_output().expect("our own child can be waited for");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err(text(&output.stderr) + &text(&output.stdout)),
        }
    }
}
