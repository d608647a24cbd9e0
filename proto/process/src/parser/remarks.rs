//! What the log says at the start about the settings: where they came from, which have no effect,
//! and which do harm.

use super::compaction::CompactionMode;
use super::flags::Options;
use super::settings::Settings;
use keel_host::logger::go_duration;
use keel_server::config::StartupLine;
use std::time::Duration;

/// The shortest interval of progress notifications.
pub(super) const WATCH_PROGRESS_MIN: Duration = Duration::from_millis(100);

/// All lines.
pub(super) fn remarks(options: &Options) -> Vec<StartupLine> {
    let written = &options.written;
    let idle = written.moot().chain(options.feature_gates.moot.iter().copied());
    let idle = idle.chain(super::authentication::moot(options));
    written
        .origins()
        .chain(idle.map(without_effect))
        .chain(super::autopilot::remarks(options))
        .chain(super::archive::remark(options))
        .chain(deprecated(written))
        .chain(discovered(options))
        .chain(harmful(options))
        .collect()
}

/// The line for a flag that has no effect here.
pub(super) fn without_effect((flag, why): (&'static str, &'static str)) -> StartupLine {
    let fields = vec![("flag", flag.into()), ("why", why.into())];
    StartupLine { warns: true, text: "a flag has no effect here", fields }
}

/// The lines for flags that etcd's next releases do not have.
fn deprecated(settings: &Settings) -> impl Iterator<Item = StartupLine> {
    let lines = [
        (
            flag!("max-snapshots"),
            "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
        ),
        (
            flag!("v2-deprecation"),
            "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is \
             enforced, ignoring user input.",
        ),
    ];
    let set = lines.into_iter().filter(|(flag, _)| settings.is_set(flag));
    set.map(|(_, text)| StartupLine { warns: true, text, fields: Vec::new() })
}

/// The lines for members that were discovered through DNS.
fn discovered(options: &Options) -> impl Iterator<Item = StartupLine> {
    let list = options.initial_cluster.iter().filter(|_| options.discovery_srv.is_some());
    let members = list.flat_map(|list| list.split(','));
    members.map(|member| StartupLine {
        warns: false,
        text: "got bootstrap from DNS for etcd-server",
        fields: vec![("node", member.into())],
    })
}

/// Warnings about values that are taken, as in etcd, and that hardly anybody wants.
fn harmful(options: &Options) -> Vec<StartupLine> {
    let mut lines = Vec::new();
    if options.max_request_bytes == 0 {
        let fields = vec![("flag", flag!("max-request-bytes").into())];
        let text = "--max-request-bytes is 0; all writes will be refused";
        lines.push(StartupLine { warns: true, text, fields });
    }
    if let Some((limit, needed)) =
        keel_machine::memory_limit::limit_exceeded_by(options.max_request_bytes)
    {
        let fields = vec![("memory-limit-bytes", limit.into()), ("needed-bytes", needed.into())];
        let text = "--max-request-bytes lifts the memory budget above the limit of this process: lower it, or raise the limit";
        lines.push(StartupLine { warns: true, text, fields });
    }
    if !matches!(options.metrics.as_str(), "basic" | "extensive") {
        let fields = vec![("metrics", options.metrics.as_str().into())];
        let text = "--metrics is neither basic nor extensive; using basic";
        lines.push(StartupLine { warns: true, text, fields });
    }
    let retention = options.auto_compaction_retention.as_str();
    if options.auto_compaction_mode == CompactionMode::Revision && retention.parse::<i64>().is_err()
    {
        let fields = vec![("auto-compaction-retention", retention.into())];
        let text = "the retention is a duration, not a number of revisions; hardly anything will \
                    be compacted";
        lines.push(StartupLine { warns: true, text, fields });
    }
    let progress = options.watch_progress_notify_interval;
    if !progress.is_zero() && progress < WATCH_PROGRESS_MIN {
        let least = go_duration(WATCH_PROGRESS_MIN).into();
        let fields = vec![("min-watch-progress-notify-interval", least)];
        let text = "adjusting watch progress notify interval to minimum period";
        lines.push(StartupLine { warns: true, text, fields });
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_do_harm_get_a_warning() {
        let remarks_for = |arg: &str| {
            let lines = harmful(&Options::of(&Settings::of_line(&[arg])).expect(arg));
            lines
                .iter()
                .map(|line| line.text.split(' ').next().unwrap_or_default())
                .collect::<String>()
        };
        let table = [
            ("--max-request-bytes=0", "--max-request-bytes"),
            ("--max-request-bytes=1", ""),
            ("--watch-progress-notify-interval=99ms", "adjusting"),
            ("--watch-progress-notify-interval=0", ""),
            ("--watch-progress-notify-interval=5s", ""),
            ("--metrics=full", "--metrics"),
        ];
        for (arg, expected) in table {
            assert_eq!(remarks_for(arg), expected, "{arg}");
        }
    }
}
