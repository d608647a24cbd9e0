//! Runs the same load against several etcd servers, which take turns, and prints a table of ratios.
//!
//! ```text
//!   options ─► rows, big ─► calls ─► http2 ─► (server, pinned to a core of its own)
//!                └── figures ─► table: medians and ratios
//! ```

#[cfg(not(unix))]
compile_error!("the benchmark needs Linux; build the tools with `--bin etcdctl --bin etcdutl`");

mod awake;
mod big;
mod calls;
mod cores;
mod failover;
mod growth;
mod interleave;
mod kubernetes;
mod large_store;
mod meter;
mod neighbour;
mod options;
mod rows;
mod secure;
mod soak;
mod stats;
mod table;

use awake::Awake;
use keel_load::cluster::{Cluster, leader};
use keel_load::process::Server;
use keel_tools::exit::{ExitError, exit_code};
use kubernetes::ApiServer;
use options::{BenchArgs, Program, SECURE_ROWS};
use rows::{Figure, Turn};
use secure::SecureMember;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use table::Table;

/// Large puts exceed etcd's default quota within seconds.
const QUOTA_BYTES: usize = 8 << 30;

fn main() -> ExitCode {
    let args = BenchArgs::read(std::env::args_os());
    exit_code("keel-bench: ", args.and_then(|args| measure(&args)))
}

