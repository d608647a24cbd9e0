"""A network namespace for each member, around a router.

The router is the sandbox's own namespace. Clients run there, so cuts and delays affect only traffic between members.
"""

import json
import sys
from collections.abc import Callable, Iterable
from itertools import permutations
from pathlib import Path

from sandbox import Sandbox, run, until

ROUTER = "10.0.0.1"


def address(member: int) -> str:
    return f"10.0.1.{member + 1}"


def enter(member: int) -> list[str]:
    """The words before a command that is to run in a member's namespace."""
    return ["nsenter", f"--net=/run/netns/m{member}"]


def create(size: int) -> None:
    for setting, value in {"ip_forward": 1, "conf/all/rp_filter": 0, "conf/default/rp_filter": 0}.items():
        Path("/proc/sys/net/ipv4", setting).write_text(str(value))
    run("ip link set lo up")
    run(f"ip address add {ROUTER} dev lo")
    for member in range(size):
        outside = f"""netns add m{member}
            link add m{member} type veth peer name eth0 netns m{member}
            link set m{member} up
            route add {address(member)} dev m{member} src {ROUTER}"""
        inside = f"""link set lo up
            link set eth0 up gso_max_size 16384
            address add {address(member)} peer {ROUTER} dev eth0
            route add default via {ROUTER} congctl cubic"""
        run("ip -batch -", outside)
        run(f"ip -netns m{member} -batch -", inside)


def delay(sandbox: Sandbox, size: int, round_trip_ms: Callable[[int, int], float], bytes_per_second: float) -> None:
    """Routes the packets between members through `wan.py`."""
    run("ip tuntap add wan mode tun vnet_hdr")
    run("ip link set wan up txqueuelen 4096")
    run("ip route add default dev wan table 100")
    for member in range(size):
        run(f"ip rule add iif m{member} table 100")
    links = [(address(a), address(b), round_trip_ms(a, b) / 2000) for a, b in permutations(range(size), 2)]
    program = str(Path(__file__).with_name("wan.py"))
    sandbox.spawn("wan", [sys.executable, program, "wan", str(bytes_per_second), json.dumps(links)])
    until("packets are forwarded", lambda: "attached" in (sandbox.logs / "wan.log").read_text())


def cut_off(members: Iterable[int]) -> None:
    """Drops the packets between these members and the others."""
    group = "{" + ", ".join(map(address, members)) + "}"
    rules = f"""add table ip cut
        add chain ip cut peers {{ type filter hook forward priority 0; }}
        add rule ip cut peers ip saddr {group} ip daddr != {group} drop
        add rule ip cut peers ip daddr {group} ip saddr != {group} drop"""
    run("nft -f -", rules)


def reconnect() -> None:
    run("nft delete table ip cut")
