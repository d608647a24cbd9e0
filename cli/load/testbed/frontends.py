"""What stands between clients and members: a Service, proxies and an API server."""

import json
import socket
import ssl
import threading
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPSConnection

from cluster import CLIENT_PORT, METRICS_PORT, PASSWORD, Member
from network import ROUTER
from sandbox import SCRATCH, Sandbox, run, until

# The readiness probe of the Helm chart.
PROBE_PATH, PROBE_PERIOD, PROBE_TIMEOUT, PROBE_FAILURES = "/readyz?quorum", 2, 5, 2
NGINX_PORT, HAPROXY_PORT, TRAEFIK_PORT, APISERVER_PORT = 8001, 8002, 8003, 6443
APISERVER_HEADERS = {"Authorization": f"Bearer {PASSWORD}"}


class Service:
    """A Kubernetes Service. As with kube-proxy, readiness affects only new connections."""

    endpoint = f"{ROUTER}:{CLIENT_PORT}"

    def __init__(self, sandbox: Sandbox, members: Sequence[Member]) -> None:
        self.sandbox = sandbox
        self.failures = dict.fromkeys(members, 0)
        self.ready: list[str] = []
        self.lock = threading.Lock()
        self.route()

    def follow_readiness(self) -> None:
        for member in self.failures:
            self.sandbox.every(PROBE_PERIOD, partial(self.probe, member))

    def probe(self, member: Member) -> None:
        failed = member.fetch(METRICS_PORT, PROBE_PATH, timeout=PROBE_TIMEOUT) is None
        with self.lock:
            self.failures[member] = self.failures[member] + 1 if failed else 0
            self.route()

    def route(self) -> None:
        ready = [member.address for member, failures in self.failures.items() if failures < PROBE_FAILURES]
        if ready == self.ready:
            return
        self.ready = ready
        self.sandbox.note("run", f"the Service routes to {ready}")
        # Round robin, where kube-proxy draws at random, gives each member the same clients in every run.
        targets = ", ".join(f"{at}: {address}" for at, address in enumerate(ready))
        action = f"dnat to numgen inc mod {len(ready)} map {{ {targets} }}" if ready else "reject"
        rules = f"""add table ip service
            add chain ip service clients {{ type nat hook output priority -100; }}
            flush chain ip service clients
            add rule ip service clients ct state new ip daddr {ROUTER} tcp dport {CLIENT_PORT} {action}"""
        run("nft -f -", rules)


def nginx(sandbox: Sandbox, members: Sequence[Member]) -> str:
    servers = " ".join(f"server {member.endpoint};" for member in members)
    config = SCRATCH / "nginx.conf"
    config.write_text(f"""daemon off; master_process off; pid {SCRATCH}/nginx.pid; error_log stderr warn;
        events {{}}
        http {{
            access_log off;
            upstream members {{ {servers} }}
            server {{ listen {ROUTER}:{NGINX_PORT} http2; location / {{ grpc_pass members; }} }}
        }}""")
    return serve(sandbox, "nginx", ["nginx", "-e", "stderr", "-c", str(config)], NGINX_PORT)


def haproxy(sandbox: Sandbox, members: Sequence[Member]) -> str:
    servers = "".join(f"server {member.address} {member.endpoint} check\n" for member in members)
    config = SCRATCH / "haproxy.cfg"
    config.write_text(f"""listen members
        bind {ROUTER}:{HAPROXY_PORT}
        mode tcp
        balance roundrobin
        option httpchk GET /readyz
        option redispatch
        timeout connect 5s
        timeout client 1h
        timeout server 1h
        {servers}""")
    return serve(sandbox, "haproxy", ["haproxy", "-db", "-n", "256", "-f", str(config)], HAPROXY_PORT)


def traefik(sandbox: Sandbox, members: Sequence[Member]) -> str:
    servers = [{"url": f"h2c://{member.endpoint}"} for member in members]
    check = {"scheme": "http", "port": METRICS_PORT, "path": "/readyz", "interval": "2s", "timeout": "1s"}
    routers = {"all": {"rule": "PathPrefix(`/`)", "service": "members"}}
    services = {"members": {"loadBalancer": {"servers": servers, "healthCheck": check}}}
    config = SCRATCH / "routes.yaml"
    config.write_text(json.dumps({"http": {"routers": routers, "services": services}}))
    flags = [
        f"--entryPoints.clients.address={ROUTER}:{TRAEFIK_PORT}",
        "--entryPoints.clients.transport.respondingTimeouts.readTimeout=0",
        f"--providers.file.filename={config}",
        "--global.checkNewVersion=false",
    ]
    endpoint = serve(sandbox, "traefik", ["traefik", *flags], TRAEFIK_PORT)

    def has_routes() -> bool:
        with closing(HTTPConnection(ROUTER, TRAEFIK_PORT, timeout=5)) as connection:
            connection.request("GET", "/version")
            return connection.getresponse().status != 404

    until("Traefik has read its routes", has_routes)
    return endpoint


def apiserver(sandbox: Sandbox, members: Sequence[Member], program: str) -> str:
    # Without the cache, every list is a RangeStream, and every watch is a watch at a member.
    start_apiserver(sandbox, members, program, watch_cache=False)
    return f"{ROUTER}:{APISERVER_PORT}"


def start_apiserver(sandbox: Sandbox, members: Sequence[Member], program: str, *extra: str, watch_cache: bool) -> int:
    """Returns its process id once it is ready."""
    key, tokens = SCRATCH / "accounts.key", SCRATCH / "tokens.csv"
    run(f"openssl ecparam -name prime256v1 -genkey -noout -out {key}")
    tokens.write_text(f"{PASSWORD},admin,admin,system:masters\n")
    flags = [
        "--etcd-servers=" + ",".join(f"http://{member.endpoint}" for member in members),
        f"--advertise-address={ROUTER}",
        f"--secure-port={APISERVER_PORT}",
        f"--cert-dir={SCRATCH}",
        f"--token-auth-file={tokens}",
        f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}",
        "--service-account-issuer=testbed",
        "--service-cluster-ip-range=10.96.0.0/24",
        "--enable-priority-and-fairness=false",
        # These would watch kinds that the clients use.
        "--disable-admission-plugins=LimitRanger,ResourceQuota",
        f"--watch-cache={watch_cache}",
    ]
    process = sandbox.spawn("apiserver", [program, *flags, *extra])
    until("the API server is ready", apiserver_is_ready, 120)
    return process.pid


def connect_to_apiserver() -> HTTPSConnection:
    tls = ssl.create_default_context(cafile=SCRATCH / "apiserver.crt")
    return HTTPSConnection(ROUTER, APISERVER_PORT, timeout=5, context=tls)


def apiserver_is_ready() -> bool:
    try:
        with closing(connect_to_apiserver()) as connection:
            connection.request("GET", "/readyz", headers=APISERVER_HEADERS)
            return connection.getresponse().status == 200
    except (OSError, HTTPException):
        return False


def serve(sandbox: Sandbox, name: str, command: Sequence[str], port: int) -> str:
    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((ROUTER, port)) == 0

    sandbox.spawn(name, command)
    until(f"{name} listens", listens)
    return f"{ROUTER}:{port}"
