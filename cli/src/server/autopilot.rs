//! The flags of the autopilot.

mod archive;
mod desired_peers;
mod root_password;
mod source;

use super::discovery::has_begun;
use super::flags::flag;
use super::settings::Settings;
use archive::StoredBackups;
use desired_peers::DesiredPeers;
use keel_core::autopilot::{Deployment, Peers};
use keel_host::Logger;
use keel_server::Config;
use keel_server::config::{AutopilotConfig, StartupLine};
use keel_tools::exit::ExitError;
use keel_wire::messages::urls;
use std::sync::Arc;
use std::time::Duration;

/// How long a member that has data waits for its peers' SRV records. Its cluster may need it for a quorum.
const DNS_PATIENCE: Duration = Duration::from_secs(10);

/// Flags about what the autopilot decides by itself. Charts for etcd leave them behind.
const OVERRULED: [&str; 5] = [
    flag!("initial-cluster"),
    flag!("initial-cluster-state"),
    flag!("initial-cluster-token"),
    flag!("self-repair"),
    flag!("self-repair-from"),
];

/// Flags that only the autopilot reads.
const DEPENDENT: [&str; 7] = [
    flag!("autopilot-root-password-file"),
    flag!("autopilot-name"),
    flag!("autopilot-size"),
    flag!("autopilot-found-alone"),
    flag!("autopilot-restore"),
    flag!("autopilot-restore-from"),
    flag!("archive-identity"),
];

/// Flags that would make a cluster beside the autopilot's, each with what to do.
const REFUSED: [(&str, &str); 4] = [
    (flag!("force-new-cluster"), "leave it out, and run `etcdctl autopilot recover`"),
    (flag!("discovery-srv"), "leave it out; --autopilot-peers=srv+https://NAME reads SRV records"),
    (flag!("discovery-token"), "leave it out"),
    (flag!("discovery-endpoints"), "leave it out"),
];

/// Whether the flags ask for the autopilot.
pub(super) fn is_on(settings: &Settings) -> bool {
    !settings.text(flag!("autopilot-peers")).trim().is_empty()
}

/// Checks the flags of the autopilot; `None` if it is off. [`complete`] adds the peers that DNS names.
pub(super) fn autopilot(settings: &Settings) -> Result<Option<AutopilotConfig>, ExitError> {
    if !is_on(settings) {
        return match DEPENDENT.into_iter().find(|flag| is_changed(settings, flag)) {
            Some(flag) => Err(ExitError::new(format!("--{flag} requires --autopilot-peers"))),
            None => Ok(None),
        };
    }
    refuse_contradictions(settings)?;
    let mut config = AutopilotConfig::new(match DesiredPeers::of(settings)? {
        DesiredPeers::Listed(peers) => peers,
        DesiredPeers::InDns(_) => Peers::new(),
    });
    config.root_password = root_password::read(settings)?;
    config.deployment = deployment(settings);
    config.may_found_alone = settings.parsed(flag!("autopilot-found-alone"))?;
    config.may_restore = settings.parsed(flag!("autopilot-restore"))?;
    config.archive_interval = settings.duration(flag!("archive-interval"))?;
    add_backups(settings, &mut config, &Logger::silent())?;
    Ok(Some(config))
}

fn deployment(settings: &Settings) -> Deployment {
    let peers = settings.text(flag!("autopilot-peers"));
    match settings.text(flag!("autopilot-name")).trim() {
        "" => Deployment::unnamed(peers.split(',').next().unwrap_or_default().trim()),
        name => Deployment::named(name),
    }
}

/// Adds what needs the log or takes time. The health pages answer meanwhile.
pub(super) fn complete(
    settings: &Settings,
    config: &mut Config,
    logger: &Logger,
) -> Result<(), ExitError> {
    let Some(autopilot) = &mut config.autopilot else { return Ok(()) };
    add_backups(settings, autopilot, logger)?;
    if let DesiredPeers::InDns(records) = DesiredPeers::of(settings)? {
        let Some(peers) = records.wait(has_begun(settings).then_some(DNS_PATIENCE), logger) else {
            logger.warn(
                "DNS does not name all peers; keeping the cluster's own until the next start",
                &[],
            );
            return Ok(());
        };
        autopilot.peers = peers;
    }
    if !config.advertise_peer_urls.iter().any(|url| autopilot.peers.contains(url)) {
        logger.warn(
            "--initial-advertise-peer-urls is not in --autopilot-peers",
            &[
                ("peer-urls", config.advertise_peer_urls.clone().into()),
                ("declared", autopilot.peers.iter().cloned().collect()),
            ],
        );
    }
    Ok(())
}

/// The settings with the default of each flag that the autopilot overrules.
pub(super) fn overruled(settings: &Settings) -> Settings {
    let flags = OVERRULED.into_iter().filter(|_| is_on(settings)).filter_map(flag);
    flags.fold(settings.clone(), |settings, flag| settings.with(flag.name, flag.default.to_owned()))
}

/// Warnings about flags that do not do what one may expect.
pub(super) fn remarks(settings: &Settings) -> Vec<StartupLine> {
    let set = OVERRULED.into_iter().filter(|flag| is_on(settings) && settings.is_set(flag));
    let mut idle: Vec<_> = set.map(|flag| (flag, "the autopilot decides this")).collect();
    let restores = is_changed(settings, flag!("autopilot-restore"));
    let has_key = is_changed(settings, flag!("archive-identity"));
    if has_key && !restores && !is_changed(settings, flag!("autopilot-restore-from")) {
        idle.push((flag!("archive-identity"), "only --autopilot-restore reads the archive"));
    }
    let mut lines: Vec<_> = idle.into_iter().map(super::remarks::without_effect).collect();
    if restores && !has_key && is_changed(settings, flag!("archive-recipients")) {
        let text = "the archive is encrypted; --autopilot-restore will need --archive-identity";
        lines.push(StartupLine { warns: true, text, fields: Vec::new() });
    }
    lines
}

