//! A configuration that follows its files: they are read for each handshake, and parsed again if their
//! contents have changed.
//!
//! Operators replace files in place, one after the other. While a file is missing or half written, or
//! a certificate lacks its key, the last usable contents stay. That holds for each group of files by
//! itself, so that a broken certificate does not delay a revocation.
//!
//! As in etcd, a damaged section of a PEM file is left out. A file with more of them than before counts as half
//! written.

use super::expiry::{Expiries, expiries};
use super::files::{CertificateSource, FileBytes};
use crate::Logger;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::{fmt, io};

/// The contents of a group of files that only make sense together.
pub(super) type Contents = Vec<FileBytes>;

/// A configuration built from `N` groups of files. A group may be empty.
pub(super) struct Reloading<C, const N: usize> {
    groups: [Vec<CertificateSource>; N],
    loaded: Mutex<Option<Loaded<C, N>>>,
    logger: OnceLock<Logger>,
}

struct Loaded<C, const N: usize> {
    config: Arc<C>,
    /// What the configuration is built from.
    used: [Contents; N],
    /// When that expires, once somebody has asked.
    expiries: Option<Expiries>,
    /// Whether the log names the damaged sections in it.
    is_damage_logged: bool,
    /// What was read last: unusable files are parsed and reported once.
    seen: [Result<Contents, String>; N],
}

impl<C, const N: usize> Reloading<C, N> {
    pub(super) fn new(groups: [Vec<CertificateSource>; N]) -> Reloading<C, N> {
        Reloading { groups, loaded: Mutex::new(None), logger: OnceLock::new() }
    }

    /// Reports unusable files to this log from now on.
    pub(super) fn log_to(&self, logger: &Logger) {
        self.logger.get_or_init(|| logger.clone());
        if let Some(loaded) = self.loaded.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            self.log_damage(loaded);
        }
    }

    /// The configuration for the newest usable contents. It fails only if there have never been any.
    pub(super) fn get(
        &self,
        build: impl Fn(&[Contents; N]) -> Result<C, String>,
    ) -> io::Result<Arc<C>> {
        let read =
            self.groups.each_ref().map(|group| group.iter().map(CertificateSource::read).collect());
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(loaded) = loaded.as_mut() else {
            let loaded = loaded.insert(Loaded::first(read, build)?);
            self.log_damage(loaded);
            return Ok(Arc::clone(&loaded.config));
        };
        for (group, contents) in read.into_iter().enumerate() {
            let contents = contents.map_err(|error| error.to_string());
            let updated = loaded.update(group, &self.groups[group], contents, &build);
            if let (Err(why), Some(logger)) = (updated, self.logger.get()) {
                let message = "failed to reload TLS files; keeping their last usable contents";
                logger.warn(message, &[("error", why.into())]);
            }
        }
        self.log_damage(loaded);
        Ok(Arc::clone(&loaded.config))
    }

    fn log_damage(&self, loaded: &mut Loaded<C, N>) {
        let Some(logger) = self.logger.get().filter(|_| !loaded.is_damage_logged) else { return };
        loaded.is_damage_logged = true;
        for (sources, contents) in self.groups.iter().zip(&loaded.used) {
            for why in damage(sources, contents) {
                let message = "leaving out a section of a TLS file; repair or remove it";
                logger.warn(message, &[("error", why.into())]);
            }
        }
    }

    /// Reloads the files, and tells when they expire. The first group is a certificate with its key, and the
    /// second one has the authorities.
    pub(super) fn expiries(&self, build: impl Fn(&[Contents; N]) -> Result<C, String>) -> Expiries {
        let has_files = self.groups.iter().flatten().any(|it| *it != CertificateSource::System);
        if !has_files || self.get(build).is_err() {
            return Expiries::new();
        }
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let Loaded { used, expiries: known, .. } = loaded.as_mut().expect("it was just loaded");
        let first = |group: usize| {
            self.groups[group].first().zip(used[group].first().map(FileBytes::expose))
        };
        known.get_or_insert_with(|| expiries(first(0), first(1))).clone()
    }

    /// For each group, whether its files were unreadable or unusable when they were read last.
    pub(super) fn outdated(&self) -> [bool; N] {
        let loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        std::array::from_fn(|group| {
            loaded
                .as_ref()
                .is_none_or(|Loaded { used, seen, .. }| seen[group].as_ref() != Ok(&used[group]))
        })
    }
}

impl<C, const N: usize> Loaded<C, N> {
    fn first(
        read: [io::Result<Contents>; N],
        build: impl Fn(&[Contents; N]) -> Result<C, String>,
    ) -> io::Result<Loaded<C, N>> {
        let mut used = [const { Contents::new() }; N];
        for (used, contents) in used.iter_mut().zip(read) {
            *used = contents?;
        }
        let config = Arc::new(build(&used).map_err(io::Error::other)?);
        Ok(Loaded {
            config,
            seen: used.clone().map(Ok),
            used,
            expiries: None,
            is_damage_logged: false,
        })
    }

    /// Takes the contents of a group if they are new. The error says why they are unusable.
    fn update(
        &mut self,
        group: usize,
        sources: &[CertificateSource],
        contents: Result<Contents, String>,
        build: impl Fn(&[Contents; N]) -> Result<C, String>,
    ) -> Result<(), String> {
        if self.seen[group] == contents {
            return Ok(());
        }
        self.seen[group].clone_from(&contents);
        let mut used = self.used.clone();
        used[group] = contents?;
        let damaged = damage(sources, &used[group]);
        if damaged.len() > damage(sources, &self.used[group]).len() {
            return Err(damaged.join("; "));
        }
        self.config = Arc::new(build(&used)?);
        (self.used, self.expiries, self.is_damage_logged) = (used, None, false);
        Ok(())
    }
}

fn damage(sources: &[CertificateSource], contents: &Contents) -> Vec<String> {
    sources.iter().zip(contents).flat_map(|(source, file)| source.damage(file.expose())).collect()
}

impl<C, const N: usize> fmt::Debug for Reloading<C, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the contents, which include keys.
        f.debug_struct("Reloading").field("groups", &self.groups).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::fs;

    #[test]
    fn each_group_keeps_its_last_usable_contents() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let source = |name| CertificateSource::File(dir.path().join(name));
        let write = |name, text| fs::write(dir.path().join(name), text).expect("it can be written");
        let files = Reloading::new([vec![source("cert"), source("key")], vec![source("list")]]);
        let builds = Cell::new(0);
        let get = || {
            let config = files.get(|[pair, list]| {
                builds.set(builds.get() + 1);
                let text = String::from_utf8_lossy(&[pair[0].expose(), list[0].expose()].concat())
                    .into_owned();
                (pair[0] == pair[1]).then_some(text).ok_or_else(|| String::from("mismatch"))
            });
            config.map(|text| String::clone(&text)).map_err(|error| error.kind())
        };
        assert_eq!(get(), Err(io::ErrorKind::NotFound));
        for (name, text) in [("cert", "a"), ("key", "a"), ("list", "1")] {
            write(name, text);
        }
        assert_eq!(get().as_deref(), Ok("a1"));
        for (name, text, expected) in [("cert", "b", "a1"), ("list", "2", "a2"), ("key", "b", "b2")]
        {
            write(name, text);
            builds.set(0);
            assert_eq!([get().as_deref(), get().as_deref()], [Ok(expected); 2]);
            assert_eq!(builds.get(), 1, "only a change is parsed");
        }
        fs::remove_file(dir.path().join("list")).expect("it can be removed");
        assert_eq!(get().as_deref(), Ok("b2"));
    }
}
