#!/usr/bin/env python3
"""Plays every sequence of install, upgrade, remove, purge and "another etcd appears" on several kinds of host.

dpkg, Debian's helpers and the package's scripts are real. systemctl and the programs are stand-ins; suite.sh has real
ones. A host is a root directory in memory, with an overlay of this machine's /usr. It needs root.

Hosts with the same files behave alike, so each is tried once. The search ends when no step leads to a new host, and has
then covered the sequences of every length.
"""

import hashlib
import os
import shutil
import stat
import subprocess
import sys
import tempfile
from collections import deque
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
DEBIAN = HERE.parents[3] / "deploy/debian"
DPKG = "dpkg --force-depends --force-unsafe-io --log=/dev/null"
ETCD_ID = 100

STEPS = {
    "install": f"{DPKG} --install /mnt/keel.deb",
    # dpkg calls the scripts in the same way for the same version as for a newer one.
    "upgrade": f"{DPKG} --install /mnt/keel.deb",
    "remove": f"{DPKG} --remove keel",
    "purge": f"{DPKG} --purge keel",
    "another etcd appears": "touch /run/other",
}
MEMBER = f"{STEPS['install']}; systemctl enable etcd; systemctl start etcd"
SERVER = f"{DPKG} --install /mnt/etcd-server.deb"
HOSTS = {
    "a new host": "true",
    "a host with settings": "echo ETCD_NAME=a >/etc/default/etcd",
    "a running member": MEMBER,
    "a member of an earlier package": f"{MEMBER}; chown 0:0 /etc/default/etcd; chmod 644 /etc/default/etcd",
    "a stopped member": f"{MEMBER}; systemctl stop etcd",
    "a disabled member": f"{MEMBER}; systemctl stop etcd; systemctl disable etcd",
    "a running etcd-server": SERVER,
    "a stopped member over etcd-server": f"{SERVER}; {STEPS['install']}; systemctl stop etcd",
    "a removed etcd-server": f"{SERVER}; systemctl stop etcd; {DPKG} --remove etcd-server",
}

# Runs a command in the host that is the current directory. Its other etcd ends with the namespace of processes.
ENTER = """
mount -t overlay overlay -o lowerdir=/usr,upperdir=upper,workdir=work usr
mount --bind ../packages mnt
mount --bind /dev/null dev/null
mount -t proc proc proc
if [ -e run/other ]; then
  ../packages/etcd 600 &
  until [ "$(cat proc/$!/comm)" = etcd ]; do :; done
fi
exec chroot . sh -ec "$0"
"""
PACKAGE_PATHS = "/usr/bin/etcd* /usr/lib/systemd/system/etcd* /usr/sbin/policy-rc.d"


@dataclass(frozen=True)
class Facts:
    """What runs on a host, and what is configured there."""

    has_keel: bool
    has_etcd_server: bool
    has_settings_or_data: bool
    runs: bool
    other_runs: bool
    starts_at_boot: bool
    is_disabled: bool


def facts_of(host: Path) -> Facts:
    settings = host / "etc/default/etcd"
    has_settings = settings.exists() and "\nETCD_" in f"\n{settings.read_text()}"
    has_link = (host / "etc/systemd/system/multi-user.target.wants/etcd.service").is_symlink()
    is_known = (host / "var/lib/systemd/deb-systemd-helper-enabled/etcd.service.dsh-also").exists()
    return Facts(
        has_keel=(host / "upper/bin/etcdutl").is_file(),
        has_etcd_server=(host / "var/lib/dpkg/info/etcd-server.postinst").exists(),
        has_settings_or_data=has_settings or (host / "var/lib/etcd/default/member").exists(),
        runs=(host / "run/active").exists(),
        other_runs=(host / "run/other").exists(),
        starts_at_boot=has_link and (host / "upper/lib/systemd/system/etcd.service").is_file(),
        is_disabled=is_known and not has_link,
    )


def has_closed_settings(host: Path) -> bool:
    about = (host / "etc/default/etcd").stat()
    return (about.st_uid, about.st_gid, stat.S_IMODE(about.st_mode)) == (0, ETCD_ID, 0o640)


@dataclass(frozen=True)
class Outcome:
    """What a step has done with the service."""

    was_started: bool
    runs: bool
    starts_at_boot: bool


def expected(step: str, before: Facts) -> Outcome:
    """The manual's rule."""
    is_configured = before.has_etcd_server or before.has_settings_or_data
    may_start = is_configured and not before.other_runs and not before.is_disabled
    starts = before.runs or may_start
    if step in ("install", "upgrade"):
        return Outcome(starts, starts, before.starts_at_boot or may_start)
    if step in ("remove", "purge") and before.has_keel:
        etcd_returns = before.has_etcd_server
        return Outcome(starts and etcd_returns, starts and etcd_returns, before.starts_at_boot and etcd_returns)
    return Outcome(False, before.runs, before.starts_at_boot)


def is_void(step: str, before: Facts) -> bool:
    """Whether the step has been done already, or apt would do nothing."""
    if step == "another etcd appears":
        return before.other_runs
    return step == "install" if before.has_keel else step in ("upgrade", "remove")


