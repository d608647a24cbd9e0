"""Builds a suite's test program, and the folder of programs that it starts."""

import json
import os
import shlex
import shutil
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from suites import ETCD_SERVER, ETCD_VERSION, Module, Suite

ROOT = Path(__file__).resolve().parents[2]
WORK = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "tmp/upstream"
PROGRAMS = ("etcd", "etcdctl", "etcdutl")


@dataclass(frozen=True)
class Build:
    suite: Suite
    source: Path
    test_program: Path
    programs: Path


def build(suite: Suite, keel: Path, programs: Path) -> Build:
    """Builds a suite, and fills the new folder `programs` from the folder `keel`."""
    folder = checkout(suite.module)
    test_program = folder / f"{Path(suite.package).name}.test"
    go(folder, "test", "-c", "-vet=off", f"-o={test_program}", f"{suite.module.path}/{suite.package}")
    programs.mkdir()
    if suite.etcds:
        go(folder, "build", "-o=etcd", ETCD_SERVER)
        write_mixed_server(programs / "etcd", keel / "etcd", folder / "etcd", suite.etcds)
    for name in PROGRAMS:
        if not (programs / name).exists():
            (programs / name).symlink_to(keel / name)
    return Build(suite, folder / "source", test_program, programs)


@cache
def checkout(module: Module) -> Path:
    """Makes a Go module that depends on an edited copy of `module`, which is in its folder `source`."""
    folder = WORK / module.path.replace("/", "-")
    source = folder / "source"
    shutil.rmtree(source, ignore_errors=True)
    source.mkdir(parents=True)
    (folder / "go.mod").write_text("module upstream\n\ngo 1.26\n")
    go(folder, "get", f"{module.path}@{module.version}", f"{ETCD_SERVER}@{ETCD_VERSION}")
    original = json.loads(go(folder, "mod", "download", "-json", module.path))["Dir"]
    subprocess.run(["cp", "-RT", "--no-preserve=mode", original, source], check=True)
    for edit in module.edits:
        text = (source / edit.file).read_text()
        if edit.old not in text:
            raise SystemExit(f"{edit.file} of {module.version} lacks `{edit.old}`: update the edit in suites.py")
        (source / edit.file).write_text(text.replace(edit.old, edit.new, 1))
    go(folder, "mod", "edit", f"-replace={module.path}=./source")
    return folder


def write_mixed_server(script: Path, keel: Path, etcd: Path, etcds: int) -> None:
    """Picks the server by the member's number. etcd's own way of mixing leaves most clusters unmixed."""
    script.write_text(f"""#!/bin/sh
case $1 in
  --name=*-test-[0-{etcds - 1}]) exec {shlex.quote(str(etcd))} "$@" ;;
  --name=*-test-[0-9] | --version) exec {shlex.quote(str(keel))} "$@" ;;
esac
echo "expected the name of a member, not $1" >&2
exit 1
""")
    script.chmod(0o755)


def go(folder: Path, *arguments: str) -> str:
    """Runs Go with the flags of our own tests, whose compiled packages it then shares."""
    flags = f"{os.environ.get('GOFLAGS', '')} -mod=mod -buildvcs=false -gcflags=all=-dwarf=false -ldflags=-w"
    env = os.environ | {"GOFLAGS": flags, "GOGC": "400"}
    done = subprocess.run(["go", *arguments], cwd=folder, env=env, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"go {shlex.join(arguments)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout
