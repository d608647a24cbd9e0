//! The value of `--autopilot-restore-from`: `LOCATION[?OPTION=VALUE&...]`.

use crate::parser::flags::FlagText;
use keel_core::membership::startup::{RestorePoint, RestoreRequest};
use keel_host::settings::SettingError;
use keel_host::settings::moment::{parse_time, parse_timeline};
use keel_storage::object_storage::StorageUrl;
use std::collections::BTreeSet;

/// A snapshot, or a point in an archive.
#[derive(Clone, Debug)]
pub struct RestoreSource {
    /// Where it lies.
    pub url: String,
    /// What the options select there.
    pub request: RestoreRequest,
}

impl RestoreSource {
    pub(in crate::parser) fn of(flag: FlagText<'_>) -> Result<Option<RestoreSource>, SettingError> {
        RestoreSource::parse(flag.text()).map_err(|why| flag.refused(why))
    }

    /// Does not look at the source: it may be gone once it is restored. `None` for an empty text.
    fn parse(text: &str) -> Result<Option<RestoreSource>, String> {
        let text = text.trim();
        if text.is_empty() {
            return Ok(None);
        }
        let (location, options) = text.split_once('?').unwrap_or((text, ""));
        let request = RestoreRequest::new(text);
        let mut source = RestoreSource { url: url(location)?, request };
        let mut seen = BTreeSet::new();
        for option in options.split('&').filter(|option| !option.is_empty()) {
            let (key, value) = option.split_once('=').unwrap_or((option, ""));
            if !seen.insert(key) {
                return Err(format!("option {key:?} is given twice"));
            }
            // Without the value, which may be a part of a signed URL.
            source.set(key, value.trim()).map_err(|why| format!("option {key:?}: {why}"))?;
        }
        Ok(Some(source))
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let request = &mut self.request;
        match key {
            _ if value.is_empty() => return Err("it needs a value".into()),
            "at" | "revision" if request.point != RestorePoint::Newest => {
                return Err("give either at or revision".into());
            }
            "at" if ["ago", "now"].iter().any(|it| value.to_ascii_lowercase().ends_with(it)) => {
                return Err(
                    "this time moves at each start: write it as 2026-12-24T18:30:00Z".into()
                );
            }
            "at" => request.point = RestorePoint::Time(parse_time(value)?.0),
            "revision" => {
                let revision = value.parse().ok().filter(|revision| *revision > 0);
                request.point = RestorePoint::Revision(revision.ok_or("write a positive number")?);
            }
            "cluster" => {
                let id = u64::from_str_radix(value, 16);
                request.cluster = Some(id.map_err(|_| "a cluster's id is hexadecimal")?);
            }
            "deployment" => request.deployment = Some(value.to_owned()),
            "line" => request.line = Some(parse_timeline(value)?),
            // It changes the text, and so the receipt.
            "attempt" => {}
            _ => return Err("use at, revision, deployment, cluster, line or attempt".into()),
        }
        Ok(())
    }

    /// Whether it has an option that a snapshot cannot honour.
    pub fn needs_archive(&self) -> bool {
        let RestoreRequest { deployment, cluster, line, point, .. } = &self.request;
        let selects = deployment.is_some() || cluster.is_some() || line.is_some();
        selects || *point != RestorePoint::Newest
    }
}

fn url(location: &str) -> Result<String, String> {
    if StorageUrl::is_url(location) {
        StorageUrl::parse(location).map_err(|failure| failure.to_string())?;
        return Ok(location.to_owned());
    }
    let path = std::path::absolute(location).map_err(|_| "begin with a path or a URL")?;
    Ok(format!("file://{}", path.display()).replace('%', "%25"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_select_a_point_and_mistakes_are_named() {
        let parse = |text| RestoreSource::parse(text).expect(text).expect("it is not empty");
        let source = parse("s3://b/a?deployment=prod/etcd&at=2026-12-24T19:30:00+01:00");
        assert_eq!(
            (&*source.url, source.request.point),
            ("s3://b/a", RestorePoint::Time(1_798_137_000_000))
        );
        assert_eq!(source.request.deployment.as_deref(), Some("prod/etcd"));
        let [first, again] = ["/a%20.db", "/a%20.db?attempt=2"].map(parse);
        assert_eq!(StorageUrl::parse(&again.url).ok(), Some(StorageUrl::File("/a%20.db".into())));
        assert!(first.request.receipt != again.request.receipt && !again.needs_archive());
        for (text, part) in [
            ("?revision=1", "a path or a URL"),
            ("https://a/b", "not supported"),
            ("/a?sig=secret", "option \"sig\": use at,"),
            ("/a?revision=0", "positive"),
            ("/a?revision=", "needs a value"),
            ("/a?cluster=1&cluster=2", "twice"),
            ("/a?revision=1&at=2026-12-24", "either"),
            ("/a?at=10m ago", "moves"),
        ] {
            let error = RestoreSource::parse(text).expect_err(text);
            assert!(error.contains(part) && !error.contains("secret"), "{error}");
        }
    }
}
