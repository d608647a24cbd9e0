//! The flags of the server's log and of the audit log: levels, format and outputs.

use super::flags::{FlagText, Options};
use keel_host::logger::{Level, LogFormat};
use keel_host::settings::SettingError;
use keel_server::config::{AuditConfig, AuditLevel, LogConfig, LogOutput, Rotation};
use keel_wire::messages::urls;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Checks that the flags of the server's log and of the audit log fit each other.
pub fn logs(options: &Options) -> Result<(LogConfig, Option<AuditConfig>), SettingError> {
    let is_set = |flag| options.written.is_set(flag);
    if is_set(flag!("audit-log-outputs")) && !is_set(flag!("audit-log-level")) {
        return Err(SettingError::new(
            "--audit-log-outputs requires --audit-log-level: writes or all",
        ));
    }
    let mut outputs = options.log_outputs.clone();
    let mut audited =
        options.audit_log_level.map_or(Vec::new(), |_| options.audit_log_outputs.clone());
    if let Some(LogOutput::File(path)) = outputs.iter().find(|output| is_in(output, &audited)) {
        let path = path.display();
        return Err(SettingError::new(format!(
            "--audit-log-outputs: {path} is the server's own log (--log-outputs): name another file"
        )));
    }
    if options.enable_log_rotation {
        check_rotated(&outputs, audited.iter().any(|output| path(output).is_some()))?;
        let rotation = options.log_rotation_config_json.clone()?;
        for output in outputs.iter_mut().chain(&mut audited) {
            if let LogOutput::File(path) = output {
                *output = LogOutput::Rotated(path.clone(), rotation);
            }
        }
    }
    let start = crate::start_audit_log;
    let audit = options.audit_log_level.map(|level| AuditConfig { level, outputs: audited, start });
    Ok((LogConfig { level: options.log_level, format: options.log_format, outputs }, audit))
}

pub(super) fn level(flag: FlagText<'_>) -> Result<Level, SettingError> {
    match flag.text().to_ascii_lowercase().as_str() {
        "debug" => Ok(Level::Debug),
        "info" => Ok(Level::Info),
        "warn" | "warning" => Ok(Level::Warn),
        "error" => Ok(Level::Error),
        "dpanic" | "panic" => Ok(Level::Panic),
        "fatal" => Ok(Level::Fatal),
        other => Err(SettingError::syntax(format!("unrecognized level: {other:?}"))),
    }
}

pub(super) fn format(flag: FlagText<'_>) -> Result<LogFormat, SettingError> {
    match flag.text() {
        "json" => Ok(LogFormat::Json),
        "console" => Ok(LogFormat::Console),
        other => Err(SettingError::new(format!(
            "unknown log format: {other}, supported values json, console"
        ))),
    }
}

pub(super) fn outputs(flag: FlagText<'_>) -> Result<Vec<LogOutput>, SettingError> {
    let outputs: Vec<&str> = flag.text().split(',').map(str::trim).collect();
    if outputs.len() > 1 && outputs.contains(&"default") {
        return Err(SettingError::new("multi logoutput for \"default\" is not supported yet"));
    }
    if outputs.len() > 1 && outputs.contains(&"systemd/journal") {
        return Err(SettingError::new(format!(
            "running with systemd/journal but other '--log-outputs' values ({outputs:?}) are \
             configured: systemd/journal must be the only one"
        )));
    }
    outputs.into_iter().map(output).collect()
}

/// `None` turns the audit log off.
pub(super) fn audit_level(flag: FlagText<'_>) -> Result<Option<AuditLevel>, SettingError> {
    match flag.text().to_ascii_lowercase().as_str() {
        "none" => Ok(None),
        "writes" => Ok(Some(AuditLevel::Writes)),
        "all" => Ok(Some(AuditLevel::All)),
        other => Err(SettingError::new(format!(
            "unknown audit log level: {other}, supported values none, writes, all"
        ))),
    }
}

pub(super) fn audit_outputs(flag: FlagText<'_>) -> Result<Vec<LogOutput>, SettingError> {
    let outputs = flag.text().split(',').map(str::trim).map(output);
    let outputs = outputs.collect::<Result<Vec<_>, _>>()?;
    if outputs.contains(&LogOutput::Journal) {
        return Err(flag.refused("systemd/journal is not supported; use stderr, stdout or a file"));
    }
    Ok(outputs)
}

fn output(text: &str) -> Result<LogOutput, SettingError> {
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
fn file(text: &str) -> Result<PathBuf, SettingError> {
    let (scheme, rest) = match text.split_once("://") {
        Some((scheme, rest)) if !scheme.contains('/') => (scheme, rest),
        _ => return Ok(PathBuf::from(text)),
    };
    let refused = |why: &str| SettingError::new(format!("couldn't open sink {text:?}: {why}"));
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

/// Rotation is for the only file among the outputs. None is needed if the audit log has one.
fn check_rotated(outputs: &[LogOutput], has_audit_file: bool) -> Result<(), SettingError> {
    // As in etcd, rotation is ignored with journald.
    let is_file = |output: &&LogOutput| matches!(output, LogOutput::File(_) | LogOutput::Journal);
    let files = outputs.iter().filter(is_file).count();
    // As in etcd, rotation without a file is ignored if there are two standard streams.
    if files > 1 || files == 0 && outputs.len() == 1 && !has_audit_file {
        return Err(SettingError::new(
            "--log-outputs requires a single file path when --log-rotate-config-json is defined",
        ));
    }
    Ok(())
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

pub(super) fn rotation(config: &str) -> Result<Rotation, SettingError> {
    let refused = |error: serde_json::Error| {
        let what = if error.is_data() { "invalid" } else { "improperly formatted" };
        SettingError::new(format!("{what} log rotation config: {error}"))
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
    use crate::parser::Settings;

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
            assert!(check_rotated(&outputs, false).is_err());
        }
        assert!(check_rotated(&[LogOutput::Stderr], true).is_ok());
        assert!(check_rotated(&[LogOutput::Stderr, file()], false).is_ok());
        assert!(check_rotated(&[LogOutput::Journal], false).is_ok());
    }

    #[test]
    fn the_audit_log_has_files_of_its_own() {
        let read = |args: &[&str]| {
            let (_, audit) = logs(&Options::of(&Settings::of_line(args))?)?;
            Ok::<_, SettingError>(audit.map(|audit| (audit.level, audit.outputs)))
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
