//! The member that a restore creates: its flags, and its data directory.

use super::common::{Common, alarm_name, may_exist};
use clap::Args;
use keel_core::members::Cluster;
use keel_core::node::begin_anew;
use keel_core::storage::planner::FileOptions;
use keel_core::{Checkpoint, Keys, NodeId, Term, Write};
use keel_host::advertised_as_listed;
use keel_machine::connect::ClientHost;
use keel_storage::LOCK_FILE;
use keel_storage::offline::NewDataDir;
use keel_tools::exit::ExitError;
use keel_tools::{go_errors, progress};
use keel_wire::files::bbolt::check_names;
use keel_wire::files::restored_dir::RestoredFiles;
use keel_wire::messages::initial_cluster::{InitialCluster, member_id};
use keel_wire::messages::urls;
use std::ffi::OsString;
use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

#[cfg(unix)]
use super::owner::{DirOwner, hand_over};

/// The flags of a new member.
#[derive(Debug, Args)]
pub(super) struct NewMemberArgs {
    /// Data directory to create; by default the member's name with the suffix .etcd
    #[arg(long, default_value = "")]
    data_dir: OsString,
    /// WAL directory to create, if outside the data directory
    #[arg(long, default_value = "")]
    wal_dir: OsString,
    /// Members of the new cluster, as name=URL pairs separated by commas
    #[arg(long, default_value = "default=http://localhost:2380")]
    initial_cluster: String,
    /// Token of the new cluster
    #[arg(long, default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Peer URLs of this member, separated by commas
    #[arg(long, default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: String,
    /// Name of this member
    #[arg(long, default_value = "default")]
    name: String,
    /// How much to increase the latest revision
    #[arg(long, default_value_t = 0)]
    bump_revision: u64,
    /// Mark everything before the increased revision as compacted; required with --bump-revision
    #[arg(long)]
    mark_compacted: bool,
}

impl NewMemberArgs {
    /// The only member of a cluster, with ids that no other copy has.
    pub(super) fn of_copy(data_dir: OsString, wal_dir: OsString) -> NewMemberArgs {
        let (name, url) = ("default", "http://localhost:2380");
        NewMemberArgs {
            data_dir,
            wal_dir,
            initial_cluster: format!("{name}={url}"),
            initial_cluster_token: jiff::Timestamp::now().to_string(),
            initial_advertise_peer_urls: url.to_owned(),
            name: name.to_owned(),
            bump_revision: 0,
            mark_compacted: false,
        }
    }
}

/// A member to be created.
pub(super) struct NewMember {
    pub(super) data_dir: PathBuf,
    pub(super) wal_dir: Option<PathBuf>,
    /// The cluster that it begins, together with the others.
    pub(super) cluster: Cluster,
    me: NodeId,
    /// How much to increase the latest revision.
    pub(super) raise: u64,
}

impl NewMember {
    /// Checks the flags, in etcd's order.
    pub(super) async fn check(args: NewMemberArgs) -> Result<NewMember, ExitError> {
        let raise = args.bump_revision;
        if (raise > 0) != args.mark_compacted {
            return Err(ExitError::arguments("--mark-compacted required if --revision-bump > 0"));
        }
        let name = &args.name;
        let advertised = args.initial_advertise_peer_urls.split(',').map(urls::normalize_url);
        let mut advertised = advertised.collect::<Result<Vec<_>, _>>()?;
        advertised.sort();
        let initial = InitialCluster::parse(&args.initial_cluster)?;
        let listed = initial.urls_of(name)?;
        advertised_as_listed(&ClientHost::new(None), name, &advertised, listed).await?;
        let token = &args.initial_cluster_token;
        let cluster = initial.cluster(token)?;
        let data_dir = match args.data_dir.is_empty() {
            true => PathBuf::from(format!("{name}.etcd")),
            false => PathBuf::from(&args.data_dir),
        };
        // A restore that fails removes both directories, so they must be known to hold nothing.
        if may_exist(&data_dir) && !is_empty(&data_dir) {
            let shown = data_dir.display().to_string();
            let line = format!("data-dir {shown:?} not empty or could not be read");
            return Err(ExitError::new(line));
        }
        let wal_dir = Some(&args.wal_dir).filter(|dir| !dir.is_empty()).map(PathBuf::from);
        if let Some(dir) = wal_dir.as_ref().filter(|dir| may_exist(dir)) {
            dir.try_exists()
                .map_err(|error| go_errors::path("stat", &dir.display().to_string(), &error))?;
            let shown = dir.display().to_string();
            return Err(ExitError::new(format!("wal-dir {shown:?} exists")));
        }
        Ok(NewMember { data_dir, wal_dir, me: member_id(listed, token), cluster, raise })
    }

    /// The directory of the new files, or the nearest one above it that exists.
    pub(super) fn disk(&self) -> &Path {
        self.data_dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."))
    }

    /// Creates the data directory with the state that `restore` returns; it may keep bytes in files of the
    /// new directory. What a failure leaves is removed.
    pub(super) async fn create(
        &self,
        common: &Common,
        restore: impl AsyncFnOnce(&mut NewDataDir) -> Result<Checkpoint, ExitError>,
    ) -> Result<(), ExitError> {
        let there = self.data_dir.exists();
        #[cfg(unix)]
        let heirs =
            [Some(&self.data_dir), self.wal_dir.as_ref()].map(|dir| Some(DirOwner::of(dir?)));
        if let Err(failed) = self.write(common, restore).await {
            // An incomplete directory is useless. What existed before was empty.
            let _ = fs::remove_dir_all(self.data_dir.join("member"));
            if !there {
                let _ = fs::remove_dir(&self.data_dir);
            }
            if let Some(logs) = &self.wal_dir {
                let _ = fs::remove_dir_all(logs);
            }
            return Err(failed);
        }
        #[cfg(unix)]
        for heir in heirs.into_iter().flatten() {
            hand_over(common, heir);
        }
        Ok(())
    }

    async fn write(
        &self,
        common: &Common,
        restore: impl AsyncFnOnce(&mut NewDataDir) -> Result<Checkpoint, ExitError>,
    ) -> Result<(), ExitError> {
        let mut made = NewDataDir::begin(&self.data_dir, self.wal_dir.as_deref())?;
        let state = restore(&mut made).await?;
        if self.raise > 0 {
            let (by, to) = (self.raise, state.kv.revision());
            let fields = [("bump-amount", by.into()), ("latest-revision", to.into())];
            common.logger.info("bumping latest revision", &fields);
            common.logger.info("marking revision compacted", &[("revision", to.into())]);
        }
        self.name_alarms(common, &state);
        self.warn_of_kubernetes(common, &state);
        let (mut write, checkpoint) = begin_anew(&state, self.cluster.clone());
        // The cluster may get its old id, under which clients such as Patroni refuse a lower term than they have
        // seen. The Unix time exceeds all of those, also at a second restore of one backup. The log still begins
        // in term 1, so members that were restored at other times or by etcd's tool agree on it.
        if let Some(hard) = write.hard.as_mut().filter(|_| self.raise > 0) {
            hard.term = state.term.max(Term(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()));
        }
        drop(state);
        self.name_members(common);
        self.finish(common, made, write, checkpoint)
    }

    /// Writes etcd's files, on which both servers start. Where those would keep keel from starting, it writes keel's.
    fn finish(
        &self,
        common: &Common,
        mut made: NewDataDir,
        write: Write,
        state: Arc<Checkpoint>,
    ) -> Result<(), ExitError> {
        let hard = write.hard.unwrap_or_default();
        let obstacle =
            match check_names(&state.auth).map(|()| RestoredFiles::of(&state, self.me, hard)) {
                Err(why) => why,
                Ok(files) => match made.shortfall(&files, state.kv.usage())? {
                    Some(shortfall) => {
                        format!("a directory for both servers does not fit: {shortfall}")
                    }
                    None => {
                        drop(state);
                        let bar = progress::bytes(files.database.total_len());
                        let written =
                            made.finish_for_both_servers(files, |bytes| bar.inc(bytes as u64));
                        bar.finish_and_clear();
                        return Ok(written?);
                    }
                },
            };
        made.finish(self.files(), write, Some(state))?;
        common.logger.warn(
            "the new directory is in keel's format, and etcd cannot start on it: `etcdutl migrate \
             --output-dir` converts it",
            &[("reason", obstacle.into())],
        );
        Ok(())
    }

    fn name_members(&self, common: &Common) {
        for (member, of) in &self.cluster.members {
            common.logger.info(
                "added member",
                &[
                    ("cluster-id", format!("{:x}", self.cluster.id).into()),
                    ("local-member-id", "0".into()),
                    ("added-peer-id", member.to_string().into()),
                    ("added-peer-peer-urls", of.peer_urls.clone().into()),
                    ("added-peer-is-learner", false.into()),
                ],
            );
        }
    }

    /// Warns of each alarm in the state: the new cluster begins with it.
    fn name_alarms(&self, common: &Common, state: &Checkpoint) {
        for (member, alarm) in state.alarms.iter() {
            let message = match self.cluster.members.contains_key(member) {
                true => "the restored state has an alarm; clear it with `etcdctl alarm disarm`",
                false => {
                    "the restored state has an alarm of a former member; the leader will disarm it"
                }
            };
            let fields =
                [("alarm", alarm_name(*alarm).into()), ("member-id", member.to_string().into())];
            common.logger.warn(message, &fields);
        }
    }

    /// Kubernetes' caches never notice that revisions went back, and go on listing what is gone.
    fn warn_of_kubernetes(&self, common: &Common, state: &Checkpoint) {
        let registry = Keys::Span { from: "/registry/".into(), to: "/registry0".into() };
        if self.raise == 0 && state.kv.count(&registry, 0).is_ok_and(|keys| keys > 0) {
            common.logger.warn(
                "this is the store of a Kubernetes cluster, whose API servers and controllers would \
                 keep what they have cached; if any of them runs, restore again with these flags",
                &[("flags", "--bump-revision=1000000000 --mark-compacted".into())],
            );
        }
    }

    /// The options of its files.
    pub(super) fn files(&self) -> FileOptions {
        FileOptions { cluster: self.cluster.id, node: self.me, ..FileOptions::default() }
    }
}

/// Whether a directory is empty, apart from the lock file that a server may have left.
fn is_empty(dir: &Path) -> bool {
    let is_lock = |entry: io::Result<DirEntry>| entry.is_ok_and(|it| it.file_name() == LOCK_FILE);
    fs::read_dir(dir).is_ok_and(|mut entries| entries.all(is_lock))
}
