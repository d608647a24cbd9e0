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
mod voters;

use keel_core::membership::shadow::ClientAccess;
use keel_host::{Failure, Logger};
use keel_process::parser::Options;
use keel_process::parser::discovery::has_begun;
use keel_process::parser::shadow::is_on;
use keel_server::Config;
use keel_server::api::shadow::Shadow;
use keel_server::config::InitialMembership;
use keel_tools::exit::ExitError;
use record::{RecordFile, TrialRecord};
use tokio::task::LocalSet;
use trial::TrialOptions;
use voters::Voters;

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
        is_quota_stated: options.written.is_set("quota-backend-bytes"),
    };
    trial::spawn(config.clone(), voters, record, trial, logger.clone()).map(Some)
}

/// What a client needs at the most open of the member's ports.
fn own_access(options: &Options) -> ClientAccess {
    let mut ports = options.listen_client_urls.iter().chain(&options.listen_client_http_urls);
    match ports.any(|port| !port.is_secure()) {
        true => ClientAccess::Plain,
        false if options.client_cert_auth || options.trusted_ca_file.is_some() => {
            ClientAccess::Certificate
        }
        false => ClientAccess::Tls,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_process::parser::{CheckedConfig, Invocation, Settings};

    #[test]
    fn the_most_open_url_counts() {
        for (urls, access) in [
            ("https://127.0.0.1:1,unixs://a:1", ClientAccess::Certificate),
            ("https://127.0.0.1:1,http://127.0.0.1:2", ClientAccess::Plain),
            ("https://127.0.0.1:1,unix://a:1", ClientAccess::Plain),
        ] {
            let line = format!(
                "--listen-client-urls={urls} --advertise-client-urls=https://a:1 --cert-file=c \
                 --key-file=k --trusted-ca-file=a --data-dir=/nowhere/data"
            );
            let read = Settings::read(line.split(' '), []);
            let Ok(Invocation::Serve(settings)) = read else { panic!("{read:?}") };
            let checked = CheckedConfig::of(&settings).expect(urls);
            assert_eq!(own_access(&checked.options), access, "{urls}");
        }
    }
}
