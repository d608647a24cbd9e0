//! `backup` of etcd 3.5: the data of a stopped member, as the directory of a new cluster of one.

use super::args::WalDirArg;
use super::common::Common;
use super::database::write;
use super::new_member::{NewMember, NewMemberArgs};
use super::restore;
use super::source::{Source, contents};
use clap::Args;
use keel_storage::offline::map;
use keel_tools::exit::ExitError;
use keel_wire::files::bbolt::Survey;
use std::ffi::OsString;
use std::path::PathBuf;

/// Arguments of `backup`.
#[derive(Debug, Args)]
pub(super) struct BackupArgs {
    /// Data directory of the stopped member; required
    #[arg(long)]
    data_dir: PathBuf,
    #[command(flatten)]
    wal_dir: WalDirArg,
    /// Data directory to create; required
    #[arg(long)]
    backup_dir: PathBuf,
    /// WAL directory to create, if outside that
    #[arg(long, default_value = "")]
    backup_wal_dir: OsString,
    /// Copy the data of the v3 API; must be true
    #[arg(long, default_value = "true")]
    with_v3: bool,
}

pub(super) async fn run(common: &Common, args: BackupArgs) -> Result<(), ExitError> {
    if !args.with_v3 {
        return Err(ExitError::arguments("keel has only v3 data: leave --with-v3=false out"));
    }
    let source = Source::open_with(common, &args.data_dir, args.wal_dir.path())?;
    let member =
        NewMember::check(NewMemberArgs::of_copy(args.backup_dir.into(), args.backup_wal_dir))
            .await?;
    let state = source.state(common).await?;
    let mut survey = Survey::new(contents(&state)?.into_buckets());
    while !survey.step(usize::MAX) {}
    let copy = member.create(common, async |dir| {
        let scratch = tempfile::tempdir_in(member.disk())?;
        let database = scratch.path().join("db");
        write(survey.finish(), &database)?;
        let bytes = map(&database, common.patience)?;
        restore::state(&member, dir, &bytes).await
    });
    copy.await
}
