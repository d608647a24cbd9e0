"""Builds a suite's test program, and the releases of etcd that run beside keel."""

import json
import os
import re
import shlex
import shutil
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from suites import ETCD_SERVER, KUBERNETES, Module, Suite

HERE = Path(__file__).resolve().parent
WORK = Path(os.environ.get("CARGO_TARGET_DIR", HERE.parents[1] / "target")).resolve() / "tmp/upstream"


@dataclass(frozen=True)
class Build:
    suite: Suite
    source: Path
    test_program: Path
    # The server of etcd's that the suite needs, if any.
    etcd: Path | None


def build(suite: Suite) -> Build:
    folder = checkout(suite.module)
    test_program = folder / f"{Path(suite.package).name}.test"
    go(suite.module, "test", "-c", "-vet=off", *suite.module.flags, f"-o={test_program}", suite.package)
    source = Path(go(suite.module, "list", "-find", "-f={{.Dir}}", suite.package).strip())
    return Build(suite, source, test_program, build_etcd(suite.beside) if suite.beside else None)


@cache
def build_etcd(module: Module) -> Path:
    program = checkout(module) / "etcd"
    go(module, "build", *module.flags, f"-o={program}", ETCD_SERVER)
    return program


def folder_of(module: Module) -> Path:
    return WORK / module.path.replace("/", "-")


@cache
def checkout(module: Module) -> Path:
    """Makes a Go module that depends on `module`."""
    folder = folder_of(module)
    start_module(folder, "upstream")
    original = download(module, f"{module.path}@{module.version}")
    if module is KUBERNETES:
        replace_libraries(module, original)
        replace_embedded_server(module)
    go(module, "get", f"{module.path}@{module.version}", *module.pins)
    if module.edits:
        replace_with_edited_copy(module, original)
    if module is KUBERNETES:
        link_api_fixtures(module)
    return folder


def download(module: Module, query: str) -> Path:
    return Path(json.loads(go(module, "mod", "download", "-json", query))["Dir"])


def start_module(folder: Path, name: str) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    # The line `go` selects the defaults of TLS and HTTP, with which these projects test.
    (folder / "go.mod").write_text(f"module {name}\n\ngo 1.26\n")


def library_version(module: Module) -> str:
    return module.version.replace("v1", "v0")


def replace_libraries(module: Module, original: Path) -> None:
    """Kubernetes takes its libraries from folders that its module lacks. They are published as v0."""
    version = library_version(module)
    libraries = re.findall(r"(\S+) => \./staging", (original / "go.mod").read_text())
    go(module, "mod", "edit", *(f"-replace={library}={library}@{version}" for library in libraries))


def link_api_fixtures(module: Module) -> None:
    """A test reads the fixtures of this library from its place in Kubernetes' repository."""
    link = folder_of(module) / "source/staging/src/k8s.io/api"
    link.parent.mkdir(parents=True, exist_ok=True)
    link.symlink_to(download(module, f"k8s.io/api@{library_version(module)}"))


def replace_embedded_server(module: Module) -> None:
    server = folder_of(module) / "server"
    start_module(server, ETCD_SERVER)
    shutil.copytree(HERE / "embed", server / "embed", dirs_exist_ok=True)
    go(module, "mod", "edit", f"-replace={ETCD_SERVER}=./server")


def replace_with_edited_copy(module: Module, original: Path) -> None:
    source = folder_of(module) / "source"
    shutil.rmtree(source, ignore_errors=True)
    subprocess.run(["cp", "-RT", "--no-preserve=mode", original, source], check=True)
    for edit in module.edits:
        text = (source / edit.file).read_text()
        if edit.old not in text:
            raise SystemExit(f"{edit.file} of {module.version} lacks `{edit.old}`: update the edit in suites.py")
        (source / edit.file).write_text(text.replace(edit.old, edit.new, 1))
    go(module, "mod", "edit", f"-replace={module.path}=./source")


def go(module: Module, *arguments: str) -> str:
    """Runs Go with the flags of our own tests, whose compiled packages it then shares."""
    flags = f"{os.environ.get('GOFLAGS', '')} -mod=mod -buildvcs=false -gcflags=all=-dwarf=false -ldflags=-w"
    env = os.environ | {"GOFLAGS": flags, "GOGC": "400"} | ({} if module.cgo else {"CGO_ENABLED": "0"})
    command = ["go", *arguments]
    done = subprocess.run(command, cwd=folder_of(module), env=env, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{shlex.join(command)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout
