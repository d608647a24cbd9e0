//! The autopilot's page as text. What a server says is quoted where it is not printable.

use crate::fields::{FieldLines, plain};
use crate::output::OutputFormat;
use keel_host::text::readable_json;
use keel_tools::formats::{quoted, table};
use keel_wire::messages::autopilot::{MemberStatus, StatusPage};
use keel_wire::messages::urls::split_host_port;
use std::net::IpAddr;

/// The width of a screen.
const COLUMNS: usize = 80;
/// What stands between two columns.
const GAP: &str = "  ";

/// The headings of a [`member_row`].
pub(crate) const MEMBER_HEADS: [&str; 6] =
    ["MEMBER", "ID", "ROLE", "STATE", "REVISION", "DESIRED SIZE"];

/// How a cluster is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// All declared members are healthy voters, and there are no others.
    AtRest,
    /// It has a healthy quorum, and is changing or waiting.
    Unsettled,
    /// It has no healthy quorum.
    NoQuorum,
}

impl Condition {
    pub(crate) fn of(page: &StatusPage) -> Condition {
        match page.failure_tolerance {
            None => Condition::NoQuorum,
            Some(_) if page.is_at_rest() => Condition::AtRest,
            Some(_) => Condition::Unsettled,
        }
    }
}

/// The output of `status`.
pub(super) fn status(page: &StatusPage, format: OutputFormat) -> String {
    let members = match format {
        OutputFormat::Json => return json(page),
        OutputFormat::Fields => return fields(page),
        _ => listing(page, format, &MEMBER_HEADS, |member| member_row(page, member)),
    };
    let paragraphs = |lines: Vec<String>| lines.iter().map(|line| wrapped(line)).collect();
    let parts: [String; 3] =
        [paragraphs(summary(page)), members, paragraphs(member_activities(page))];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

/// How many failures the cluster can take, and what it is doing.
pub(crate) fn summary(page: &StatusPage) -> Vec<String> {
    let StatusPage { size, voters, healthy_voters, .. } = page;
    let cluster = format!("Cluster {}", plain(page.cluster.as_bytes()));
    let tolerance = match page.failure_tolerance {
        None if page.cluster.is_empty() && has_damaged(page) => {
            String::from("No intact member answers.")
        }
        None if page.cluster.is_empty() => String::from("No cluster answers."),
        None => format!("{cluster} has no healthy quorum."),
        Some(0) => format!("{cluster} tolerates no failure."),
        Some(1) => format!("{cluster} tolerates 1 failure."),
        Some(failures) => format!("{cluster} tolerates {failures} failures."),
    };
    let counts = format!("Healthy voters: {healthy_voters} of {voters}. Desired members: {size}.");
    let activity = match (page.activity.as_str(), Condition::of(page)) {
        ("", Condition::AtRest) => String::from("at rest"),
        ("", _) => String::from("waiting for members to become healthy voters"),
        (activity, _) => plain(activity.as_bytes()),
    };
    vec![tolerance, counts, format!("Autopilot: {activity}.")]
}

pub(super) fn has_damaged(page: &StatusPage) -> bool {
    page.members.iter().any(|member| member.state == "damaged")
}

/// The cells below [`MEMBER_HEADS`].
pub(crate) fn member_row(page: &StatusPage, member: &MemberStatus) -> Vec<String> {
    let text =
        |text: &str| if text.is_empty() { String::from("-") } else { plain(text.as_bytes()) };
    vec![
        label(page, member),
        text(&member.id),
        text(&member.role),
        text(&member.state),
        known(member.revision),
        known(member.declares),
    ]
}

/// What members are doing or waiting for, where the summary does not say it.
pub(crate) fn member_activities(page: &StatusPage) -> Vec<String> {
    let busy =
        page.members.iter().filter(|it| !it.activity.is_empty() && it.activity != page.activity);
    busy.map(|it| format!("{}: {}.", label(page, it), plain(it.activity.as_bytes()))).collect()
}

/// A number, of which zero means that it is not known.
pub(super) fn known<T: Default + PartialEq + ToString>(number: T) -> String {
    if number == T::default() { String::from("-") } else { number.to_string() }
}

/// The shortest of a member's name, the first label of its host, and its address that tells it from the others.
pub(super) fn label(page: &StatusPage, member: &MemberStatus) -> String {
    let forms: [fn(&MemberStatus) -> &str; 3] = [
        |member| &member.name,
        |member| match split_host_port(&member.url).0 {
            host if host.parse::<IpAddr>().is_ok() => "",
            host => host.split('.').next().unwrap_or_default(),
        },
        |member| member.url.split_once("://").unwrap_or_default().1,
    ];
    let own = forms.into_iter().find_map(|form| {
        let bearers = page.members.iter().filter(|other| form(other) == form(member));
        Some(form(member)).filter(|text| !text.is_empty() && bearers.count() == 1)
    });
    plain(own.unwrap_or(&member.url).as_bytes())
}

/// A row for each member: in columns that fit a screen, or in a table that also has the peer URLs.
pub(super) fn listing(
    page: &StatusPage,
    format: OutputFormat,
    heads: &[&str],
    row: impl Fn(&MemberStatus) -> Vec<String>,
) -> String {
    if page.members.is_empty() {
        return String::new();
    }
    if format == OutputFormat::Table {
        let with_url =
            |member: &MemberStatus| [row(member), vec![plain(member.url.as_bytes())]].concat();
        let rows: Vec<_> = page.members.iter().map(with_url).collect();
        return table(&[heads, &["PEER URL"]].concat(), &rows);
    }
    let heads = heads.iter().map(|head| (*head).to_owned()).collect();
    columns(&std::iter::once(heads).chain(page.members.iter().map(row)).collect::<Vec<_>>())
}

/// The first column gives way. It keeps the ends of its cells, where members have their numbers.
pub(super) fn columns(rows: &[Vec<String>]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let mut widths: Vec<usize> = (0..rows[0].len()).filter_map(width).collect();
    let others: usize = widths[1..].iter().map(|width| width + GAP.len()).sum();
    widths[0] = widths[0].min(COLUMNS.saturating_sub(others).max(rows[0][0].len()));
    let cell = |(text, &width): (&String, &usize)| match text.chars().count().saturating_sub(width)
    {
        0 => format!("{text:width$}"),
        excess => std::iter::once('…').chain(text.chars().skip(excess + 1)).collect(),
    };
    let line = |row: &Vec<String>| row.iter().zip(&widths).map(cell).collect::<Vec<_>>().join(GAP);
    rows.iter().map(|row| line(row).trim_end().to_owned() + "\n").collect()
}

/// A paragraph in lines that fit a screen; all but the first are indented. URLs stay whole.
pub(super) fn wrapped(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= COLUMNS => {
                line.extend([" ", word]);
            }
            Some(_) => lines.push(format!("{GAP}{word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n") + "\n"
}

fn json(page: &StatusPage) -> String {
    readable_json(&serde_json::to_string(page).expect("strings and numbers become JSON")) + "\n"
}

fn fields(page: &StatusPage) -> String {
    let text = |text: &str| quoted(text.as_bytes());
    let mut lines = FieldLines::new(true);
    lines.line("URL", text(&page.url));
    lines.line("Cluster", text(&page.cluster));
    lines.line("Size", page.size);
    lines.line("Voters", page.voters);
    lines.line("HealthyVoters", page.healthy_voters);
    lines.line("FailureTolerance", page.failure_tolerance.map_or("-1".into(), |it| it.to_string()));
    lines.line("Activity", text(&page.activity));
    lines.line("BestSurvivor", text(page.best_survivor.as_deref().unwrap_or_default()));
    for member in &page.members {
        lines.text.push('\n');
        lines.line("PeerURL", text(&member.url));
        lines.line("ID", text(&member.id));
        lines.line("Name", text(&member.name));
        lines.line("Role", text(&member.role));
        lines.line("State", text(&member.state));
        lines.line("Declares", member.declares);
        lines.line("LastTerm", member.last_term);
        lines.line("LastIndex", member.last_index);
        lines.line("Applied", member.applied);
        lines.line("Revision", member.revision);
        lines.line("MemberActivity", text(&member.activity));
    }
    lines.text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(number: usize) -> String {
        format!("https://keel-{number}.keel-headless.default.svc.cluster.local:2380")
    }

    /// Three members, of which the last has lost its volume.
    fn page() -> StatusPage {
        let member = |number: usize, role: &str| MemberStatus {
            url: url(number),
            id: format!("8e9e05c52164694{number}"),
            name: format!("keel-{number}"),
            role: role.into(),
            state: "healthy".into(),
            declares: 3,
            revision: 1_000_000_042,
            ..MemberStatus::default()
        };
        let (name, state, activity) = (String::new(), "fetching".into(), "being repaired".into());
        let lost = MemberStatus { name, state, activity, revision: 0, ..member(2, "voter") };
        StatusPage {
            url: url(0),
            cluster: "cdf818194e3a8c32".into(),
            size: 3,
            voters: 3,
            healthy_voters: 2,
            failure_tolerance: Some(0),
            activity: format!("waiting for {} to catch up", url(2)),
            best_survivor: None,
            members: vec![member(0, "leader"), member(1, "voter"), lost],
        }
    }

    #[test]
    fn one_screen_tells_the_tolerance_the_activity_and_the_members() {
        let expected = "Cluster cdf818194e3a8c32 tolerates no failure.
Healthy voters: 2 of 3. Desired members: 3.
Autopilot: waiting for
  https://keel-2.keel-headless.default.svc.cluster.local:2380 to catch up.

MEMBER  ID                ROLE    STATE     REVISION    DESIRED SIZE
keel-0  8e9e05c521646940  leader  healthy   1000000042  3
keel-1  8e9e05c521646941  voter   healthy   1000000042  3
keel-2  8e9e05c521646942  voter   fetching  -           3

keel-2: being repaired.
";
        assert_eq!(status(&page(), OutputFormat::Simple), expected);
    }

    #[test]
    fn any_name_fits_the_screen_and_stays_text() {
        let mut page = page();
        page.members[0].name = "long-".repeat(20) + "0";
        page.members[1].name = String::from("\x1b[2J");
        page.activity = String::from("a\nb");
        let screen = status(&page, OutputFormat::Simple);
        assert!(screen.lines().all(|line| line.chars().count() <= COLUMNS), "{screen}");
        assert!(screen.contains("long-0  8e9e") && screen.contains(r#""a\nb""#), "{screen}");
        for format in
            [OutputFormat::Simple, OutputFormat::Table, OutputFormat::Fields, OutputFormat::Json]
        {
            assert!(!status(&page, format).contains('\x1b'), "{format:?}");
        }
    }

    #[test]
    fn members_with_equal_names_are_told_apart_by_their_urls() {
        for (urls, expected) in [
            (["http://a.example:1", "http://b.example:1"], "a"),
            (["http://localhost:1", "http://localhost:2"], "localhost:1"),
            (["http://10.0.0.1:1", "http://11.0.0.1:1"], "10.0.0.1:1"),
            (["unix:/a", "unix:/b"], "unix:/a"),
        ] {
            let member = |url: &str| MemberStatus {
                url: url.into(),
                name: "default".into(),
                ..MemberStatus::default()
            };
            let page = StatusPage { members: urls.map(member).into(), ..StatusPage::default() };
            assert_eq!(label(&page, &page.members[0]), expected);
        }
    }

    #[test]
    fn a_cluster_rests_only_if_all_declared_members_are_healthy_voters() {
        let resting = StatusPage { healthy_voters: 3, activity: String::new(), ..page() };
        for (page, expected) in [
            (resting.clone(), Condition::AtRest),
            (StatusPage { healthy_voters: 2, ..resting.clone() }, Condition::Unsettled),
            (StatusPage { size: 5, ..resting.clone() }, Condition::Unsettled),
            (StatusPage { activity: "removing".into(), ..resting }, Condition::Unsettled),
            (StatusPage::default(), Condition::NoQuorum),
        ] {
            assert_eq!(Condition::of(&page), expected, "{page:?}");
        }
    }
}
