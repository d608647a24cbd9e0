//! The flags of the server's log and of the audit log: levels, format and outputs.

use super::settings::Settings;
use keel_host::logger::{Level, LogFormat};
use keel_server::config::{AuditConfig, AuditLevel, LogConfig, LogOutput, Rotation};
use keel_tools::exit::ExitError;
use keel_wire::messages::urls;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Checks the flags of the server's log and of the audit log.
pub(super) fn logs(settings: &Settings) -> Result<(LogConfig, Option<AuditConfig>), ExitError> {
    let mut audit = audit(settings)?;
    let log = log(settings, audit.as_ref().map_or(&[], |audit| &audit.outputs))?;
    if let Some(audit) =
        audit.as_mut().filter(|_| settings.text(flag!("enable-log-rotation")) == "true")
    {
        let rotation = rotation(settings.text(flag!("log-rotation-config-json")))?;
        let outputs = std::mem::take(&mut audit.outputs).into_iter();
        audit.outputs = outputs.map(|output| rotating(output, rotation)).collect();
    }
    Ok((log, audit))
}

/// Checks the flags of the server's log; `audited` are the outputs of the audit log.
fn log(settings: &Settings, audited: &[LogOutput]) -> Result<LogConfig, ExitError> {
    let level = match settings.text(flag!("log-level")).to_ascii_lowercase().as_str() {
        "debug" => Level::Debug,
        "info" => Level::Info,
        "warn" | "warning" => Level::Warn,
        "error" => Level::Error,
        "dpanic" | "panic" => Level::Panic,
        "fatal" => Level::Fatal,
        other => {
            return Err(ExitError::syntax(format!("unrecognized level: {other:?}")));
        }
    };
    let format = match settings.text(flag!("log-format")) {
        "json" => LogFormat::Json,
        "console" => LogFormat::Console,
        other => {
            return Err(ExitError::new(format!(
                "unknown log format: {other}, supported values json, console"
            )));
        }
    };
    let outputs: Vec<&str> =
        settings.text(flag!("log-outputs")).split(',').map(str::trim).collect();
    if outputs.len() > 1 && outputs.contains(&"default") {
        return Err(ExitError::new("multi logoutput for \"default\" is not supported yet"));
    }
    if outputs.len() > 1 && outputs.contains(&"systemd/journal") {
        return Err(ExitError::new(format!(
            "running with systemd/journal but other '--log-outputs' values ({outputs:?}) are \
             configured: systemd/journal must be the only one"
        )));
    }
    let mut outputs = outputs.into_iter().map(output).collect::<Result<Vec<_>, _>>()?;
    if let Some(LogOutput::File(path)) = outputs.iter().find(|output| is_in(output, audited)) {
        let path = path.display();
        return Err(ExitError::new(format!(
            "--audit-log-outputs: {path} is the server's own log (--log-outputs): name another file"
        )));
    }
    if settings.parsed(flag!("enable-log-rotation"))? {
        let config = settings.text(flag!("log-rotation-config-json"));
        outputs = rotated(outputs, config, audited.iter().any(|output| path(output).is_some()))?;
    }
    Ok(LogConfig { level, format, outputs })
}

/// Checks the flags of the audit log; `None` if it is off.
fn audit(settings: &Settings) -> Result<Option<AuditConfig>, ExitError> {
    let level = match settings.text(flag!("audit-log-level")).to_ascii_lowercase().as_str() {
        "none" => None,
        "writes" => Some(AuditLevel::Writes),
        "all" => Some(AuditLevel::All),
        other => {
            return Err(ExitError::new(format!(
                "unknown audit log level: {other}, supported values none, writes, all"
            )));
        }
    };
    if settings.is_set(flag!("audit-log-outputs")) && !settings.is_set(flag!("audit-log-level")) {
        return Err(ExitError::new(
            "--audit-log-outputs requires --audit-log-level: writes or all",
        ));
    }
    let outputs = settings.text(flag!("audit-log-outputs")).split(',').map(str::trim).map(output);
    let outputs = outputs.collect::<Result<Vec<_>, _>>()?;
    if outputs.contains(&LogOutput::Journal) {
        return Err(ExitError::new(
            "--audit-log-outputs: systemd/journal is not supported; use stderr, stdout or a file",
        ));
    }
    let start = keel_process::start_audit_log;
    Ok(level.map(|level| AuditConfig { level, outputs, start }))
}

