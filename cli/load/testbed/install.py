"""Builds the programs in `apps` against pinned libraries, in a cache folder.

Each function returns the command that starts its program. Java and Rust share the manifests of the `clients` suite.
"""

import fcntl
import hashlib
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
APPS = Path(__file__).resolve().with_name("apps")
SUITE = ROOT / "cli/tests/clients"

GO_CLIENT = "go.etcd.io/etcd/client/v3 v3.7.5"
KUBERNETES = "v1.37.3"
NODE_PACKAGES = "etcd3@1.1.2 @grpc/grpc-js@1.14.7"
# etcd3 needs an old tenacity. grpcio-tools has the protoc for Rust's client.
PYTHON_PACKAGES = (
    "etcd3==0.12.0 tenacity==6.1.0 grpcio==1.86.1 grpcio-tools==1.86.1 patroni[etcd3,psycopg3]==4.1.6 "
    "aetcd==1.0.0 etcd3gw==2.8.0"
)


def build(folder: Path, files: Mapping[str, str], script: str) -> Path:
    """Runs a shell script in a folder with these files, unless the same has been done before."""
    digest = hashlib.sha256(repr((files, script)).encode()).hexdigest()
    folder.mkdir(parents=True, exist_ok=True)
    done = folder / "done"
    with done.open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if done.read_text() != digest:
            print(f"building {folder}", file=sys.stderr)
            done.write_text("")
            for name, text in files.items():
                (folder / name).write_text(text)
            subprocess.run(["sh", "-efc", script], cwd=folder, stdout=sys.stderr, check=True)
            done.write_text(digest)
    return folder


def copies(*paths: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in paths}


def go_module(requirement: str) -> str:
    return f"module app\n\ngo 1.27\n\nrequire {requirement}\n"


def go(cache: Path, app: str = "go") -> list[str]:
    files = {"go.mod": go_module(GO_CLIENT), **copies(APPS / app / "main.go")}
    return [str(build(cache / app, files, "go build -mod=mod -buildvcs=false -gcflags=all=-dwarf=false") / "app")]


def jetcd(cache: Path) -> list[str]:
    script = """mvn -q -B dependency:build-classpath -Dmdep.outputFile=libraries -Dmaven.repo.local=repository
        javac -cp "$(cat libraries)" WithJetcd.java"""
    folder = build(cache / "java", copies(SUITE / "java/pom.xml", APPS / "WithJetcd.java"), script)
    classes = f"{(folder / 'libraries').read_text()}:{folder}"
    return ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", classes, "WithJetcd"]


def node(cache: Path) -> list[str]:
    folder = build(cache / "node", {}, f"npm install --silent --ignore-scripts --prefix . {NODE_PACKAGES}")
    return ["env", f"NODE_PATH={folder}/node_modules", "node", str(APPS / "with_etcd3.js")]


def virtualenv(cache: Path) -> Path:
    script = f"python3 -m venv .; bin/pip install --quiet --disable-pip-version-check {PYTHON_PACKAGES}"
    return build(cache / "python", {}, script)


def python(cache: Path) -> list[str]:
    # etcd3's generated code is too old for protobuf's C implementation.
    env = ["env", "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION=python"]
    return [*env, str(virtualenv(cache) / "bin/python"), "-B", str(APPS / "with_etcd3.py")]


def naive_etcd3(cache: Path) -> list[str]:
    return [*python(cache), "--one-watch"]


def aetcd(cache: Path) -> list[str]:
    return [str(virtualenv(cache) / "bin/python"), "-B", str(APPS / "with_aetcd.py")]


def etcd3gw(cache: Path) -> list[str]:
    return [str(virtualenv(cache) / "bin/python"), "-B", str(APPS / "with_etcd3gw.py")]


def patroni(cache: Path) -> list[str]:
    return [str(virtualenv(cache) / "bin/python"), "-B", str(APPS / "with_patroni.py")]


def rust(cache: Path) -> list[str]:
    files = copies(SUITE / "rust/Cargo.toml", ROOT / "Cargo.lock")
    files["main.rs"] = (APPS / "with_etcd_client.rs").read_text()
    protoc = shlex.quote(str(virtualenv(cache) / "bin/python-grpc-tools-protoc"))
    folder = build(cache / "rust", files, f"PROTOC={protoc} cargo build --quiet --target-dir target")
    return [str(folder / "target/debug/client")]


def kubernetes(cache: Path) -> list[str]:
    # Patroni brings urllib3.
    return [str(virtualenv(cache) / "bin/python"), "-B", str(APPS / "with_kubernetes.py")]


def apiserver(cache: Path, version: str = KUBERNETES) -> list[str]:
    # Kubernetes takes its libraries from folders that its module does not contain. They are published as v0.
    fetch = f'cat "$(go list -m -f {{{{.GoMod}}}} k8s.io/kubernetes@{version})" >upstream.mod'
    upstream = (build(cache / f"kubernetes-{version}", {}, fetch) / "upstream.mod").read_text()
    module = go_module(f"k8s.io/kubernetes {version}")
    for library in re.findall(r"(\S+) => \./staging", upstream):
        module += f"replace {library} => {library} {version.replace('v1', 'v0')}\n"
    # It is not optimised, which saves minutes.
    script = (
        "CGO_ENABLED=0 go build -mod=mod '-gcflags=all=-N -l -dwarf=false' "
        f"'-ldflags=-w -X k8s.io/component-base/version.gitVersion={version}' k8s.io/kubernetes/cmd/kube-apiserver"
    )
    return [str(build(cache / f"apiserver-{version}", {"go.mod": module}, script) / "kube-apiserver")]


PROGRAMS: dict[str, Callable[[Path], list[str]]] = {
    program.__name__: program
    for program in (go, jetcd, node, python, naive_etcd3, aetcd, etcd3gw, patroni, rust, kubernetes, apiserver)
}
