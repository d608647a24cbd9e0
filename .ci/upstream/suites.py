"""The suites, the pinned modules that they come from, and our edits of those."""

from collections.abc import Mapping
from dataclasses import dataclass, field

ETCD_SERVER = "go.etcd.io/etcd/server/v3"
ETCD_VERSION = "v3.7.5"


@dataclass(frozen=True)
class Edit:
    """Replaces the first occurrence of a text. No edit may touch a model, or the validation of a history."""

    file: str
    old: str
    new: str


@dataclass(frozen=True)
class Module:
    path: str
    version: str
    edits: tuple[Edit, ...] = ()


@dataclass(frozen=True)
class Suite:
    name: str
    module: Module
    package: str
    # Each of these gets a process. By default, each top-level test does.
    tests: tuple[str, ...] = ()
    # A test has passed only if its log contains all of these.
    proofs: tuple[str, ...] = ()
    env: Mapping[str, str] = field(default_factory=dict)
    # How many members of each cluster run etcd instead of keel.
    etcds: int = 0


TOO_SLOW = "Requiring minimal"
NO_LAG = "The blackholed member kept up"
GIVE_UP = f'for end := time.After(10 * time.Second); ; {{\nselect {{ case <-end: t.Log("{NO_LAG}"); return nil'
DRAIN = "go func(p proxy.Server) { for { select { case <-p.Error(): case <-p.Done(): return } } }(ep.proxy)"
TRIM_ID = "if e.GetTerm() == 1 { e.Data = bytes.TrimPrefix(e.Data, []byte{8, 0}) }"
ETCD_TESTS = Module(
    "go.etcd.io/etcd/tests/v3",
    "v3.7.4",
    (
        # The exploratory scenarios skip a server without Go's failpoints. Now they draw from their other faults.
        Edit("robustness/scenarios/scenarios.go", "WithGoFailEnabled(true)", "WithGoFailEnabled(false)"),
        # A low request rate gets a verdict of its own, so that it neither hides a failure nor looks like one.
        Edit("robustness/traffic/traffic.go", f'Errorf("{TOO_SLOW}', f'Logf("{TOO_SLOW}'),
        # So does a member that never lags enough for a snapshot. A blackhole spares the connections that it opens.
        Edit("robustness/failpoint/network.go", "for {\n\t\tselect {", GIVE_UP),
        # The peer proxy stops accepting once 16 of its errors are unread, which strands a restarted member.
        Edit("framework/e2e/etcd_process.go", "proxy.Ready():", f"proxy.Ready(): {DRAIN}"),
        # Each founder writes the first entries itself. keel and etcd 3.6 encode their id of 0, and etcd 3.7 omits it.
        Edit("robustness/report/wal.go", "MustUnmarshalEntry(rec.Data)", f"MustUnmarshalEntry(rec.Data); {TRIM_ID}"),
    ),
)


def scenarios(members: int, *regressions: int) -> tuple[str, ...]:
    """The robustness scenarios for a size of cluster. They are subtests, which Go cannot list."""
    loads = ("EtcdHighTraffic", "EtcdTrafficDeleteLeases", "KubernetesHighTraffic", "KubernetesLowTraffic")
    return (
        *(f"TestRobustnessExploratory/{load}/ClusterOfSize{members}" for load in loads),
        *(f"TestRobustnessRegression/Issue{number}" for number in regressions),
    )


SINGLE = scenarios(1, 14370, 14685, 15220, 17529, 17780, 18089, 19179)
CLUSTERED = scenarios(3, 13766, 15271, 20221)
VALIDATED = ("Linearization success", "Watch validation success", "Serializable validation success")
# The validation reads every entry from WALs in etcd's format. Two etcd members have them all without keel's.
WHOLE_WAL = {"ETCD_ETCD_ROLLBACK": "3.7", "ETCD_MAX_WALS": "0"}

SUITES = (
    Suite("robustness", ETCD_TESTS, "robustness", SINGLE + CLUSTERED, VALIDATED, WHOLE_WAL),
    Suite("robustness-one-etcd", ETCD_TESTS, "robustness", CLUSTERED, VALIDATED, WHOLE_WAL, etcds=1),
    Suite("robustness-two-etcds", ETCD_TESTS, "robustness", CLUSTERED, VALIDATED, etcds=2),
)
