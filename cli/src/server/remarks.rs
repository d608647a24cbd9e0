//! What the log says at the start about the settings: where they came from, which have no effect,
//! and which do harm.

use super::settings::Settings;
use keel_host::logger::go_duration;
use keel_server::config::StartupLine;
use keel_tools::exit::ExitError;
use std::time::Duration;

/// The shortest interval of progress notifications.
pub(super) const WATCH_PROGRESS_MIN: Duration = Duration::from_millis(100);

/// All lines. `gates` are feature gates that were changed without effect, each with the reason.
pub(super) fn remarks(
    settings: &Settings,
    gates: Vec<(&'static str, &'static str)>,
) -> Result<Vec<StartupLine>, ExitError> {
    let idle = settings.moot().chain(gates).map(without_effect);
    Ok(settings
        .origins()
        .chain(idle)
        .chain(super::autopilot::remarks(settings))
        .chain(super::archive::remark(settings))
        .chain(deprecated(settings))
        .chain(discovered(settings))
        .chain(harmful(settings)?)
        .collect())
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
fn discovered(settings: &Settings) -> impl Iterator<Item = StartupLine> {
    let members = match settings.text(flag!("discovery-srv")) {
        "" => "",
        _ => settings.text(flag!("initial-cluster")),
    };
    let members = members.split(',').filter(|member| !member.is_empty());
    members.map(|member| StartupLine {
        warns: false,
        text: "got bootstrap from DNS for etcd-server",
        fields: vec![("node", member.into())],
    })
}

/// Warnings about values that are taken, as in etcd, and that hardly anybody wants.
fn harmful(settings: &Settings) -> Result<Vec<StartupLine>, ExitError> {
    let mut lines = Vec::new();
    if settings.parsed::<u64>(flag!("max-request-bytes"))? == 0 {
        let fields = vec![("flag", flag!("max-request-bytes").into())];
        let text = "--max-request-bytes is 0; all writes will be refused";
        lines.push(StartupLine { warns: true, text, fields });
    }
    if let Some((limit, needed)) =
        keel_process::limit_exceeded_by(settings.parsed(flag!("max-request-bytes"))?)
    {
        let fields = vec![("memory-limit-bytes", limit.into()), ("needed-bytes", needed.into())];
        let text = "--max-request-bytes lifts the memory budget above the limit of this process: lower it, or raise the limit";
        lines.push(StartupLine { warns: true, text, fields });
    }
    if !matches!(settings.text(flag!("metrics")), "basic" | "extensive") {
        let fields = vec![("metrics", settings.text(flag!("metrics")).into())];
        let text = "--metrics is neither basic nor extensive; using basic";
        lines.push(StartupLine { warns: true, text, fields });
    }
    let retention = settings.text(flag!("auto-compaction-retention"));
    if settings.text(flag!("auto-compaction-mode")) == "revision"
        && retention.parse::<i64>().is_err()
    {
        let fields = vec![("auto-compaction-retention", retention.into())];
        let text = "the retention is a duration, not a number of revisions; hardly anything will \
                    be compacted";
        lines.push(StartupLine { warns: true, text, fields });
    }
    let progress = settings.duration(flag!("watch-progress-notify-interval"))?;
    if !progress.is_zero() && progress < WATCH_PROGRESS_MIN {
        let least = go_duration(WATCH_PROGRESS_MIN).into();
        let fields = vec![("min-watch-progress-notify-interval", least)];
        let text = "adjusting watch progress notify interval to minimum period";
        lines.push(StartupLine { warns: true, text, fields });
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::settings::Invocation;

    #[test]
    fn values_that_do_harm_get_a_warning() {
        let remarks_for = |arg: &str| {
            let Ok(Invocation::Serve(settings)) = Settings::read([arg.to_owned()], []) else {
                panic!("{arg} is a flag")
            };
            let lines = harmful(&settings).expect("they can be read");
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