fn measure(args: &BenchArgs) -> Result<(), ExitError> {
    if cfg!(not(target_os = "linux")) {
        return Err(ExitError::new("it measures servers through /proc; run it on Linux"));
    }
    keel_process::use_all_descriptors();
    // Before this tool is pinned to a single core.
    let _awake = args.awake.then(Awake::keep).transpose()?;
    if let Some(core) = args.client_core {
        cores::pin(core)
            .map_err(|error| format!("cannot pin this tool to core {core}: {error}"))?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(tokio::task::LocalSet::new().block_on(&runtime, run(args))?)
}

async fn run(args: &BenchArgs) -> io::Result<()> {
    let base = args.dir.join(format!("keel-bench-{}", std::process::id()));
    std::fs::create_dir_all(&base)?;
    let outcome = run_in(args, &base).await;
    std::fs::remove_dir_all(&base)?;
    let (table, names) = outcome?;
    println!("{}", table.render(&names));
    Ok(())
}

async fn run_in(args: &BenchArgs, base: &Path) -> io::Result<(Table, Vec<String>)> {
    let names: Vec<String> = args.servers.iter().map(|one| one.name.clone()).collect();
    let mut table = Table::default();
    let rows = args.rows_in_turns();
    if !rows.is_empty() {
        let mut servers = Vec::new();
        for one in &args.servers {
            servers.push((&one.name, start_cluster(args, base, &one.name, one).await?));
        }
        let turn = Turn { span: Duration::from_secs(args.seconds), pace: args.pace };
        let warm = Turn { span: Duration::from_secs(1), ..turn };
        for row in rows {
            for (_, server) in &servers {
                rows::run(row, server, warm).await?; // Warms up.
            }
            for _ in 0..args.rounds {
                let clusters: Vec<&Cluster> = servers.iter().map(|(_, server)| server).collect();
                let round = match args.interleave {
                    true => interleave::run(row, &clusters, turn).await?,
                    false => one_after_the_other(row, &clusters, turn).await?,
                };
                for ((name, _), figures) in servers.iter().zip(round) {
                    if let Some(first) = figures.first() {
                        eprintln!("{row}: {name}: {:.3} {}", first.value, first.name);
                    }
                    table.add(row, name, figures);
                }
            }
        }
        // Stopped, not killed: a server built for profiling writes its profile when it exits.
        servers.iter_mut().try_for_each(|(_, server)| server.stop())?;
    }
    if args.names("no-leader") {
        for one in &args.servers {
            let name = &one.name;
            let mut cluster = start_cluster(args, base, &format!("{name}-leader"), one).await?;
            for _ in 0..args.rounds {
                eprintln!("no-leader: {name}");
                table.add("no-leader", name, failover::run(&mut cluster).await?);
            }
        }
    }
    if args.names("big") {
        for one in &args.servers {
            let name = &one.name;
            eprintln!("big: {name}");
            let mut server = start(args, base, &format!("{name}-big"), one).await?;
            table.add("big", name, big::run(&mut server, args.keys).await?);
        }
    }
    if args.names("soak") {
        for one in &args.servers {
            let name = &one.name;
            eprintln!("soak: {name}");
            let server = start(args, base, &format!("{name}-soak"), one).await?;
            let span = Duration::from_secs(args.seconds);
            table.add("soak", name, soak::run(&server, span).await?);
        }
    }
    for row in SECURE_ROWS.into_iter().filter(|row| args.names(row)) {
        for one in &args.servers {
            eprintln!("{row}: {}", one.name);
            let dir = base.join(format!("{}-{row}", one.name));
            for figures in run_secure(args, row, &dir, one).await? {
                table.add(row, &one.name, figures);
            }
            std::fs::remove_dir_all(dir)?;
        }
    }
    for row in growth::ROWS.into_iter().filter(|(row, ..)| args.names_growth(row)) {
        for one in &args.servers {
            growth::add_to(&mut table, (row.0, &one.name), run_growth(args, base, row, one).await?);
        }
    }
    Ok((table, names))
}

/// Runs a row of `growth` at both its sizes, each on a cluster of its own.
async fn run_growth(
    args: &BenchArgs,
    base: &Path,
    (row, kind, divisor): growth::Row,
    program: &Program,
) -> io::Result<[(usize, growth::Phases); 2]> {
    let run_at = async |size| -> io::Result<_> {
        eprintln!("{row}: {}: {size}", program.name);
        let name = format!("{}-{row}", program.name);
        let mut cluster = start_cluster(args, base, &name, program).await?;
        let span = Duration::from_secs(args.seconds);
        let phases = growth::run(&mut cluster, (kind, size), span).await?;
        drop(cluster);
        std::fs::remove_dir_all(base.join(name))?;
        Ok((size, phases))
    };
    let [small, large] = growth::sizes(args.keys, divisor);
    Ok([run_at(small).await?, run_at(large).await?])
}

/// Runs a row with mutual TLS on a member of its own. Returns the figures of each turn.
async fn run_secure(
    args: &BenchArgs,
    row: &str,
    dir: &Path,
    program: &Program,
) -> io::Result<Vec<Vec<Figure>>> {
    let enter = |cgroup: &PathBuf| {
        let (script, procs) = (r#"echo $$ >"$0" && exec "$@""#, cgroup.join("cgroup.procs"));
        ["sh", "-c", script, &procs.display().to_string()].map(String::from).to_vec()
    };
    let under = args.cgroup.as_ref().map(enter).unwrap_or_default();
    let members = if row == "kubernetes" { args.members } else { 1 };
    let command = (vec![program.path.clone(); members], flags(args, program));
    let mut member = SecureMember::start(dir, command, args.server_core.as_deref(), under).await?;
    let turn = Turn { span: Duration::from_secs(args.seconds), pace: args.pace };
    let mut turns = Vec::new();
    match row {
        "kubernetes" => {
            let mut load = ApiServer::new(&member);
            load.warm_up().await?;
            turns = load.run(turn, args.rounds).await?;
        }
        "connections" => {
            for _ in 0..args.rounds {
                turns.push(secure::connections(&member, turn.span).await?);
            }
        }
        "neighbour" => turns.push(neighbour::run(&member, turn.span).await?),
        "join" => turns.push(large_store::join(&mut member, args.megabytes).await?),
        "tight" => turns.push(large_store::tight(&mut member, args.megabytes).await?),
        "huge" => turns.push(large_store::huge(&mut member, args.megabytes, turn).await?),
        other => unreachable!("{other} is no row with TLS"),
    }
    Ok(turns)
}

/// One turn of each server. Returns the figures of each.
async fn one_after_the_other(
    row: &str,
    servers: &[&Cluster],
    turn: Turn,
) -> io::Result<Vec<Vec<Figure>>> {
    let mut round = Vec::new();
    for server in servers {
        round.push(rows::run(row, server, turn).await?);
    }
    Ok(round)
}

/// The flags of a server. Where one is repeated, the last counts.
fn flags(args: &BenchArgs, program: &Program) -> Vec<String> {
    let quota = QUOTA_BYTES.max(args.megabytes.saturating_mul(2_000_000));
    [&[format!("--quota-backend-bytes={quota}")][..], &args.server_args, &program.flags].concat()
}

async fn start_cluster(
    args: &BenchArgs,
    base: &Path,
    name: &str,
    program: &Program,
) -> io::Result<Cluster> {
    let binaries = vec![program.path.clone(); args.members];
    let flags = flags(args, program);
    let mut cluster =
        Cluster::start(&base.join(name), &binaries, args.server_core.as_deref(), &flags).await?;
    // Every server then gets the same calls at its leader.
    let leader = leader(&cluster).await?;
    cluster.members.swap(0, leader);
    Ok(cluster)
}

async fn start(args: &BenchArgs, base: &Path, name: &str, program: &Program) -> io::Result<Server> {
    let dir = base.join(name);
    std::fs::create_dir_all(&dir)?;
    let flags = flags(args, program);
    Server::start(name, &program.path, &dir, args.server_core.as_deref(), &flags).await
}