def run(*command: str | Path, cwd: Path | None = None) -> str:
    variables = {"PATH": "/usr/sbin:/usr/bin"}
    done = subprocess.run(command, cwd=cwd, env=variables, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"{command[-1]}: {done.stdout}{done.stderr}")
    return done.stdout


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


def make_packages(packages: Path) -> None:
    programs, server = packages / "programs", packages / "etcd-server"
    programs.mkdir(parents=True)
    for name in ("etcd", "etcdctl", "etcdutl"):
        shutil.copy("/usr/bin/true", programs / name)
    keel = packages / "keel"
    run("dpkg-deb", "--raw-extract", run(DEBIAN / "pack", "--uncompressed", programs, "1", packages).strip(), keel)
    # The manual would take most of each step's time.
    shutil.rmtree(keel / "usr/share/doc")
    (keel / "DEBIAN/md5sums").unlink()
    run("dpkg-deb", "-Znone", "--build", keel, packages / "keel.deb")

    fields = "Package: etcd-server\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: a stand-in\n"
    write(server / "DEBIAN/control", fields)
    write(server / "DEBIAN/postinst", "#!/bin/sh\ndeb-systemd-helper enable etcd.service\nsystemctl start etcd\n")
    write(server / "usr/bin/etcd", "")
    write(server / "usr/lib/systemd/system/etcd.service", (DEBIAN / "etcd.service").read_text())
    run("dpkg-deb", "--build", server, packages / "etcd-server.deb")

    shutil.copy("/usr/bin/sleep", packages / "etcd")
    shutil.copy(HERE / "systemctl", packages)


def make_empty_host(host: Path) -> None:
    for folder in ("etc/default", "mnt", "proc", "run/systemd/system", "tmp", "upper", "usr", "work"):
        (host / folder).mkdir(parents=True)
    for link in ("bin", "lib", "lib64", "sbin"):
        (host / link).symlink_to(f"usr/{link}")
    write(host / "dev/null", "")
    write(host / "var/lib/dpkg/status", "")
    write(host / "etc/passwd", f"root:x:0:0::/:\netcd:x:{ETCD_ID}:{ETCD_ID}::/:\n")
    write(host / "etc/group", f"root:x:0:\netcd:x:{ETCD_ID}:\n")
    enter(host, f"rm -f {PACKAGE_PATHS}; cp --remove-destination /mnt/systemctl /usr/bin")


def enter(host: Path, command: str) -> None:
    run("unshare", "--mount", "--pid", "--fork", "sh", "-ec", ENTER, command, cwd=host)
    if (host / "run/unknown-calls").exists():
        sys.exit(f"the stand-in for systemctl lacks {(host / 'run/unknown-calls').read_text()}")


def after(host: Path, command: str) -> tuple[Path, bool]:
    """A copy of the host on which the command has run, and whether that has started the service."""
    copy = Path(tempfile.mkdtemp(dir=host.parent))
    run("cp", "--archive", f"{host}/.", copy)
    enter(copy, command)
    was_started = (copy / "run/started").exists()
    (copy / "run/started").unlink(missing_ok=True)
    return copy, was_started


def fingerprint(host: Path) -> bytes:
    """It leaves out directories that decide nothing, dpkg's backups, and the order of lines."""
    digest = hashlib.sha256()
    for path in sorted(path for top in ("etc", "run", "upper", "var") for path in (host / top).rglob("*")):
        name = bytes(path.relative_to(host))
        if path.is_symlink() or name.startswith(b"var/lib/etcd"):
            digest.update(name)
        elif path.is_file() and not name.endswith(b"-old"):
            digest.update(name + b"%o" % path.stat().st_mode + b"\n".join(sorted(path.read_bytes().splitlines())))
    return digest.digest()


def explore(empty: Path) -> None:
    waiting = deque((after(empty, command)[0], name) for name, command in HOSTS.items())
    seen, wrong = set(), []
    while waiting:
        host, story = waiting.popleft()
        if (identity := fingerprint(host)) in seen:
            continue
        seen.add(identity)
        before = facts_of(host)
        for step, command in STEPS.items():
            if is_void(step, before):
                continue
            changed, was_started = after(host, command)
            now = facts_of(changed)
            outcome = Outcome(was_started, now.runs, now.starts_at_boot)
            if outcome != expected(step, before):
                wrong.append(f"{story}, {step}: {outcome} after {before}")
            if step in ("install", "upgrade") and not has_closed_settings(changed):
                wrong.append(f"{story}, {step}: the settings are not just for root and the group etcd")
            waiting.append((changed, f"{story}, {step}"))
    if wrong:
        sys.exit("\n".join(wrong))
    print(f"each step is right on {len(seen)} hosts")


def main() -> None:
    if len(sys.argv) == 1:
        with tempfile.TemporaryDirectory() as folder:
            sys.exit(subprocess.call(["unshare", "--mount", sys.executable, "-B", __file__, folder]))
    scratch = Path(sys.argv[1])
    os.umask(0o022)
    run("mount", "-t", "tmpfs", "tmpfs", scratch)
    make_packages(scratch / "packages")
    make_empty_host(scratch / "empty")
    explore(scratch / "empty")


if __name__ == "__main__":
    main()
