//! The flags of the autopilot.

mod desired_peers;
pub(super) mod root_password;
mod source;

pub(super) use desired_peers::size;
pub use source::RestoreSource;

use super::discovery::has_begun;
use super::flags::{FlagText, Options, flag};
use super::settings::Settings;
use desired_peers::DesiredPeers;
use keel_core::membership::autopilot::{Deployment, Peers};
use keel_host::Logger;
use keel_host::settings::SettingError;
use keel_server::Config;
use keel_server::config::{AutopilotConfig, StartupLine};
use keel_storage::encryption::Identities;
use std::path::PathBuf;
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
    (flag!("force-new-cluster"), "leave it out, and run `etcdctl autopilot recover --lost`"),
    (flag!("discovery-srv"), "leave it out; --autopilot-peers=srv+https://NAME reads SRV records"),
    (flag!("discovery-token"), "leave it out"),
    (flag!("discovery-endpoints"), "leave it out"),
];

/// Whether the flags ask for the autopilot.
pub(super) fn is_on(settings: &Settings) -> bool {
    !settings.text(flag!("autopilot-peers")).trim().is_empty()
}

/// A text without the blanks around it; `None` if nothing is left.
pub(super) fn trimmed(flag: FlagText<'_>) -> Result<Option<String>, SettingError> {
    Ok(Some(flag.text().trim().to_owned()).filter(|text| !text.is_empty()))
}

pub(super) fn identity_files(flag: FlagText<'_>) -> Result<Vec<PathBuf>, SettingError> {
    Ok(flag.text().split([',', '\n']).map(|file| file.trim().into()).collect())
}

/// Checks the flags of the autopilot; `None` if it is off. [`read_files`] and [`complete`] add the rest.
pub(super) fn autopilot(options: &Options) -> Result<Option<AutopilotConfig>, SettingError> {
    let Some(peers) = &options.autopilot_peers else {
        return match DEPENDENT.into_iter().find(|flag| options.written.is_changed(flag)) {
            Some(flag) => Err(SettingError::new(format!("--{flag} requires --autopilot-peers"))),
            None => Ok(None),
        };
    };
    refuse_contradictions(options)?;
    let mut config = AutopilotConfig::new(match DesiredPeers::of(options)? {
        DesiredPeers::Listed(peers) => peers,
        DesiredPeers::InDns(_) => Peers::new(),
    });
    config.deployment = match &options.autopilot_name {
        Some(name) => Deployment::named(name),
        None => Deployment::unnamed(peers.split(',').next().unwrap_or_default().trim()),
    };
    config.may_found_alone = options.autopilot_found_alone;
    config.may_restore = options.autopilot_restore;
    config.restore_from = options.autopilot_restore_from.as_ref().map(|it| it.request.clone());
    config.archive_interval = options.archive_interval;
    Ok(Some(config))
}

/// Adds the root password, and checks the identities.
pub(super) fn read_files(
    options: &Options,
    config: &mut AutopilotConfig,
) -> Result<(), SettingError> {
    let password_file = options.autopilot_root_password_file.as_deref();
    config.root_password = password_file.map(root_password::read).transpose()?;
    identities(options).map(drop)
}

/// The keys that open the backups; `None` if the flags name neither an archive nor a source to restore.
pub fn identities(options: &Options) -> Result<Option<Identities>, SettingError> {
    if options.archive_url.is_none() && options.autopilot_restore_from.is_none() {
        return Ok(None);
    }
    let identities = Identities::read(&options.archive_identity)
        .map_err(|failure| SettingError::new(format!("--archive-identity: {failure}")))?;
    Ok(Some(identities.named_by("--archive-identity")))
}

/// Adds the peers that DNS names, which takes time. The health pages answer meanwhile.
pub fn complete(
    options: &Options,
    config: &mut Config,
    logger: &Logger,
) -> Result<(), SettingError> {
    let Some(autopilot) = &mut config.autopilot else { return Ok(()) };
    if let DesiredPeers::InDns(records) = DesiredPeers::of(options)? {
        let Some(peers) = records.wait(has_begun(options)?.then_some(DNS_PATIENCE), logger) else {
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
pub(super) fn remarks(options: &Options) -> Vec<StartupLine> {
    let written = &options.written;
    let set = OVERRULED.into_iter().filter(|flag| is_on(written) && written.is_set(flag));
    let mut idle: Vec<_> = set.map(|flag| (flag, "the autopilot decides this")).collect();
    let (restores, has_key) =
        (options.autopilot_restore, written.is_changed(flag!("archive-identity")));
    if has_key && !restores && options.autopilot_restore_from.is_none() {
        idle.push((flag!("archive-identity"), "only --autopilot-restore reads the archive"));
    }
    let mut lines: Vec<_> = idle.into_iter().map(super::remarks::without_effect).collect();
    if restores && !has_key && written.is_changed(flag!("archive-recipients")) {
        let text = "the archive is encrypted; --autopilot-restore will need --archive-identity";
        lines.push(StartupLine { warns: true, text, fields: Vec::new() });
    }
    lines
}

fn refuse_contradictions(options: &Options) -> Result<(), SettingError> {
    let is_changed = |flag: &&str| options.written.is_changed(flag);
    if let Some((flag, advice)) = REFUSED.into_iter().find(|(flag, _)| is_changed(flag)) {
        return Err(SettingError::new(format!(
            "--{flag} cannot be used with --autopilot-peers: {advice}"
        )));
    }
    if options.initial_advertise_peer_urls.len() > 1 {
        return Err(SettingError::new(
            "--initial-advertise-peer-urls must be one URL with --autopilot-peers: it names this \
             member among them",
        ));
    }
    let key = (!is_changed(&flag!("autopilot-restore-from"))).then_some(flag!("archive-identity"));
    match [flag!("autopilot-restore")].into_iter().chain(key).find(is_changed) {
        Some(flag) if options.archive_url.is_none() => {
            Err(SettingError::new(format!("--{flag} requires --archive-url")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::config;
    use keel_server::config::InitialMembership;

    const PEERS: &str = "--autopilot-peers=http://a:1,http://b:1";

    fn read(args: &[&str]) -> Result<Config, String> {
        config(&Settings::of_line(args)).map_err(|error| error.line)
    }

    #[test]
    fn it_is_off_without_peers() {
        let templated = [
            "--autopilot-peers=",
            "--autopilot-size=0",
            "--autopilot-restore=false",
            "--initial-cluster=a=http://localhost:2380",
            "--name=a",
        ];
        for args in [&[][..], &templated] {
            assert!(read(args).expect("nothing is wrong").autopilot.is_none(), "{args:?}");
        }
    }

    #[test]
    fn consent_is_only_what_the_flags_give() {
        let given = |args: &[&str]| {
            let autopilot = read(args).expect("nothing is wrong").autopilot.expect("it is on");
            (autopilot.may_found_alone, autopilot.may_restore)
        };
        assert_eq!(given(&[PEERS]), (false, false));
        assert_eq!(given(&[PEERS, "--autopilot-found-alone"]), (true, false));
        let archive = "--archive-url=file:///a";
        assert_eq!(given(&[PEERS, archive]), (false, false));
        assert_eq!(given(&[PEERS, archive, "--autopilot-restore"]), (false, true));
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