fn refuse_contradictions(settings: &Settings) -> Result<(), ExitError> {
    if let Some((flag, advice)) = REFUSED.into_iter().find(|(flag, _)| is_changed(settings, flag)) {
        return Err(ExitError::new(format!(
            "--{flag} cannot be used with --autopilot-peers: {advice}"
        )));
    }
    let own = urls::list(settings.text(flag!("initial-advertise-peer-urls")));
    if own.is_ok_and(|own| own.len() > 1) {
        return Err(ExitError::new(
            "--initial-advertise-peer-urls must be one URL with --autopilot-peers: it names this \
             member among them",
        ));
    }
    let has_source = is_changed(settings, flag!("autopilot-restore-from"));
    let key = (!has_source).then_some(flag!("archive-identity"));
    match [flag!("autopilot-restore")]
        .into_iter()
        .chain(key)
        .find(|flag| is_changed(settings, flag))
    {
        Some(flag) if !is_changed(settings, flag!("archive-url")) => {
            Err(ExitError::new(format!("--{flag} requires --archive-url")))
        }
        _ => Ok(()),
    }
}

fn add_backups(
    settings: &Settings,
    config: &mut AutopilotConfig,
    logger: &Logger,
) -> Result<(), ExitError> {
    if let Some(backups) = StoredBackups::of(settings, logger)? {
        config.restore_from = backups.source.as_ref().map(|source| source.request.clone());
        config.backups = Some(Arc::new(backups));
    }
    Ok(())
}

/// Whether a flag differs from its default. Templates set flags to that.
fn is_changed(settings: &Settings, name: &str) -> bool {
    flag(name).is_some_and(|flag| settings.text(name) != flag.default)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::{Invocation, config};
    use keel_server::config::InitialMembership;

    const PEERS: &str = "--autopilot-peers=http://a:1,http://b:1";

    fn read(args: &[&str]) -> Result<Config, String> {
        let args = args.iter().map(|arg| (*arg).to_owned());
        let Ok(Invocation::Serve(settings)) = Settings::read(args, []) else { panic!("flags") };
        config(&settings).map_err(|error| error.line)
    }

    #[test]
    fn it_is_off_without_peers() {
        let templated = ["--autopilot-peers=", "--autopilot-size=0", "--autopilot-restore=false"];
        for args in [&[][..], &templated] {
            assert!(read(args).expect("nothing is wrong").autopilot.is_none(), "{args:?}");
        }
    }

    #[test]
    fn consent_is_only_what_the_flags_give() {
        let given = |args: &[&str]| {
            let autopilot = read(args).expect("nothing is wrong").autopilot.expect("it is on");
            (autopilot.may_found_alone, autopilot.may_restore, autopilot.backups.is_some())
        };
        assert_eq!(given(&[PEERS]), (false, false, false));
        assert_eq!(given(&[PEERS, "--autopilot-found-alone"]), (true, false, false));
        let archive = "--archive-url=file:///a";
        assert_eq!(given(&[PEERS, archive]), (false, false, true));
        assert_eq!(given(&[PEERS, archive, "--autopilot-restore"]), (false, true, true));
    }

    #[test]
    fn contradictions_are_refused_in_one_line() {
        for (args, start) in [
            (&["--autopilot-size=3"][..], "--autopilot-size requires --autopilot-peers"),
            (&["--autopilot-found-alone"], "--autopilot-found-alone requires --autopilot-peers"),
            (&["--autopilot-restore"], "--autopilot-restore requires --autopilot-peers"),
            (&["--archive-identity=k"], "--archive-identity requires --autopilot-peers"),
            (&[PEERS, "--autopilot-restore"], "--autopilot-restore requires --archive-url"),
            (&[PEERS, "--archive-identity=k"], "--archive-identity requires --archive-url"),
            (
                &[PEERS, "--archive-url=file:///a", "--archive-identity=/nowhere/key"],
                "--archive-identity: ",
            ),
            (&[PEERS, "--force-new-cluster"], "--force-new-cluster cannot be used with"),
            (&[PEERS, "--discovery-srv=a.test"], "--discovery-srv cannot be used with"),
            (&[PEERS, "--discovery-token=t"], "--discovery-token cannot be used with"),
            (
                &[PEERS, "--initial-advertise-peer-urls=http://a:1,http://a:2"],
                "--initial-advertise-peer-urls must be one URL",
            ),
        ] {
            let line = read(args).expect_err("it is wrong");
            assert!(line.starts_with(start) && !line.contains('\n'), "{args:?}: {line}");
        }
    }

    #[test]
    fn what_a_chart_for_etcd_leaves_behind_only_gets_a_warning() {
        let config = read(&[
            PEERS,
            "--initial-cluster=others=http://c:1",
            "--initial-cluster-state=existing",
            "--self-repair",
            "--force-new-cluster=false",
        ]);
        let config = config.expect("they do no harm");
        assert_eq!((config.initial, config.self_repair), (InitialMembership::New, false));
        let warned: Vec<_> = config.remarks.iter().map(|line| &line.fields[0].1).collect();
        assert_eq!(warned, ["initial-cluster", "initial-cluster-state", "self-repair"]);
    }
}
