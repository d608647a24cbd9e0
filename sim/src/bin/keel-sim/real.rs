//! The commands that run scenario files on real processes.

use crate::pages;
use keel_sim::Scenario;
use keel_sim::internal::picture::ScenarioPage;
use keel_sim::internal::real::{
    ExtraFlags, GoClient, RealReport, RealRun, ServerSpec, keep_private,
};
use keel_sim::scenario::{Expect, Platform};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use tokio::signal::unix::{SignalKind, signal};

/// The most of a violation that is printed: it may quote large values.
const FAILURE_CHARS_MAX: usize = 600;

#[derive(clap::Args)]
pub(crate) struct RealOptions {
    /// Scenario files to run.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// What the members run: keel or glommio (the `etcd` next to this program), a server's path, or
    /// glommio:PATH. With commas, one for each member in turn. Repeat it to compare servers.
    #[arg(long = "server", value_name = "SPEC", default_value = "keel")]
    servers: Vec<String>,
    /// How the scenario's clients and sessions make their calls.
    #[arg(long, value_enum, default_value_t = ClientLibrary::Builtin)]
    client: ClientLibrary,
    #[command(flatten)]
    flags: ExtraFlags,
    /// Keep the members' logs and the events below this directory.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Print actions, elections and exits as they happen.
    #[arg(long, short)]
    verbose: bool,
    /// Draw all servers on one web page in this file; by default it is named like the scenario.
    #[arg(long, value_name = "PAGE", num_args = 0..=1)]
    html: Option<Option<PathBuf>>,
    /// Show on that page the values that clients wrote and read.
    #[arg(long, requires = "html")]
    show_values: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum ClientLibrary {
    /// Each call goes to a random member.
    Builtin,
    /// Through etcd's Go client 3.7 with all endpoints; needs Go. Also: go.
    #[value(name = "go:3.7", alias = "go")]
    Go37,
    /// The same with client 3.6.
    #[value(name = "go:3.6")]
    Go36,
    /// The same with client 3.5.
    #[value(name = "go:3.5")]
    Go35,
}

impl ClientLibrary {
    async fn build(self) -> Result<Option<GoClient>, String> {
        let release = match self {
            ClientLibrary::Builtin => return Ok(None),
            ClientLibrary::Go37 => "v3.7.5",
            ClientLibrary::Go36 => "v3.6.18",
            ClientLibrary::Go35 => "v3.5.37",
        };
        let client = GoClient::build(release).await.map(Some);
        client.map_err(|it| format!("--client go needs Go 1.27 and access to its modules: {it}"))
    }
}

#[derive(clap::Args)]
pub(crate) struct ExecOptions {
    /// Scenario file with the cluster and its faults.
    file: PathBuf,
    /// What the members run, as for `real`.
    #[arg(long, value_name = "SPEC", default_value = "keel")]
    server: String,
    #[command(flatten)]
    flags: ExtraFlags,
    /// Keep the members' logs and the events in this directory.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// The program and its arguments. It gets ETCD_ENDPOINTS and ETCDCTL_ENDPOINTS. If the scenario has a
    /// snapshot, it shares a network with the members, and reaches nothing else.
    #[arg(last = true, required = true)]
    program: Vec<OsString>,
}

/// One file on all servers.
struct Comparison<'a> {
    path: &'a Path,
    expect: Expect,
    /// The runs, with their headings.
    columns: Vec<(String, RealRun)>,
    /// The page and its file, if one is wanted.
    page: Option<(ScenarioPage, PathBuf)>,
}

pub(crate) fn compare(options: &RealOptions) -> Result<ExitCode, String> {
    if options.files.len() > 1 && matches!(options.html, Some(Some(_))) {
        return Err(String::from("each scenario gets a page of its own: give --html no name"));
    }
    let servers = options.servers.iter().map(|it| server(it)).collect::<Result<Vec<_>, _>>()?;
    let stem = |path: &PathBuf| path.file_stem().unwrap_or_default().display().to_string();
    let files = options.files.iter().zip(distinct(options.files.iter().map(stem).collect()));
    let comparisons = files.map(|(path, name)| Comparison::prepare(path, &name, &servers, options));
    let comparisons = comparisons.collect::<Result<Vec<_>, _>>()?;
    until_signal(async {
        let client = options.client.build().await?;
        // Only now, since Go may have had to download its modules.
        for (_, run) in comparisons.iter().flat_map(|comparison| &comparison.columns) {
            keep_private(run.scenario()).map_err(|error| error.to_string())?;
        }
        let mut all_pass = true;
        for comparison in comparisons {
            all_pass &= comparison.run(client.as_ref()).await?;
        }
        Ok(crate::exit_code(all_pass))
    })
}

pub(crate) fn exec(options: ExecOptions) -> Result<ExitCode, String> {
    let scenario = read(&options.file)?;
    let mut run = prepare(&options.file, &scenario, &server(&options.server)?, &options.flags)?;
    (run.logs, run.is_verbose) = (options.logs, true);
    if !scenario.objectives.is_empty() || scenario.expect != Expect::Ok {
        eprintln!("keel-sim: the program's exit code replaces the scenario's `expect` lines");
    }
    let mut program = Command::new(&options.program[0]);
    program.args(&options.program[1..]);
    until_signal(async {
        let status = run.exec(program).await.map_err(|error| error.to_string())?;
        let code = status.code().map(|code| ExitCode::from(code as u8));
        Ok(code.or(status.signal().map(killed_by)).unwrap_or(ExitCode::FAILURE))
    })
}

