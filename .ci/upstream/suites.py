"""The suites, the pinned modules that they come from, and our edits of those."""

from collections.abc import Mapping
from dataclasses import dataclass, field

ETCD_SERVER = "go.etcd.io/etcd/server/v3"


@dataclass(frozen=True)
class Edit:
    """Replaces the first occurrence of a text. No edit may touch a model, or a check of a response or history."""

    file: str
    old: str
    new: str


@dataclass(frozen=True)
class Module:
    path: str
    version: str
    edits: tuple[Edit, ...] = ()
    # Further modules, as `path@version`.
    pins: tuple[str, ...] = ()
    flags: tuple[str, ...] = ()
    cgo: bool = True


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
    # The module from which to build a server of etcd's.
    beside: Module | None = None
    # How many members of each cluster run that server instead of keel.
    etcds: int = 0
    # A regular expression that selects the suite's tests from those of the package.
    only: str = ""
    # The tests draw their faults at random, so a retry would say nothing about a failure.
    random: bool = False


# The address that each test's network has besides localhost.
HOST = "192.0.2.1"
TOO_SLOW = "Requiring minimal"
NO_LAG = "The blackholed member kept up"
GIVE_UP = f'for end := time.After(10 * time.Second); ; {{\nselect {{ case <-end: t.Log("{NO_LAG}"); return nil'
DRAIN = "go func(p proxy.Server) { for { select { case <-p.Error(): case <-p.Done(): return } } }(ep.proxy)"
TRIM_ID = "if e.GetTerm() == 1 { e.Data = bytes.TrimPrefix(e.Data, []byte{8, 0}) }"
SPAWN = "proc, err := SpawnCmd(args, envVars)"
DEADLINE = "ctx, cancel := context.WithTimeout(ctx, 30*time.Second); defer cancel()"
EACH_MEMBER = "for i := range c.Procs {"
SHORT_DEADLINE = "ctx, cancel := context.WithTimeout(tb.Context(), 4e9); defer cancel()"
PROXIED = "e2e.WithPeerProxy(true)"
NO_REDIRECTION = 'e2e.WithEnvVars(map[string]string{"ETCD_REDIRECT_CLIENTS": "false"})'
LIVEZ = '},\n\t\t\thealthChecks: []healthCheckConfig{\n\t\t\t\t{\n\t\t\t\t\turl:                "/livez"'
CORRUPT = "CorruptBBolt(datadir.ToBackendFileName(epc.Procs[0].Config().DataDirPath))"
CHOOSE_ETCDS_COPY = 'os.RemoveAll(epc.Procs[0].Config().DataDirPath + "/member/state")'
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
        # These would wait forever for a line that keel does not print.
        Edit("framework/e2e/util.go", SPAWN, f"{DEADLINE}; {SPAWN}"),
        Edit("e2e/v2store_deprecation_test.go", "{e2e.BinPath.Etcd, ", '{"timeout", "10", e2e.BinPath.Etcd, '),
        # Such a wait would outlive its test, and then panic at a member that has stopped.
        Edit("framework/e2e/e2e.go", EACH_MEMBER, f"{SHORT_DEADLINE}; {EACH_MEMBER}"),
        Edit("framework/e2e/e2e.go", "Logs().ExpectWithContext(tb.Context(),", "Logs().ExpectWithContext(ctx,"),
        # Some tests do not wait for their servers to exit. If such a test runs alone, its goroutines look like a leak.
        Edit("e2e/main_test.go", "v == 0 &&", "false &&"),
        # This finds the host's address by its route to the internet, which the test's network lacks.
        Edit("e2e/utils.go", "8.8.8.8", HOST),
        # The blackhole cuts a member off only once its peers have opened their streams, and keel is ready before that.
        Edit("e2e/http_health_check_test.go", "proxy.BlackholeTx()", "time.Sleep(5*time.Second); proxy.BlackholeTx()"),
        # With redirection, keel may fail this probe before its timeout, with the right status but in words of its own.
        Edit("e2e/http_health_check_test.go", PROXIED + LIVEZ, f"{PROXIED}, {NO_REDIRECTION}{LIVEZ}"),
        # keel refuses to start if its two copies differ. To test the checks between members, keep only the corrupt one.
        Edit("e2e/corrupt_test.go", '"time"', '"os"; "time"'),
        *2 * [Edit("e2e/corrupt_test.go", f"{CORRUPT}\n", f"{CORRUPT}; {CHOOSE_ETCDS_COPY}\n")],
    ),
    pins=(f"{ETCD_SERVER}@v3.7.5",),
    flags=("-tags=e2e",),
)
# These two are not optimised, which saves minutes. Their flags are those of our own tests and of the testbed.
LAST_RELEASE = Module(ETCD_SERVER, "v3.6.18", flags=("-gcflags=all=-dwarf=false -N -l", "-gcflags=std=-dwarf=false"))
KUBERNETES = Module(
    "k8s.io/kubernetes",
    "v1.37.3",
    # An unoptimised API server needs longer to start.
    (Edit("test/integration/framework/test_server.go", "Millisecond, 10*time.Second", "Millisecond, 2*time.Minute"),),
    flags=("-gcflags=all=-N -l -dwarf=false",),
    cgo=False,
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
ROLLBACK = {"ETCD_ETCD_ROLLBACK": "3.7"}
# The validation reads every entry from WALs in etcd's format. Two etcd members have them all without keel's.
WHOLE_WAL = ROLLBACK | {"ETCD_MAX_WALS": "0"}
# These open etcd's files, or start etcd on keel's directory. The upgrades need the setting for another reason: without
# it, keel holds the cluster at the version of the etcd that it replaced.
NEED_ROLLBACK = (
    "Test(EtcdCorruptHash|.*Detects?Corruption(WithFeatureGate)?$|BreakConsistentIndex|EtctlutlMigrate"
    "|ForceNewCluster_(MemberCount|Backend)|V2DeprecationSnapshotMatches"
    "|DowngradeUpgrade|DowngradeCancellationAfter|ReleaseUpgrade$|ClusterUpgrade)"
)


def end_to_end(name: str, package: str, env: Mapping[str, str], only: str = "") -> Suite:
    # At the default cost, a test's many logins outlast its deadline on a small host.
    env = {**env, "ETCD_BCRYPT_COST": "4"}
    return Suite(name, ETCD_TESTS, f"{ETCD_TESTS.path}/{package}", env=env, beside=LAST_RELEASE, only=only)


def robustness(name: str, tests: tuple[str, ...], env: Mapping[str, str], etcds: int = 0) -> Suite:
    package, beside = f"{ETCD_TESTS.path}/robustness", ETCD_TESTS if etcds else None
    return Suite(name, ETCD_TESTS, package, tests, VALIDATED, env, beside, etcds, random=True)


def integration(name: str) -> Suite:
    return Suite(f"kubernetes-{name}", KUBERNETES, f"{KUBERNETES.path}/test/integration/{name}", env={"GOGC": "400"})


SUITES = (
    end_to_end("e2e", "e2e", {}, only=f"(?!{NEED_ROLLBACK})"),
    end_to_end("e2e-rollback", "e2e", ROLLBACK, only=NEED_ROLLBACK),
    end_to_end("common", "common", {}),
    robustness("robustness", SINGLE + CLUSTERED, WHOLE_WAL),
    robustness("robustness-one-etcd", CLUSTERED, WHOLE_WAL, etcds=1),
    robustness("robustness-two-etcds", CLUSTERED, {}, etcds=2),
    Suite("kubernetes-storage", KUBERNETES, "k8s.io/apiserver/pkg/storage/etcd3"),
    *map(integration, ("apiserver", "etcd", "garbagecollector")),
)
