//! The flags of a shadow, and whether they fit its data directory.

use super::discovery::has_begun;
use super::flags::{FlagText, Options};
use super::tls::check_client;
use keel_host::settings::SettingError;
use keel_host::settings::endpoint::TlsFlags;
use keel_host::text::decode;
use secrecy::SecretString;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

/// The record of a trial, which marks a data directory as a shadow's.
pub const OPEN: &str = "shadow.json";
/// The record's name after the promotion.
pub const CLOSED: &str = "shadow-promoted.json";

/// Flags with which a member finds another cluster, or asks more of the voters than their log.
const REFUSED: [&str; 7] = [
    flag!("initial-cluster"),
    flag!("discovery-srv"),
    flag!("discovery-token"),
    flag!("force-new-cluster"),
    flag!("autopilot-peers"),
    flag!("self-repair"),
    flag!("archive-url"),
];

/// The shortest `--shadow-interval`.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// More than a password takes in any encoding. The path may name a device by mistake.
const PASSWORD_FILE_MAX: u64 = 1024;

/// Parses `--shadow-of`; `None` if it is not set.
pub(super) fn endpoints(flag: FlagText<'_>) -> Result<Option<Vec<String>>, SettingError> {
    let named = flag.text().split(',').map(str::trim).filter(|it| !it.is_empty());
    Ok((!flag.text().is_empty()).then(|| named.map(String::from).collect()))
}

/// Whether the member starts as a shadow. After a promotion the flags have no effect.
pub fn is_on(options: &Options) -> Result<bool, SettingError> {
    Ok(options.shadow_of.is_some() && !has_record(&options.data_dir(), CLOSED)?)
}

/// Refuses flags that do not fit each other, or the directory.
pub(super) fn check(options: &Options) -> Result<(), SettingError> {
    let dir = options.data_dir();
    let is_on = is_on(options)?;
    let has_record = has_record(&dir, OPEN)?;
    let dir = dir.display();
    let line = if options.shadow_dry_run && (!is_on || has_record) {
        String::from("--shadow-dry-run needs --shadow-of and an empty data directory")
    } else if !is_on && has_record {
        format!("{dir} belongs to a shadow: start it with --shadow-of until it is promoted")
    } else if !is_on && would_bootstrap(options)? {
        format!(
            "{dir} was a promoted shadow's, and has no data: replace --shadow-of by --initial-cluster, \
             or empty it for a new trial"
        )
    } else if !is_on {
        return Ok(());
    } else if !has_record && has_begun(options)? {
        format!("{dir} belongs to a member: give the shadow an empty --data-dir")
    } else if let Some(name) = REFUSED.into_iter().find(|it| options.written.is_changed(it)) {
        format!("--{name} cannot be used with --shadow-of: leave it out until the promotion")
    } else if options.shadow_interval < INTERVAL_MIN {
        format!("--shadow-interval must be at least {INTERVAL_MIN:?}")
    } else {
        return check_voters(options);
    };
    Err(SettingError::new(line))
}

/// Whether a former shadow has lost its data, and has no flag that leads it back to its cluster.
fn would_bootstrap(options: &Options) -> Result<bool, SettingError> {
    let has_way_back = options.initial_cluster.is_some() || options.autopilot_peers.is_some();
    Ok(options.shadow_of.is_some() && !has_way_back && !has_begun(options)?)
}

/// Whether a data directory has this record. A shadow that missed its record would serve as a member, so an error is
/// not taken for a no.
pub fn has_record(dir: &Path, name: &str) -> Result<bool, SettingError> {
    let unreadable = |error| format!("cannot read {}: {error}", dir.display()).into();
    dir.join(name).try_exists().map_err(unreadable)
}

/// Refuses flags with which no voter could be reached.
fn check_voters(options: &Options) -> Result<(), SettingError> {
    if voters(options).next().is_none() {
        return Err(options.written.invalid(flag!("shadow-of"), "it names no client URL"));
    }
    check_client(tls_flags(options), voters(options))
}

/// The URLs of `--shadow-of`.
pub fn voters(options: &Options) -> impl Iterator<Item = &str> {
    options.shadow_of.iter().flatten().map(String::as_str)
}

/// How the shadow secures its connections to the voters.
pub fn tls_flags(options: &Options) -> TlsFlags<'_> {
    TlsFlags {
        cert: options.shadow_cert.as_deref(),
        key: options.shadow_key.as_deref(),
        cacert: options.shadow_cacert.as_deref(),
        plain: true,
        blind: false,
        domain: None,
    }
}

/// The user at the voters, and the password in its file.
pub fn login(options: &Options) -> Result<Option<(String, SecretString)>, SettingError> {
    let Some(path) = &options.shadow_password_file else { return Ok(None) };
    let mut content = Vec::new();
    File::open(path)
        .and_then(|file| file.take(PASSWORD_FILE_MAX).read_to_end(&mut content))
        // Without the path, since the password itself may stand there.
        .map_err(|error| format!("--shadow-password-file: {error}"))?;
    let text = decode(&content).exact();
    let text = text.map_err(|error| format!("--shadow-password-file: {path:?}: {error}"))?;
    let password = text.trim_end_matches(['\r', '\n']);
    Ok(Some((options.shadow_user.clone(), password.into())))
}
