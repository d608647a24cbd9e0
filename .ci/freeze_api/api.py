"""Reads rustdoc's JSON: the items of the libraries, and the paths under which users reach them."""

import json
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any

FORMAT_VERSION = 61

# rustdoc gives the module that defines a foreign item, which may be private. The item is taken to be public in the
# longest of these that contains that module, or else at the top of its crate or in a top module of `std`.
PUBLIC_MODULES = """
    std::os::fd std::os::unix::net std::sync::atomic std::sync::mpsc
    http::header hyper::body hyper::rt hyper::upgrade hyper_util::client::legacy::connect hyper_util::rt
    object_store::path opentelemetry_sdk::trace prost::encoding serde::de tokio_rustls::client tokio_rustls::server
    tokio::io tokio::net tokio::runtime tokio::sync tokio::sync::mpsc tokio::sync::oneshot tokio::task tokio::time
    tonic::body tonic::client tonic::codec tonic::codegen tonic::metadata tonic::service tonic::service::interceptor
    tonic::transport
""".split()
ELSEWHERE = {"prometheus::metrics::Collector": "prometheus::core::Collector"}
FACADES = {"alloc": "std", "core": "std", "clap_builder": "clap", "serde_core": "serde", "futures_core": "tokio_stream"}


def tagged(value: Json) -> tuple[str, Json]:
    """The name and the content of an enum's variant."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def is_hidden(item: Json) -> bool:
    return any("doc(hidden)" in str(attribute) for attribute in item["attrs"])


class Crate:
    def __init__(self, file: Path) -> None:
        described = json.loads(file.read_text(encoding="utf-8"))
        if described["format_version"] != FORMAT_VERSION:
            sys.exit(f"{file} has format {described['format_version']}, not {FORMAT_VERSION}: use Rust 1.100")
        self.name = file.stem
        self.root: int = described["root"]
        self.items: dict[int, Json] = {int(key): item for key, item in described["index"].items()}
        self.summaries: dict[int, Json] = {int(key): item for key, item in described["paths"].items()}
        for item in self.items.values():
            if item["name"] == "type":
                item["name"] = "r#type"

    def visible(self, numbers: list[int]) -> list[Json]:
        return [self.items[number] for number in numbers if number in self.items and not is_hidden(self.items[number])]


@dataclass(frozen=True)
class Definition:
    """Identifies an item across crates."""

    path: tuple[str, ...]
    kind: str

    @staticmethod
    def of(crate: Crate, number: int) -> "Definition":
        summary = crate.summaries.get(number, {"path": [crate.name, str(number)], "kind": "private"})
        return Definition(tuple(summary["path"]), summary["kind"])


class Api:
    def __init__(self, files: list[Path]) -> None:
        self.crates = {file.stem: Crate(file) for file in files}
        self.items: dict[Definition, tuple[Crate, Json]] = {
            Definition.of(crate, number): (crate, item)
            for crate in self.crates.values()
            for number, item in crate.items.items()
            if item["crate_id"] == 0
        }
        self.paths: dict[Definition, list[str]] = defaultdict(list)
        for crate in self.crates.values():
            self.walk(Definition.of(crate, crate.root), crate.name)

    def walk(self, module: Definition, path: str) -> None:
        for name, child in self.children(module):
            self.paths[child].append(f"{path}::{name}")
            if child.kind == "module" and child in self.items:
                self.walk(child, f"{path}::{name}")

    def children(self, module: Definition) -> list[tuple[str, Definition]]:
        crate, item = self.items[module]
        named: list[tuple[str, Definition]] = []
        globbed: list[tuple[str, Definition]] = []
        for child in crate.visible(item["inner"]["module"]["items"]):
            kind, inner = tagged(child["inner"])
            if kind == "use" and inner["is_glob"]:
                globbed += self.children(Definition.of(crate, inner["id"]))
            elif kind == "use":
                target = Definition.of(crate, inner["id"])
                if target not in self.items or not is_hidden(self.items[target][1]):
                    named.append((inner["name"], target))
            elif child["visibility"] == "public":
                named.append((child["name"], Definition.of(crate, child["id"])))
        shadowed = {(name, child.kind) for name, child in named}
        return named + [(name, child) for name, child in globbed if (name, child.kind) not in shadowed]

    def path(self, item: Definition) -> str | None:
        """The usual path of an item, unless users cannot name it."""
        crate, *modules, name = item.path
        if crate in self.crates:
            paths = self.paths.get(item, [])
            return min(paths, key=lambda path: (not path.startswith(f"{crate}::"), len(path), path), default=None)
        crate = FACADES.get(crate, crate)
        defined = "::".join([crate, *modules, ""])
        if defined + name in ELSEWHERE:
            return ELSEWHERE[defined + name]
        public = [module for module in PUBLIC_MODULES if defined.startswith(f"{module}::")]
        return max(public, key=len, default=f"std::{modules[0]}" if crate == "std" else crate) + f"::{name}"
