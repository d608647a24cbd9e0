//! The benchmark's table of growth, at its smallest sizes.

use keel_testing::tool::Tool;
use keel_testing::{files, ours};

const ROWS: [&str; 7] =
    ["keys", "leases", "streams", "watches", "connections", "users", "compactions"];

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn each_row_of_growth_measures_a_cluster_across_an_election() {
    for row in ROWS {
        let dir = files::temp_dir();
        // The flag's value is split at spaces, which the checkout's path may have.
        std::os::unix::fs::symlink(ours(), dir.path().join("etcd")).expect("a link can be made");
        let words = format!("--server=ours=./etcd --members=3 --keys=1 --seconds=1 growth-{row}");
        let table = Tool::ours("keel-bench").in_dir(dir.path()).ok(&words);
        let figure = |line: &str| {
            let start = format!("| growth-{row}, {line} | ");
            let cell = table.lines().find_map(|it| it.strip_prefix(&start)?.strip_suffix(" |"));
            cell.and_then(|it| it.parse::<f64>().ok()).unwrap_or_else(|| panic!("{line}: {table}"))
        };
        assert!(figure("election: 10 | elections") >= 1.0, "{table}");
        assert!(figure("grow: 1 | longest stall CPU-ms") >= 0.0, "{table}");
        assert!(figure("end: factor | descriptors") > 0.0, "{table}");
    }
}