fn output(text: &str) -> Result<LogOutput, ExitError> {
    match text {
        "default" | "stderr" => Ok(LogOutput::Stderr),
        "stdout" => Ok(LogOutput::Stdout),
        "systemd/journal" => Ok(LogOutput::Journal),
        path => file(path).map(LogOutput::File),
    }
}

/// The file of an output, if it is one.
fn path(output: &LogOutput) -> Option<&Path> {
    match output {
        LogOutput::File(path) | LogOutput::Rotated(path, _) => Some(path),
        LogOutput::Stderr | LogOutput::Stdout | LogOutput::Journal => None,
    }
}

/// Whether an output is a file that is among others.
fn is_in(output: &LogOutput, others: &[LogOutput]) -> bool {
    path(output).is_some() && others.iter().any(|other| path(other) == path(output))
}

/// A file, by its path or by its URL, which names no other machine.
fn file(text: &str) -> Result<PathBuf, ExitError> {
    let (scheme, rest) = match text.split_once("://") {
        Some((scheme, rest)) if !scheme.contains('/') => (scheme, rest),
        _ => return Ok(PathBuf::from(text)),
    };
    let refused = |why: &str| ExitError::new(format!("couldn't open sink {text:?}: {why}"));
    if !scheme.eq_ignore_ascii_case("file") {
        return Err(refused(&format!("no sink found for scheme {scheme:?}")));
    }
    if rest.contains(['?', '#']) {
        return Err(refused("query parameters and fragments not allowed with file URLs"));
    }
    let path = rest.strip_prefix("localhost").unwrap_or(rest);
    if !path.starts_with('/') {
        return Err(refused("file URLs must leave host empty or use localhost"));
    }
    Ok(PathBuf::from(urls::unescaped(path)))
}

/// Adds rotation to the only file among the outputs. None is needed if the audit log has one.
fn rotated(
    outputs: Vec<LogOutput>,
    config: &str,
    has_audit_file: bool,
) -> Result<Vec<LogOutput>, ExitError> {
    // As in etcd, rotation is ignored with journald.
    let is_file = |output: &&LogOutput| matches!(output, LogOutput::File(_) | LogOutput::Journal);
    let files = outputs.iter().filter(is_file).count();
    // As in etcd, rotation without a file is ignored if there are two standard streams.
    if files > 1 || files == 0 && outputs.len() == 1 && !has_audit_file {
        return Err(ExitError::new(
            "--log-outputs requires a single file path when --log-rotate-config-json is defined",
        ));
    }
    let rotation = rotation(config)?;
    Ok(outputs.into_iter().map(|output| rotating(output, rotation)).collect())
}

fn rotating(output: LogOutput, rotation: Rotation) -> LogOutput {
    match output {
        LogOutput::File(path) => LogOutput::Rotated(path, rotation),
        other => other,
    }
}

/// `--log-rotation-config-json`, with the keys of the Go library lumberjack in small letters.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RotationJson {
    /// Maximum size of a file in megabytes; zero means 100.
    maxsize: u64,
    /// Maximum age of a file in days; zero means no limit.
    maxage: u64,
    /// Maximum number of old files; zero means no limit.
    maxbackups: usize,
    /// Whether names of old files have the local time instead of UTC.
    localtime: bool,
    /// Whether old files are compressed.
    compress: bool,
}

/// Default size of a file, in megabytes.
const MEGABYTES: u64 = 100;
const DAY: u64 = 24 * 60 * 60;

