//! `migrate`: changes the schema version of an etcd member's files.

use super::args::Migrate;
use super::common::Common;
use super::database::rewrite;
use super::directory::MemberData;
use super::source::{Source, database_of, size_of};
use super::to_etcd::write_etcd;
use keel_core::Index;
use keel_storage::EtcdDir;
use keel_storage::offline::map;
use keel_tools::exit::ExitError;
use keel_tools::go_errors;
use keel_wire::files::bbolt::{Backend, at_version, copy};
use keel_wire::files::wal::Wal;
use std::path::Path;

/// A schema version: major and minor.
type Version = (u64, u64);

/// The first schema version that the database contains itself.
const SAYS_ITS_VERSION: Version = (3, 6);
/// The oldest schema version that a migration can start from or lead to.
const OLDEST: Version = (3, 5);
/// The newest schema version.
const NEWEST: Version = (3, 7);

pub(super) fn run(common: &Common, migrate: Migrate) -> Result<(), ExitError> {
    let force = migrate.force;
    let data_dir = migrate.data_dir;
    let target = parse(&migrate.target_version).map_err(ExitError::arguments)?;
    let logs = migrate.wal_dir.path();
    match (Source::open_ours(common, &data_dir, logs)?, migrate.output_dir) {
        (Some(stopped), Some(out)) => {
            return home(common, MemberData::read(&stopped)?, &out, target);
        }
        (Some(_), None) => {
            common.logger.info(
                "nothing to migrate: keel's files have the same format for all versions of etcd; \
                 --output-dir writes an etcd data directory",
                &[("data-dir", data_dir.display().to_string().into())],
            );
            return Ok(());
        }
        (None, Some(out)) => {
            let line = "--output-dir requires a keel data directory: etcd's is changed in place";
            let restored = Source::read_restored(&data_dir, logs)?;
            return home(common, restored.ok_or(ExitError::arguments(line))?, &out, target);
        }
        (None, None) => {}
    }
    let db = database_of(&data_dir);
    size_of(&db)?;
    let bytes = map(&db, common.patience)
        .map_err(|error| go_errors::path("open", &db.display().to_string(), &error))?;
    let current = current(&bytes)?;
    let Some(current) = current else {
        common.logger.error(
            "failed to detect storage version. Please make sure you are using data dir from \
             etcd v3.5 and older",
            &[],
        );
        return Err(ExitError::new("missing term information"));
    };
    if current == target {
        let version = short(current).into();
        common.logger.info("storage version up-to-date", &[("storage-version", version)]);
        return Ok(());
    }
    let etcds = EtcdDir::of(&data_dir, logs);
    let wal = etcds.wal(common.patience).inspect_err(|failure| {
        let error = failure.to_string().into();
        common.logger.error("Failed to finalize config", &[("error", error)]);
    })?;
    // The shared lock has to go before the exclusive one can be taken.
    drop(bytes);
    match steps(common, current, target, &wal) {
        Ok(steps) => {
            rewrite(common, &db, |bytes| Ok(at_version(copy(bytes)?, stored(target).as_deref())))?;
            for step in steps {
                let version = long(step).into();
                common.logger.info("updated storage version", &[("new-storage-version", version)]);
            }
            Ok(())
        }
        Err(why) if force => {
            let error = why.as_str().into();
            common.logger.info("normal migrate failed, trying with force", &[("error", error)]);
            rewrite(common, &db, |bytes| Ok(at_version(copy(bytes)?, stored(target).as_deref())))?;
            if target < SAYS_ITS_VERSION {
                common.logger.warn("forcefully cleared storage version", &[]);
            } else {
                let version = short(target).into();
                let fields = [("storage-version", version)];
                common.logger.warn("forcefully set storage version", &fields);
            }
            Ok(())
        }
        Err(why) => Err(ExitError::new(why)),
    }
}

