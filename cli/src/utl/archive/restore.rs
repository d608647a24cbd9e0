//! `archive restore`: a data directory with the state of a moment.

use super::super::common::Common;
use super::super::new_member::{NewMember, NewMemberArgs};
use super::catalog::ArchiveArgs;
use super::moment::{Moment, MomentArgs, shown};
use super::recover::Recovery;
use clap::Args;
use keel_core::archive::Timeline;
use keel_tools::archive::timelines::parse_timeline;
use keel_tools::exit::ExitError;
use keel_tools::stdout::say;
use keel_wire::files::Spill;
use keel_wire::files::restore::raised;
use serde_json::json;

/// Arguments of `archive restore`.
#[derive(Debug, Args)]
pub(in super::super) struct ArchiveRestore {
    #[command(flatten)]
    archive: ArchiveArgs,
    #[command(flatten)]
    moment: MomentArgs,
    /// Timeline of the archive; by default the newest one that reaches the point in time
    #[arg(long, value_parser = parse_timeline)]
    line: Option<Timeline>,
    #[command(flatten)]
    member: NewMemberArgs,
}

pub(super) async fn run(common: &Common, args: ArchiveRestore) -> Result<(), ExitError> {
    let json = common.wants_json()?;
    let member = NewMember::check(args.member).await?;
    let catalog = common.catalog(&args.archive, args.line).await?;
    let mut restored = None;
    let create = member.create(common, async |dir| {
        // A raised state is another one, which is written after this one has been read.
        let spill: Box<dyn Spill + '_> = match member.raise {
            0 => Box::new(dir.state_spill(member.files())),
            _ => dir.spill()?,
        };
        let logger = &common.logger;
        let mut recovery = Recovery { catalog: &catalog, logger, line: args.line, spill };
        let recovered = recovery.recover(args.moment.moment()).await?;
        drop(recovery);
        let state = recovered.replay.state();
        restored = Some((recovered.line, recovered.time, state.index, state.kv.revision()));
        match member.raise {
            0 => Ok((*state).clone()),
            raise => Ok(raised(&state, raise, &mut dir.state_spill(member.files())).await?),
        }
    });
    create.await?;
    let Some((line, time, index, revision)) = restored else { return Ok(()) };
    if member.cluster.members.len() > 1 {
        // "10m ago" and the newest moment move on.
        let moment = match args.moment.moment() {
            Moment::Revision(revision) => format!("--revision={revision}"),
            Moment::Time(asked) => format!("--at={}", shown(asked)),
            Moment::Newest | Moment::Entry(_) => format!("--at={}", shown(time)),
        };
        let fields = [("flags", format!("--line={line} {moment}").into())];
        common.logger.info("restore the other members to the same point in time", &fields);
    }
    let dir = member.data_dir.display().to_string();
    if json {
        return say(json!({
            "dataDir": dir,
            "cluster": format!("{:x}", catalog.cluster),
            "line": line.to_string(),
            "time": shown(time),
            "index": index.0,
            "revision": revision,
        }));
    }
    say(format_args!("restored revision {revision}, of {}, to {dir}", shown(time)))
}
