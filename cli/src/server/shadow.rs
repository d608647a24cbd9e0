//! `--shadow-of`: a trial of keel as a learner of a running cluster.
//!
//! ```text
//!   enroll   checks the cluster, and adds the learner
//!   trial    a thread beside the member: `survey` and `compare` ask the `voters`, and `report` sums up
//!   record   what outlasts the process
//! ```
//!
//! The rules are in [`keel_core::shadow`].

mod compare;
mod enroll;
mod record;
mod report;
mod survey;
mod trial;
mod voters;

use super::discovery::has_begun;
use super::flags::flag;
use super::settings::Settings;
use keel_core::shadow::ClientAccess;
use keel_host::{Failure, Logger};
use keel_server::Config;
use keel_server::startup::Startup;
use keel_tools::exit::ExitError;
use record::{RecordFile, TrialRecord};
use std::time::Duration;
use tokio::task::LocalSet;
use trial::TrialOptions;
use voters::Voters;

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

/// Whether the member starts as a shadow. After a promotion the flags have no effect.
pub(super) fn is_on(settings: &Settings) -> bool {
    settings.is_set(flag!("shadow-of")) && !RecordFile::of(&settings.data_dir()).is_closed()
}

/// Refuses flags that do not fit each other, or the directory.
pub(super) fn check(settings: &Settings) -> Result<(), ExitError> {
    let is_changed = |name: &str| flag(name).is_some_and(|it| settings.text(name) != it.default);
    let dir = settings.data_dir();
    let (is_on, has_record, dir) = (is_on(settings), RecordFile::of(&dir).exists(), dir.display());
    let line = if is_changed(flag!("shadow-dry-run")) && (!is_on || has_record) {
        String::from("--shadow-dry-run needs --shadow-of and an empty data directory")
    } else if !is_on && has_record {
        format!("{dir} belongs to a shadow: start it with --shadow-of until it is promoted")
    } else if !is_on && would_bootstrap(settings) {
        format!(
            "{dir} was a promoted shadow's, and has no data: replace --shadow-of by --initial-cluster, \
             or empty it for a new trial"
        )
    } else if !is_on {
        return Ok(());
    } else if !has_record && has_begun(settings) {
        format!("{dir} belongs to a member: give the shadow an empty --data-dir")
    } else if let Some(name) = REFUSED.into_iter().find(|it| settings.is_set(it) && is_changed(it))
    {
        format!("--{name} cannot be used with --shadow-of: leave it out until the promotion")
    } else if settings.duration(flag!("shadow-interval"))? < INTERVAL_MIN {
        format!("--shadow-interval must be at least {INTERVAL_MIN:?}")
    } else {
        return Ok(());
    };
    Err(ExitError::new(line))
}

/// Whether a former shadow has lost its data, and has no flag that leads it back to its cluster.
fn would_bootstrap(settings: &Settings) -> bool {
    let ways_back = [flag!("initial-cluster"), flag!("autopilot-peers")];
    settings.is_set(flag!("shadow-of"))
        && !has_begun(settings)
        && !ways_back.iter().any(|name| settings.is_set(name))
}

/// Adds the shadow to its cluster unless it has run before, and starts the trial. Returns the settings with which
/// it joins.
pub(super) fn begin(
    settings: Settings,
    config: &Config,
    startup: &Startup,
    logger: &Logger,
) -> Result<Settings, ExitError> {
    let (voters, file) = (Voters::of(&settings)?, RecordFile::of(&config.data_dir));
    voters.warn_of_invisible_end(logger);
    let mut record = file.read()?.unwrap_or_else(TrialRecord::new);
    if !has_begun(&settings) {
        let enrolled = async {
            let enrollment = enroll::check(&voters, config, file.exists(), logger).await?;
            if !record.initial_cluster.is_empty() && !enrollment.is_listed(config) {
                let line = "this shadow was removed from its cluster: disable its service, or empty its directory for a new trial";
                return Err(ExitError::new(line));
            }
            if settings.parsed(flag!("shadow-dry-run"))? {
                return Err(
                    Failure::stopped(format!("a shadow can join. {}", enroll::NOTICE)).into()
                );
            }
            // It shows the next start that a learner at this URL is this one.
            file.write(&record)?;
            enrollment.add(config, logger).await
        };
        record.initial_cluster = LocalSet::new().block_on(&keel_process::executor()?, enrolled)?;
        file.write(&record)?;
    }
    let members = record.initial_cluster.clone();
    let options = TrialOptions {
        interval: settings.duration(flag!("shadow-interval"))?,
        access: own_access(&settings, config)?,
        is_quota_stated: settings.is_set(flag!("quota-backend-bytes")),
    };
    startup.set_shadow(trial::spawn(config.clone(), voters, record, options, logger.clone())?);
    Ok(settings
        .with(flag!("initial-cluster"), members)
        .with(flag!("initial-cluster-state"), String::from("existing")))
}

/// What a client needs at the most open of the member's ports.
fn own_access(settings: &Settings, config: &Config) -> Result<ClientAccess, ExitError> {
    let mut ports = config.listen_client.iter().chain(&config.listen_client_http);
    let demands_certificate = settings.parsed::<bool>(flag!("client-cert-auth"))?
        || !settings.text(flag!("trusted-ca-file")).is_empty();
    Ok(match ports.any(|it| it.url.starts_with("http:")) {
        true => ClientAccess::Plain,
        false if demands_certificate => ClientAccess::Certificate,
        false => ClientAccess::Tls,
    })
}
