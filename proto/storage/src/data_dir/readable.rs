//! The first check of a start. The later ones decide by which files are there, and what cannot be read must not
//! pass for missing: the member would begin a new store beside the real one.

use super::deployment_stamp::{DEPLOYMENT_STAMP, parse_stamp};
use super::volume::{cannot, entries, exists};
use super::{Layout, MEMBER_DIR, REPAIR_MARKER};
use crate::EtcdDir;
use keel_host::Failure;
use std::fs;

impl Layout<'_> {
    /// Checks that the directories of both servers, and the files that mark a state, are missing or can be looked at.
    pub(crate) fn check_readable(self) -> Result<(), Failure> {
        let etcds = EtcdDir::of(self.dir, self.logs);
        let [member, snap, wal] = etcds.homes().map(ToOwned::to_owned);
        let homes = [member, snap, wal, self.state_home(), self.log_home()];
        let marks = [etcds.database_path(), self.rollback_marker(), self.dir.join(REPAIR_MARKER)];
        for path in homes.into_iter().chain(marks) {
            // Of a directory that keel has marked, the other checks notice what is missing.
            if !exists(&path)? && path.is_symlink() && !self.is_marked() {
                return Err(Failure::new(format!(
                    "{} is a link that leads nowhere: mount its volume, or remove the link",
                    path.display()
                )));
            }
            if path.is_dir() {
                entries(&path)?;
            }
        }
        let stamp = self.dir.join(MEMBER_DIR).join(DEPLOYMENT_STAMP);
        if exists(&stamp)?
            && parse_stamp(&fs::read(&stamp).map_err(cannot("read", &stamp))?).is_none()
        {
            return Err(Failure::new(format!(
                "{} is damaged: if these files are this deployment's own, and no copy of another's, remove it",
                stamp.display()
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::{LockWait, claim_etcd_files};
    use keel_host::Logger;
    use std::fs;
    use std::os::unix::fs::symlink;

    /// A link to itself fails as a directory without permission does, also for root.
    #[test]
    fn what_cannot_be_read_is_not_taken_for_a_new_directory() {
        for (name, target, why) in [
            ("member", "/not/mounted", "member is a link that leads nowhere"),
            ("member/snap", "/not/mounted", "snap is a link that leads nowhere"),
            ("member/wal", "/not/mounted", "wal is a link that leads nowhere"),
            ("member/snap/db", "/not/mounted", "db is a link that leads nowhere"),
            ("member/snap", "snap", "cannot look for"),
            ("member/wal", "wal", "cannot look for"),
            ("member/snap/db", "db", "cannot look for"),
            ("member/keel.way-back", "keel.way-back", "cannot look for"),
            ("repair-unfinished", "repair-unfinished", "cannot look for"),
            ("member/keel.deployment", ".", "cannot read"),
            ("member/keel.deployment", "/dev/null", "is damaged"),
        ] {
            let dir = tempfile::tempdir().expect("there is room");
            let link = dir.path().join(name);
            fs::create_dir_all(link.parent().expect("it is inside")).expect("there is room");
            symlink(target, link).expect("there is room");
            let claimed = claim_etcd_files(dir.path(), None, LockWait::Short, &Logger::silent());
            let error = claimed.expect_err(name).to_string();
            assert!(error.contains(why) && error.contains(name), "{name}: {error}");
        }
    }
}
