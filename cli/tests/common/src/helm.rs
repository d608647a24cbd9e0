//! helm from conda-forge, without a cluster.

use crate::cannot_run;
use crate::installed::installed;
use crate::tool::Tool;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The program.
#[derive(Debug)]
pub struct Helm(PathBuf);

impl Helm {
    /// The program, which the first call installs.
    pub fn find() -> Helm {
        let found = installed("helm", "bin/helm", |dir| {
            let mut command = Command::new("micromamba");
            command.args(["create", "--quiet", "--yes", "--channel=conda-forge", "--prefix"]);
            command.arg(dir).arg("kubernetes-helm");
            command
        });
        found.map(Helm).unwrap_or_else(|why| cannot_run(why))
    }

    /// Runs a command on a chart, and returns its output or its error.
    pub fn run(&self, chart: &Path, args: &[&str], input: &str) -> Result<String, String> {
        // It must not find the cluster of whoever runs the test.
        let helm = Tool::new(&self.0).env_clear().env("KUBECONFIG", "/dev/null").args(args);
        let output = helm.run_with_input(&[chart], input.as_bytes());
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(output.stderr + &output.stdout)
        }
    }
}