fn rotation(config: &str) -> Result<Rotation, ExitError> {
    let refused = |error: serde_json::Error| {
        let what = if error.is_data() { "invalid" } else { "improperly formatted" };
        ExitError::new(format!("{what} log rotation config: {error}"))
    };
    let written: BTreeMap<String, Value> = serde_json::from_str(config).map_err(refused)?;
    // As Go reads JSON: keys in any capitals, and `null` changes nothing.
    let written = written.into_iter().filter(|(_, value)| !value.is_null());
    let written = written.map(|(key, value)| (key.to_ascii_lowercase(), value)).collect();
    let written: RotationJson = serde_json::from_value(written).map_err(refused)?;
    let megabytes = if written.maxsize == 0 { MEGABYTES } else { written.maxsize };
    let age = Duration::from_secs(written.maxage.saturating_mul(DAY));
    Ok(Rotation {
        bytes_max: megabytes.saturating_mul(1024 * 1024),
        age_max: (written.maxage > 0).then_some(age),
        backups_max: written.maxbackups,
        local_time: written.localtime,
        compress: written.compress,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::settings::Invocation;

    #[test]
    fn rotation_is_read_in_lumberjacks_words() {
        let read = rotation(
            r#"{"maxsize": 1, "MaxAge": 2, "MAXBACKUPS": 3, "localTime": true, "compress": null}"#,
        );
        let age_max = Some(Duration::from_secs(2 * DAY));
        let (local_time, compress) = (true, false);
        let expected =
            Rotation { bytes_max: 1 << 20, age_max, backups_max: 3, local_time, compress };
        assert_eq!(read, Ok(expected));
        let read = rotation("{}").expect("all is said by default");
        assert_eq!((read.bytes_max, read.age_max, read.backups_max), (100 << 20, None, 0));
        let error = |config: &str| rotation(config).expect_err("a mistake").line;
        assert!(error("{").starts_with("improperly formatted log rotation config: "));
        assert!(error(r#"{"maxsize": "x"}"#).starts_with("invalid log rotation config: "));
        assert!(rotation(r#"{"Compress": true}"#).expect("it is one").compress);
        let file = || LogOutput::File(PathBuf::from("a"));
        for outputs in [vec![LogOutput::Stderr], vec![file(), file()]] {
            assert!(rotated(outputs, "{}", false).is_err());
        }
        assert!(rotated(vec![LogOutput::Stderr], "{}", true).is_ok());
        assert!(rotated(vec![LogOutput::Stderr, file()], "{}", false).is_ok());
        assert_eq!(rotated(vec![LogOutput::Journal], "{}", false), Ok(vec![LogOutput::Journal]));
    }

    #[test]
    fn the_audit_log_has_files_of_its_own() {
        let read = |args: &[&str]| {
            let args = args.iter().map(|arg| String::from(*arg));
            let Ok(Invocation::Serve(settings)) = Settings::read(args, []) else {
                panic!("these are flags")
            };
            logs(&settings).map(|(_, audit)| audit.map(|audit| (audit.level, audit.outputs)))
        };
        let audited = |level| Ok(Some((level, vec![LogOutput::File(PathBuf::from("a"))])));
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&["--audit-log-level=none", "--audit-log-outputs=a"]), Ok(None));
        for (level, expected) in [("writes", AuditLevel::Writes), ("ALL", AuditLevel::All)] {
            let level = format!("--audit-log-level={level}");
            assert_eq!(read(&[&level, "--audit-log-outputs=a"]), audited(expected));
        }
        let rotated = ["--audit-log-level=all", "--audit-log-outputs=a", "--enable-log-rotation"];
        let Ok(Some((_, outputs))) = read(&rotated) else { panic!("its file can be rotated") };
        assert!(matches!(outputs[..], [LogOutput::Rotated(_, _)]));
        for (args, why) in [
            (&["--audit-log-level=some"][..], "unknown audit log level: some"),
            (&["--audit-log-outputs=a"], "requires --audit-log-level"),
            (&["--audit-log-level=all", "--audit-log-outputs=systemd/journal"], "not supported"),
            (
                &["--audit-log-level=all", "--audit-log-outputs=a", "--log-outputs=stderr,a"],
                "a is the server's own log",
            ),
        ] {
            let refused = read(args).expect_err(why);
            assert!(refused.line.contains(why), "{}", refused.line);
        }
    }

    #[test]
    fn files_have_paths_or_urls() {
        for (text, expected) in [
            ("/var/log/etcd.log", Some("/var/log/etcd.log")),
            ("etcd.log", Some("etcd.log")),
            ("/a://b", Some("/a://b")),
            ("file:///var/log/my%20etcd.log", Some("/var/log/my etcd.log")),
            ("FILE://localhost/a", Some("/a")),
            ("file://elsewhere/a", None),
            ("file:///a?b", None),
            ("http://a/b", None),
        ] {
            assert_eq!(file(text).ok(), expected.map(PathBuf::from), "{text}");
        }
    }
}
