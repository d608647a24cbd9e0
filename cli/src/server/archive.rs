//! The flags of the archive.

use super::settings::Settings;
use keel_process::ObjectArchive;
use keel_server::archive::ArchiveWriter;
use keel_server::config::StartupLine;
use keel_storage::ArchiveStore;
use keel_storage::encryption::Recipients;
use keel_tools::connection::public_servers;
use keel_tools::exit::ExitError;
use std::sync::Arc;
use std::time::Duration;

/// A shorter interval would write an object for every few entries.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Checks the flags of the archive; `None` if there is none.
pub(super) fn archive(settings: &Settings) -> Result<Option<Arc<dyn ArchiveWriter>>, ExitError> {
    let url = settings.text(flag!("archive-url"));
    if url.is_empty() {
        for flag in [
            flag!("archive-interval"),
            flag!("archive-retention"),
            flag!("archive-compression"),
            flag!("archive-recipients"),
        ] {
            if settings.is_set(flag) {
                return Err(ExitError::new(format!("--{flag} requires --archive-url")));
            }
        }
        return Ok(None);
    }
    let (interval, retention) = (
        settings.duration(flag!("archive-interval"))?,
        settings.duration(flag!("archive-retention"))?,
    );
    if interval < INTERVAL_MIN {
        return Err(ExitError::new(format!(
            "--archive-interval[{interval:?}] is too short, and should be at least {INTERVAL_MIN:?}"
        )));
    }
    if retention < interval {
        return Err(ExitError::new(format!(
            "--archive-retention[{retention:?}] is shorter than --archive-interval[{interval:?}]"
        )));
    }
    let mut store = ArchiveStore::open(url, &public_servers())
        .map_err(|failure| ExitError::new(format!("--archive-url: {failure}")))?
        .with_compression(settings.parsed(flag!("archive-compression"))?);
    if settings.is_set(flag!("archive-recipients")) {
        let recipients = Recipients::parse(settings.text(flag!("archive-recipients")))
            .map_err(|failure| ExitError::new(format!("--archive-recipients: {failure}")))?;
        store = store.with_recipients(recipients);
    }
    Ok(Some(Arc::new(ObjectArchive { store, interval, retention })))
}

/// Says whether the archive is encrypted, if there is one.
pub(super) fn remark(settings: &Settings) -> Option<StartupLine> {
    let text = match settings.is_set(flag!("archive-recipients")) {
        true => "the archive is encrypted",
        false => "the archive is not encrypted; --archive-recipients turns that on",
    };
    settings.is_set(flag!("archive-url")).then_some(StartupLine {
        warns: false,
        text,
        fields: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::Invocation;

    #[test]
    fn what_is_wrong_is_reported_with_its_flag() {
        let read = |args: &[&str]| {
            let args: Vec<_> = args.iter().map(|arg| (*arg).to_owned()).collect();
            let Ok(Invocation::Serve(settings)) = Settings::read(args, []) else {
                panic!("these are flags")
            };
            archive(&settings).map(|archive| archive.is_some()).map_err(|error| error.line)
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
            (&["--archive-url=file:///a", "--archive-recipients=,"], "no public key is named"),
            (&["--archive-url=/a"], "--archive-url: \"/a\" is not a URL"),
            (&["--archive-url=file:///a", "--archive-interval=0s"], "[0ns] is too short"),
            (&["--archive-url=file:///a", "--archive-retention=5s"], "is shorter than"),
        ] {
            let error = read(args).expect_err("it is wrong");
            assert!(error.contains(part), "{error}");
        }
    }
}
