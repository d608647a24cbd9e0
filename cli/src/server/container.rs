//! The flags for the health check in a container. The check is defined in the image, so it cannot
//! contain the flags of each container: without any, it uses those of the container's first
//! process.

use keel_process::parser::HEALTH;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// This process's arguments; a health check without flags gets those of the first process.
pub(super) fn arguments() -> Vec<OsString> {
    let mut words = std::env::args_os();
    let program = words.next().unwrap_or_default();
    let mut words = Vec::from_iter(words);
    if words == [HEALTH] && std::process::id() != 1 {
        let line = std::fs::read("/proc/1/cmdline").unwrap_or_default();
        words.extend(flags(&line, Path::new(&program)));
    }
    words
}

/// The arguments after the program in a command line from the kernel: an init process that the
/// container engine puts in front has arguments of its own.
fn flags(line: &[u8], program: &Path) -> Vec<OsString> {
    let words = line.strip_suffix(b"\0").unwrap_or_default().split(|byte| *byte == 0);
    let ahead = |word: &&OsStr| Path::new(word).file_name() != program.file_name();
    words.map(OsStr::from_bytes).skip_while(ahead).skip(1).map(OsString::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_stand_behind_the_program() {
        let table: [(&str, &[&str]); 5] = [
            (
                "/usr/local/bin/etcd\0--name\0\0--log-level=warn\0",
                &["--name", "", "--log-level=warn"],
            ),
            ("/sbin/docker-init\0--\0etcd\0--name=a\0", &["--name=a"]),
            ("etcd\0", &[]),
            ("/sbin/init\0splash\0", &[]),
            ("", &[]),
        ];
        for (line, expected) in table {
            assert_eq!(
                flags(line.as_bytes(), Path::new("/usr/local/bin/etcd")),
                expected,
                "{line:?}"
            );
        }
    }
}
