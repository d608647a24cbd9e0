//! What `check-flags` makes of the files that the flags name.
//!
//! The chart runs it without any of them, except for CAs that an image may bring. So one file of the member's own tells
//! that this is where it starts, and then all are read as in a start.

use super::CheckedConfig;
use crate::parser::discovery::{self, has_begun};
use crate::parser::{archive, shadow};
use keel_host::settings::SettingError;
use keel_host::settings::endpoint::{TlsFlags, TlsSettings};
use keel_host::tls::authorities;
use std::path::{Path, PathBuf};

impl CheckedConfig {
    /// Refuses the files and the variables of the archive that a start would, as far as that can be told here.
    pub fn check_files(&self) -> Result<(), SettingError> {
        let (options, clients) = (&self.options, self.clients_of_others()?);
        if self.own_files(&clients).any(Path::exists) {
            self.with_files()?;
            self.tls.read_once(&self.config)?;
            if shadow::is_on(options)? {
                shadow::login(options)?;
            }
            return clients.into_iter().try_for_each(|flags| TlsSettings::of(flags).map(drop));
        }
        let of_ports = options.trusted_ca_file.iter().chain(&options.peer_trusted_ca_file);
        let of_others = clients.iter().filter_map(|flags| flags.cacert).map(Path::new);
        for bundle in of_ports.map(PathBuf::as_path).chain(of_others).filter(|path| path.exists()) {
            authorities(bundle)?;
        }
        archive::check_variables(options)
    }

    /// The flags with which this start would call the voters of a shadow, or a discovery service.
    fn clients_of_others(&self) -> Result<Vec<TlsFlags<'_>>, SettingError> {
        let options = &self.options;
        let registers = options.discovery_endpoints.is_some() && !has_begun(options)?;
        let voters = shadow::is_on(options)?.then(|| shadow::tls_flags(options));
        Ok(voters.into_iter().chain(registers.then(|| discovery::tls_flags(options))).collect())
    }

    /// All files but those of CAs.
    fn own_files<'a>(&'a self, clients: &'a [TlsFlags<'a>]) -> impl Iterator<Item = &'a Path> {
        let options = &self.options;
        let secrets = [&options.autopilot_root_password_file, &options.shadow_password_file];
        let secrets = secrets.into_iter().flatten().chain(&options.archive_identity);
        let pairs = clients.iter().flat_map(|flags| [flags.cert, flags.key]).flatten();
        self.tls
            .own_files()
            .chain(options.auth_token.files())
            .chain(archive::recipient_files(options))
            .chain(secrets.map(PathBuf::as_path))
            .chain(pairs.map(Path::new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::Settings;
    use keel_host::tls::SelfSigned;

    const TLS: &str =
        "--listen-metrics-urls=https://127.0.0.1:1 --cert-file=@/cert.pem --key-file=@/key.pem";
    const AUTOPILOT: &str = "--autopilot-peers=http://a:1,http://b:1";
    const DISCOVERY: &str = "--discovery-token=t --discovery-endpoints=https://a.invalid:1";

    #[test]
    fn a_check_refuses_the_files_that_a_start_would() {
        let dir = tempfile::tempdir().expect("there is room");
        SelfSigned::in_dir(dir.path(), &[], 1).expect("there is room");
        std::fs::write(dir.path().join("bad"), b"f\xfcr").expect("there is room");
        let table: &[(&str, &str)] = &[
            ("--peer-trusted-ca-file=@/bad", "no certificate"),
            (
                "--peer-trusted-ca-file=@/bad --peer-cert-file=@/none --peer-key-file=@/none",
                "no certificate",
            ),
            ("--archive-url=file:///a --archive-recipients=@/bad", "--archive-recipients"),
            (&format!("{TLS} --key-file=@/bad"), "bad"),
            ("--auth-token=jwt,priv-key=@/bad,sign-method=RS256", "--auth-token"),
            (&format!("{AUTOPILOT} --autopilot-root-password-file=@/bad"), "password-file"),
            (
                &format!("{AUTOPILOT} --archive-url=file:///a --archive-identity=@/bad"),
                "--archive-identity",
            ),
            ("--shadow-of=a:1 --shadow-password-file=@/bad", "--shadow-password-file"),
            ("--shadow-of=a:1 --shadow-cacert=@/bad", "no certificate"),
            ("--shadow-of=a:1 --shadow-cert=@/cert.pem --shadow-key=@/bad", "bad"),
            (&format!("{DISCOVERY} --discovery-cacert=@/bad"), "no certificate"),
            // Beside a file of the member's own, no other may be missing.
            (
                &format!("{TLS} --trusted-ca-file=@/cert.pem --client-crl-file=@/none"),
                "none: no such file",
            ),
            (&format!("{TLS} --auth-token=jwt,priv-key=@/none,sign-method=RS256"), "--auth-token"),
            (&format!("{TLS} --trusted-ca-file=@/cert.pem --peer-auto-tls"), ""),
            (
                "--peer-trusted-ca-file=@/cert.pem --peer-cert-file=@/none --peer-key-file=@/none",
                "",
            ),
        ];
        for (line, part) in table {
            let args =
                format!("{line} --data-dir=@/data").replace('@', &dir.path().to_string_lossy());
            let checked = CheckedConfig::of(&Settings::of_line(&Vec::from_iter(args.split(' '))));
            let refusal = checked.expect(line).check_files().err();
            let refusal = refusal.map(|refusal| refusal.line).unwrap_or_default();
            let is_right = refusal.contains(part) && refusal.is_empty() == part.is_empty();
            assert!(is_right, "{line} gives {refusal:?}");
        }
        assert!(!dir.path().join("data").exists(), "a check makes no certificate");
    }

    #[test]
    fn a_check_needs_no_file_and_makes_none() {
        let dir = tempfile::tempdir().expect("there is room");
        for line in [
            "--auto-tls --listen-metrics-urls=https://127.0.0.1:1 --peer-auto-tls --wal-dir=@/wal --recorder-dir=@/recorder",
            "--log-outputs=@/log --audit-log-level=all --audit-log-outputs=@/audit",
            "--listen-peer-urls=https://127.0.0.1:1 --peer-cert-file=@/cert --peer-key-file=@/key",
            "--auth-token=jwt,priv-key=@/key,sign-method=RS256",
            "--archive-url=az://container/etcd --archive-recipients=@/keys",
            "--autopilot-peers=srv+http://a.invalid --autopilot-size=3 --archive-url=file://@/archive \
             --autopilot-root-password-file=@/password --archive-identity=@/identity",
            "--shadow-of=https://a.invalid:1 --shadow-cacert=@/ca --shadow-password-file=@/password",
            "--discovery-srv=a.invalid",
            "--log-rotation-config-json={ --distributed-tracing-sampling-rate=-1 --self-signed-cert-validity=0",
        ] {
            let args =
                format!("{line} --data-dir=@/data").replace('@', &dir.path().to_string_lossy());
            let checked = CheckedConfig::of(&Settings::of_line(&Vec::from_iter(args.split(' '))));
            assert_eq!(checked.and_then(|checked| checked.check_files()), Ok(()), "{line}");
            assert_eq!(dir.path().read_dir().expect("it is there").count(), 0, "{line}");
        }
    }
}