/// Writes a data directory on which etcd of the target version starts.
fn home(common: &Common, member: MemberData, out: &Path, target: Version) -> Result<(), ExitError> {
    if target > NEWEST {
        return Err(ExitError::new(format!("version {:?} is not supported", long(target))));
    }
    #[cfg(unix)]
    let heir = super::owner::DirOwner::of(out);
    let written = write_etcd(&common.logger, member, out, target, stored(target).as_deref())?;
    #[cfg(unix)]
    super::owner::hand_over(common, heir);
    let fields = [
        ("output-dir", out.display().to_string().into()),
        ("index", written.index.0.into()),
        ("revision", written.revision.into()),
        ("entries", written.entries.into()),
    ];
    common.logger.info("wrote an etcd data directory", &fields);
    Ok(())
}

/// Parses `X.Y`.
fn parse(text: &str) -> Result<Version, String> {
    let mut parts = text.split('.');
    let (Some(major), Some(minor), None) = (parts.next(), parts.next(), parts.next()) else {
        return Err(format!("wrong target version format, expected \"X.Y\", got {text:?}"));
    };
    let number = |part: &str| {
        part.parse::<u64>().map_err(|_| {
            let why = format!("strconv.ParseInt: parsing {part:?}: invalid syntax");
            format!("failed to parse target version: {why}")
        })
    };
    let target = (number(major)?, number(minor)?);
    if target < OLDEST {
        return Err(format!("target version {:?} not supported. Minimal \"3.5\"", short(target)));
    }
    Ok(target)
}

fn short((major, minor): Version) -> String {
    format!("{major}.{minor}")
}

fn long((major, minor): Version) -> String {
    format!("{major}.{minor}.0")
}

/// The version as the database stores it; `None` before 3.6.
fn stored(version: Version) -> Option<String> {
    (version >= SAYS_ITS_VERSION).then(|| long(version))
}

/// The schema version of a database; `None` if it is unknown.
fn current(bytes: &[u8]) -> Result<Option<Version>, ExitError> {
    let backend = Backend::open(bytes)?;
    if let Some(version) = backend.storage_version()? {
        return Ok(keel_core::store::minor(&version));
    }
    let term = backend.term()?;
    Ok((term.0 > 0).then_some(OLDEST))
}

/// The versions on the way to the target, or why there is no way.
fn steps(
    common: &Common,
    current: Version,
    target: Version,
    wal: &Wal,
) -> Result<Vec<Version>, String> {
    let plan = "cannot create migration plan";
    if current.0 != target.0 {
        common.logger.error(
            "Changing major storage version is not supported",
            &[
                ("storage-version", long(current).into()),
                ("target-storage-version", long(target).into()),
            ],
        );
        return Err(format!("{plan}: changing major storage version is not supported"));
    }
    let mut steps = Vec::new();
    let mut at = current;
    while at != target {
        let up = at < target;
        // A schema change is listed under the higher of both versions.
        let higher = if up { (at.0, at.1 + 1) } else { at };
        if !(SAYS_ITS_VERSION..=NEWEST).contains(&higher) {
            return Err(format!("{plan}: version {:?} is not supported", long(higher)));
        }
        at = if up { higher } else { (at.0, at.1 - 1) };
        steps.push(at);
    }
    if target < current {
        let start = wal.snapshots().next_back().map_or(Index(0), |snapshot| snapshot.index);
        let entries = wal.entries_after(start).map_err(|damage| damage.to_string())?;
        if let Some(minimal) = Wal::minimal_version(&entries).filter(|minimal| target < *minimal) {
            return Err(format!(
                "cannot downgrade storage, WAL contains newer entries, as the target version \
                 ({}) is lower than the version ({}) detected from WAL logs",
                long(target),
                long(minimal)
            ));
        }
    }
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_read_as_etcd_reads_it() {
        assert_eq!(parse("3.7"), Ok((3, 7)));
        for (text, why) in [
            ("3", "wrong target version format, expected \"X.Y\", got \"3\""),
            ("3.7.0", "wrong target version format, expected \"X.Y\", got \"3.7.0\""),
            ("3.4", "target version \"3.4\" not supported. Minimal \"3.5\""),
        ] {
            assert_eq!(parse(text), Err(why.to_owned()));
        }
    }
}
