//! The flags of the archive.

use super::flags::{FlagText, Options};
use crate::ObjectArchive;
use keel_host::settings::SettingError;
use keel_host::settings::endpoint::public_servers;
use keel_server::archive::ArchiveWriter;
use keel_server::config::StartupLine;
use keel_storage::ArchiveStore;
use keel_storage::encryption::Recipients;
use keel_storage::object_storage::{self, StorageUrl};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A shorter interval would write an object for every few entries.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Flags that only an archive reads.
const DEPENDENT: [&str; 4] = [
    flag!("archive-interval"),
    flag!("archive-retention"),
    flag!("archive-compression"),
    flag!("archive-recipients"),
];

pub(super) fn url(flag: FlagText<'_>) -> Result<Option<String>, SettingError> {
    let url: Option<String> = flag.plain()?;
    url.as_deref().map(StorageUrl::parse).transpose().map_err(|why| flag.refused(why))?;
    Ok(url)
}

/// The list as it is written, since it may name files.
pub(super) fn recipients(flag: FlagText<'_>) -> Result<Option<String>, SettingError> {
    let list: Option<String> = flag.plain()?;
    list.as_deref().map(Recipients::check).transpose().map_err(|why| flag.refused(why))?;
    Ok(list)
}

/// Refuses flags that contradict each other.
pub(super) fn check(options: &Options) -> Result<(), SettingError> {
    let (interval, retention) = (options.archive_interval, options.archive_retention);
    let line = if options.archive_url.is_none() {
        let set = DEPENDENT.into_iter().find(|flag| options.written.is_set(flag));
        let Some(flag) = set else { return Ok(()) };
        format!("--{flag} requires --archive-url")
    } else if interval < INTERVAL_MIN {
        format!(
            "--archive-interval[{interval:?}] is too short, and should be at least {INTERVAL_MIN:?}"
        )
    } else if retention < interval {
        format!(
            "--archive-retention[{retention:?}] is shorter than --archive-interval[{interval:?}]"
        )
    } else {
        return options.archive_recipients.clone().map(drop);
    };
    Err(SettingError::new(line))
}

/// The archive, if there is one. Reads the store's credentials and the recipients' files.
pub(super) fn open(options: &Options) -> Result<Option<Arc<dyn ArchiveWriter>>, SettingError> {
    let Some(url) = &options.archive_url else { return Ok(None) };
    let mut store = ArchiveStore::open(url, &public_servers())
        .map_err(|failure| SettingError::new(format!("--archive-url: {failure}")))?
        .with_compression(options.archive_compression);
    if let Some(list) = options.archive_recipients.clone()? {
        let recipients = Recipients::parse(&list);
        store = store
            .with_recipients(recipients.map_err(|why| format!("--archive-recipients: {why}"))?);
    }
    let (interval, retention) = (options.archive_interval, options.archive_retention);
    Ok(Some(Arc::new(ObjectArchive { store, interval, retention })))
}

/// Refuses the variables of the store that [`open`] would, except that credentials and files may be missing.
pub(super) fn check_variables(options: &Options) -> Result<(), SettingError> {
    let Some(url) = &options.archive_url else { return Ok(()) };
    object_storage::check_variables(url, &public_servers())
        .map_err(|failure| SettingError::new(format!("--archive-url: {failure}")))
}

/// The files among the recipients.
pub(super) fn recipient_files(options: &Options) -> impl Iterator<Item = &Path> {
    let items =
        options.archive_recipients.iter().flatten().flat_map(|list| list.split([',', '\n']));
    items.map(str::trim).filter(|item| !item.starts_with("age1")).map(Path::new)
}

/// Says whether the archive is encrypted, if there is one.
pub(super) fn remark(options: &Options) -> Option<StartupLine> {
    let text = match options.archive_recipients {
        Ok(None) => "the archive is not encrypted; --archive-recipients turns that on",
        _ => "the archive is encrypted",
    };
    options.archive_url.is_some().then_some(StartupLine { warns: false, text, fields: Vec::new() })
}

#[cfg(test)]
mod tests {
    use crate::parser::{Settings, config};

    #[test]
    fn what_is_wrong_is_reported_with_its_flag() {
        let read = |args: &[&str]| {
            let config = config(&Settings::of_line(args));
            config.map(|config| config.archive.is_some()).map_err(|error| error.line)
        };
        assert_eq!(read(&[]), Ok(false));
        assert_eq!(read(&["--archive-url=file:///a", "--archive-interval=1s"]), Ok(true));
        assert_eq!(read(&["--archive-url=file:///a", "--archive-retention=30d"]), Ok(true));
        for (args, part) in [
            (&["--archive-interval=5s"][..], "--archive-interval requires --archive-url"),
            (&["--archive-recipients=age1"], "--archive-recipients requires --archive-url"),
            (
                &["--archive-url=file:///a", "--archive-recipients=age1"],
                "key 1 is not a public key",
            ),
            (
                &["--archive-url=file:///a", "--archive-recipients=,"],
                "--archive-recipients is empty",
            ),
            (&["--archive-url=/a"], "--archive-url: \"/a\" is not a URL"),
            (&["--archive-url=file:///a", "--archive-interval=0s"], "[0ns] is too short"),
            (&["--archive-url=file:///a", "--archive-retention=5s"], "is shorter than"),
        ] {
            let error = read(args).expect_err("it is wrong");
            assert!(error.contains(part), "{error}");
        }
    }
}