impl<'a> Comparison<'a> {
    fn prepare(
        path: &'a Path,
        name: &str,
        servers: &[ServerSpec],
        options: &RealOptions,
    ) -> Result<Comparison<'a>, String> {
        let (scenario, mut columns) = (read(path)?, Vec::new());
        let headings = distinct(servers.iter().map(ToString::to_string).collect());
        for (heading, server) in headings.into_iter().zip(servers) {
            let mut run = prepare(path, &scenario, server, &options.flags)?;
            run.logs = options.logs.as_ref().map(|dir| dir.join(name).join(&heading));
            run.is_verbose = options.verbose;
            run.has_timeline = options.html.is_some();
            columns.push((heading, run));
        }
        let file = options.html.clone().map(|named| pages::file_for(path, named)).transpose()?;
        let page = file.map(|file| (pages::begin(path, &scenario, options.show_values), file));
        Ok(Comparison { path, expect: scenario.expect, columns, page })
    }

    /// Runs one server after the other, so that they do not compete. Returns whether all have passed.
    async fn run(mut self, client: Option<&GoClient>) -> Result<bool, String> {
        outln!("{}", self.path.display());
        let (mut table, mut remarks, mut all_pass) = (Vec::new(), Vec::new(), true);
        for (heading, run) in &self.columns {
            let report = run.measure(client).await.map_err(|it| format!("{heading}: {it}"))?;
            let failure = self.expect.failure(report.violation.as_ref());
            if let Some((page, _)) = &mut self.page {
                page.add_real(heading, &report);
            }
            table.push(cells(heading, &report, failure.is_none()));
            all_pass &= failure.is_none();
            remarks.extend(failure.map(|why| format!("{heading}: {why:.FAILURE_CHARS_MAX$}")));
            let missed = &report.availability.missed_action_lines;
            remarks.extend(missed.iter().map(|line| format!("{heading}: {line}")));
            if report.has_unseen_revisions {
                remarks
                    .push(format!("{heading}: compaction outran some checks: raise `retention`"));
            }
        }
        print_table(&table);
        remarks.iter().for_each(|remark| outln!("  {remark}"));
        if let Some((page, file)) = self.page {
            pages::write(&file, &page.html())?;
        }
        Ok(all_pass)
    }
}

/// The label and the value of each row.
type Cells = Vec<(&'static str, String)>;

fn cells(heading: &str, report: &RealReport, has_passed: bool) -> Cells {
    let seen = &report.availability;
    let mebibytes = |bytes: u64| format!("{} MiB", bytes.div_ceil(1 << 20));
    vec![
        ("", heading.to_owned()),
        ("verdict", String::from(if has_passed { "ok" } else { "FAILED" })),
        ("calls served", format!("{} of {}", seen.share_served(), seen.calls)),
        ("longest gap", format!("{:.3}s", seen.longest_gap.as_secs_f64())),
        ("elections", seen.elections.to_string()),
        ("leases lost", format!("{} of {}", seen.leases_lost, seen.sessions)),
        ("silent watches", format!("{} of {}", seen.silent_watches, seen.sessions)),
        ("member exits", report.exits.to_string()),
        ("missed actions", seen.missed_actions.to_string()),
        ("peak memory", mebibytes(report.peak_memory)),
        ("peak disk", mebibytes(report.peak_disk)),
    ]
}

fn print_table(columns: &[Cells]) {
    for (row, (label, _)) in columns[0].iter().enumerate() {
        let cell = |column: &Cells| {
            let width = column.iter().map(|(_, value)| value.len()).max().unwrap_or(0);
            format!("{:width$}", column[row].1)
        };
        let cells: Vec<String> = columns.iter().map(cell).collect();
        outln!("  {label:16} {}", cells.join("   ").trim_end());
    }
}

/// Numbers the names that are repeated.
fn distinct(names: Vec<String>) -> Vec<String> {
    let numbered = |(at, name)| match names[..at].iter().filter(|it| *it == name).count() {
        0 => String::clone(name),
        before => format!("{name}-{}", before + 1),
    };
    names.iter().enumerate().map(numbered).collect()
}

fn read(path: &Path) -> Result<Scenario, String> {
    crate::scenarios::read(path, Some(Platform::Real)).map(|file| file.scenario)
}

pub(crate) fn server(spec: &str) -> Result<ServerSpec, String> {
    let this = std::env::current_exe().map_err(|error| error.to_string())?;
    ServerSpec::parse(spec, &this.with_file_name("etcd"))
}

fn prepare(
    path: &Path,
    scenario: &Scenario,
    server: &ServerSpec,
    flags: &ExtraFlags,
) -> Result<RealRun, String> {
    let run = RealRun::new(scenario.clone(), server.clone(), flags.clone());
    let run = run.map_err(|why| format!("{}: {why}", path.display()))?;
    for knob in run.knobs_that_etcd_lacks() {
        eprintln!("keel-sim: {}: etcd runs without `{knob}`, a setting of keel", path.display());
    }
    for flag in run.flags_that_etcd_lacks() {
        eprintln!("keel-sim: {}: etcd runs without {flag}, which it does not have", path.display());
    }
    Ok(run)
}

/// Runs work to its end, or drops it at a signal, which ends its processes and removes its files.
pub(crate) fn until_signal(
    work: impl Future<Output = Result<ExitCode, String>>,
) -> Result<ExitCode, String> {
    // Each client has three sockets in this process for each member. Most runs fit the old limit.
    let files = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });
    let received = async |kind: SignalKind| {
        signal(kind).map_err(|error| error.to_string())?.recv().await;
        Ok(killed_by(kind.as_raw_value()))
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(async {
        tokio::select! {
            biased;
            code = received(SignalKind::interrupt()) => code,
            code = received(SignalKind::terminate()) => code,
            code = work => code,
        }
    })
}

/// The exit code by which shells report a signal.
fn killed_by(signal: i32) -> ExitCode {
    ExitCode::from(128 + signal as u8)
}
