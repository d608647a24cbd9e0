//! `--shadow-of`: a trial of keel as a learner of a running cluster.
//!
//! ```text
//!   enroll   checks the cluster, and adds the learner
//!   trial    a thread beside the member: `survey` and `compare` ask the `voters`, and `report` sums up
//!   record   what outlasts the process
//! ```
//!
//! The rules are in [`keel_core::membership::shadow`].

mod compare;
mod enroll;
mod record;
mod report;
mod survey;
mod trial;
pub(super) mod voters;

use super::discovery::has_begun;
use super::flags::{FlagText, Options};
use keel_core::membership::shadow::ClientAccess;
use keel_host::{Failure, Logger};
use keel_server::Config;
use keel_server::api::shadow::Shadow;
use keel_server::config::InitialMembership;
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

/// Parses `--shadow-of`; `None` if it is not set.
pub(super) fn endpoints(flag: FlagText<'_>) -> Result<Option<Vec<String>>, ExitError> {
    let named = flag.text().split(',').map(str::trim).filter(|it| !it.is_empty());
    Ok((!flag.text().is_empty()).then(|| named.map(String::from).collect()))
}

/// Whether the member starts as a shadow. After a promotion the flags have no effect.
pub(super) fn is_on(options: &Options) -> Result<bool, ExitError> {
    Ok(options.shadow_of.is_some() && !RecordFile::of(&options.data_dir()).is_closed()?)
}

/// Refuses flags that do not fit each other, or the directory.
pub(super) fn check(options: &Options) -> Result<(), ExitError> {
    let dir = options.data_dir();
    let is_on = is_on(options)?;
    let has_record = RecordFile::of(&dir).exists()?;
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
        return Voters::check(options);
    };
    Err(ExitError::new(line))
}

/// Whether a former shadow has lost its data, and has no flag that leads it back to its cluster.
fn would_bootstrap(options: &Options) -> Result<bool, ExitError> {
    let has_way_back = options.initial_cluster.is_some() || options.autopilot_peers.is_some();
    Ok(options.shadow_of.is_some() && !has_way_back && !has_begun(options)?)
}

/// If the member starts as a shadow: adds it to its cluster unless it has run before, starts the trial, and sets the
/// options with which it joins.
pub(super) fn begin(
    options: &mut Options,
    config: &Config,
    logger: &Logger,
) -> Result<Option<Shadow>, ExitError> {
    if !is_on(options)? {
        return Ok(None);
    }
    let (voters, file) = (Voters::of(options)?, RecordFile::of(&config.data_dir));
    voters.warn_of_invisible_end(logger);
    let mut record = file.read()?.unwrap_or_else(TrialRecord::new);
    if !has_begun(options)? {
        let enrolled = async {
            let enrollment = enroll::check(&voters, config, file.exists()?, logger).await?;
            if !record.initial_cluster.is_empty() && !enrollment.is_listed(config) {
                let line = "this shadow was removed from its cluster: disable its service, or empty its directory for a new trial";
                return Err(ExitError::new(line));
            }
            if options.shadow_dry_run {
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
    options.initial_cluster = Some(record.initial_cluster.clone()).filter(|it| !it.is_empty());
    options.initial_cluster_state = InitialMembership::Existing;
    let trial = TrialOptions {
        interval: options.shadow_interval,
        access: own_access(options),
        is_quota_stated: options.written.is_set(flag!("quota-backend-bytes")),
    };
    trial::spawn(config.clone(), voters, record, trial, logger.clone()).map(Some)
}

/// What a client needs at the most open of the member's ports.
fn own_access(options: &Options) -> ClientAccess {
    let mut ports = options.listen_client_urls.iter().chain(&options.listen_client_http_urls);
    match ports.any(|it| it.url.starts_with("http:")) {
        true => ClientAccess::Plain,
        false if options.client_cert_auth || options.trusted_ca_file.is_some() => {
            ClientAccess::Certificate
        }
        false => ClientAccess::Tls,
    }
}
