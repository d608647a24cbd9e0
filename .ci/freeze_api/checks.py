"""Turns the items of one crate into checks. The macros are in cli/tests/api/frozen_api.rs."""

import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

from api import Api, Crate, Definition, Json, is_hidden, tagged
from syntax import Generics, Imports, Printer, angled

# The changelog asks for a `_` arm on these.
GROWING_ENUMS = {"keel_core::Input", "keel_core::Output", "keel_core::Note", "keel_server::config::LogOutput"}
AUTO_TRAITS = {"Send", "Sync", "Unpin", "UnwindSafe", "RefUnwindSafe"}
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
# rustdoc does not know whether a future or an `impl Trait` is `Send`. Such a line stays if it holds at the release.
PROBE = "is_send("


def is_unnameable(text: str) -> bool:
    return re.search(r"(?<![\w'])_(?!\w)", text) is not None


def scoped(generics: Generics, body: str, inputs: str = "", output: str = "", keyword: str = "") -> str:
    return f"check! {{ {keyword}fn f{generics.declared()}({inputs}){output}{generics.where()} {{ {body} }} }}"


def has_type(generics: Generics, value: str, type_name: str, inputs: str = "") -> str:
    if generics == Generics() and not is_unnameable(type_name):
        return f"const _: {type_name} = {value};"
    return scoped(generics, f"let _: {type_name} = {value};", inputs)


def implements(generics: Generics, subject: str, bounds: str) -> str:
    if generics == Generics():
        return f"implements!({subject}: {bounds});"
    declared, where = generics.declared(), generics.where()
    need = f"trait Has{declared}: {bounds}{where} {{}}"
    return f"check! {{ {need} impl{declared} Has{generics.applied()} for {subject}{where} {{}} }}"


class Checks:
    def __init__(self, api: Api, crate: Crate) -> None:
        self.api, self.crate = api, crate
        self.print = Printer(api, crate, Imports())

    def lines(self) -> list[str]:
        own = [item for item in self.api.paths if item.path[0] == self.crate.name and item.kind != "module"]
        items = sorted(((str(self.api.path(item)), self.api.items[item][1]) for item in own), key=lambda it: it[0])
        checks = [line for path, item in items for line in self.item(path, item)] + sorted(self.trait_impls())
        return ["use crate::*;", *self.print.imports.lines(), "", *sorted(self.paths()), *checks]

    def paths(self) -> Iterator[str]:
        """Each path exists, and the paths of one item go on meaning one item."""
        groups: dict[str, set[str]] = defaultdict(set)
        for item, paths in self.api.paths.items():
            for path in (path for path in paths if path.startswith(f"{self.crate.name}::")):
                module, name = path.rsplit("::", 1)
                usual = path if item.kind == "module" else str(self.api.path(item))
                home, usual_name = usual.rsplit("::", 1)
                groups[f"{module} = {home}" if home != module and usual_name == name else module].add(name)
        return (f"paths!({modules} => {', '.join(sorted(names))});" for modules, names in groups.items())

    def item(self, path: str, item: Json) -> Iterator[str]:
        match tagged(item["inner"]):
            case "struct" | "enum", inner:
                yield from self.shape(path, item)
                for block in self.crate.visible(inner["impls"]):
                    if not block["inner"]["impl"]["trait"]:
                        yield from self.inherent_impl(block["inner"]["impl"])
            case "trait", inner:
                yield from self.trait_for_callers(self.print.name(item["id"]), inner)
                blocks = (it["inner"]["impl"] for it in self.crate.visible(inner["implementations"]))
                # Users cannot implement what is implemented for all types.
                if not any("generic" in block["for"] and not self.has_hidden_bound(block) for block in blocks):
                    yield self.trait_for_implementers(self.print.name(item["id"]), inner)
            case "function", inner:
                yield from self.function(self.print, Generics(), path, inner)
            case "constant", inner:
                yield has_type(Generics(), path, self.print.type(inner["type"]))
            case "static", inner:
                yield scoped(Generics(), f"has_type!(&{path}, {self.print.type(inner['type'])});")
            case "type_alias", inner:
                meaning = self.print.type(inner["type"])
                # An alias does not declare the bounds that its meaning needs.
                needed = tuple(map(": ".join, re.findall(r"<(\w+) as (\w+)>", meaning)))
                generics = self.print.generics(inner["generics"]) + Generics(predicates=needed)
                yield scoped(generics, f"has_type!(it, {meaning});", f"it: &{path}{generics.applied()}")
            case kind, _ if kind != "macro":
                raise ValueError(f"{path}: no check for a {kind}")

    def shape(self, path: str, item: Json) -> Iterator[str]:
        """The fields of a struct, or the variants of an enum."""
        kind, inner = tagged(item["inner"])
        name, generics = self.print.name(item["id"]), self.print.generics(inner["generics"])
        printer = replace(self.print, own=name + generics.applied())
        if kind == "struct":
            fields = self.fields(printer, item)
            if fields != " { .. }":
                yield scoped(generics, f"fields!(it, {name}{fields});", f"it: &{printer.own}")
            return
        variants = self.crate.visible(inner["variants"])
        grows = path in GROWING_ENUMS or "non_exhaustive" in item["attrs"] or len(variants) < len(inner["variants"])
        arms = ", ".join(variant["name"] + self.fields(printer, variant) for variant in variants)
        yield scoped(generics, f"variants!(it, {name} {{ {arms} }}{', _' if grows else ''});", f"it: &{printer.own}")
        for variant in variants:
            if number := variant["inner"]["variant"]["discriminant"]:
                yield f"const _: () = assert!({name}::{variant['name']} as i128 == {number['value']});"

    def fields(self, printer: Printer, item: Json) -> str:
        kind, inner = tagged(tagged(item["inner"])[1]["kind"])
        grows = "non_exhaustive" in item["attrs"]
        if inner is None:
            return " { .. }" if grows else ""
        numbers = inner if kind == "tuple" else inner["fields"]
        fields = self.crate.visible(numbers)
        grows |= len(fields) < len(numbers) or (kind != "tuple" and inner["has_stripped_fields"])
        words = [f"{field['name']}: {printer.type(field['inner']['struct_field'])}" for field in fields]
        return f" {{ {'.. ' if grows else ''}{', '.join(words)}".rstrip() + " }"

    def inherent_impl(self, block: Json) -> Iterator[str]:
        printer = replace(self.print, own=replace(self.print, elided="'own").type(block["for"]))
        generics = printer.generics(block["generics"]) + Generics(("'own",) if "'own" in printer.own else ())
        owner = printer.own if printer.own.isidentifier() else f"<{printer.own}>"
        return self.members(printer, generics, owner, block["items"])

    def members(self, printer: Printer, generics: Generics, owner: str, numbers: list[int]) -> Iterator[str]:
        for member in self.crate.visible(numbers):
            path, (kind, inner) = f"{owner}::{member['name']}", tagged(member["inner"])
            if kind == "function":
                yield from self.function(printer, generics, path, inner)
            elif kind == "assoc_const":
                yield has_type(generics, path, printer.type(inner["type"]))
            elif inner["bounds"]:
                yield scoped(generics, f"any::<{path}>()", output=f" -> impl {printer.bounds(inner['bounds'])} + Sized")

    def function(self, printer: Printer, outer: Generics, path: str, function: Json) -> Iterator[str]:
        """A function fits a pointer of its exact type. Where that cannot be written, its like can call it."""
        header, signature, own = function["header"], function["sig"], printer.generics(function["generics"])
        generics, callee = outer + own, f"{path}::{angled(own.names())}".removesuffix("::")
        inputs = [printer.type(described) for _, described in signature["inputs"]]
        output = printer.returns(signature["output"])
        # Arguments imply bounds on their lifetimes.
        implying = ", ".join(f"_: {it}" for it in inputs if any(f"&{name} " in it for name in own.lifetimes))
        # An elided lifetime of the result is that of `self`, which is an ordinary argument here.
        borrowing, binder = replace(printer, elided="'this"), Generics()
        if inputs and signature["inputs"][0][0] == "self" and "'this" in borrowing.returns(signature["output"]):
            inputs[0], output = borrowing.type(signature["inputs"][0][1]), borrowing.returns(signature["output"])
            binder = Generics(("'this",))
        unsafe = "unsafe " if header["is_unsafe"] else ""
        pointer = f"{unsafe}fn({', '.join(inputs)}){output}"
        if not header["is_async"] and "impl " not in pointer:
            yield has_type(generics, callee, f"for<'this> {pointer}" if binder.lifetimes else pointer, implying)
            if not header["is_const"]:
                return
        if is_unnameable(pointer):
            print(f"{path}: only its name is checked, since users cannot name its types", file=sys.stderr)
            yield scoped(generics, f"let _ = {callee};")
            return
        generics += binder
        arguments = ", ".join(f"a{at}: {type_name}" for at, type_name in enumerate(inputs))
        call = f"{callee}({', '.join(f'a{at}' for at in range(len(inputs)))})"
        keyword = "async " if header["is_async"] else "const " if header["is_const"] else ""
        yield scoped(generics, call + (".await" if header["is_async"] else ""), arguments, output, keyword + unsafe)
        if header["is_async"] or "impl " in output:
            sendable = Generics(predicates=tuple(f"{name}: Send + Sync" for name in generics.parameters if name.isidentifier()))
            yield scoped(generics + sendable, f"{PROBE}{call})", arguments.replace(": impl ", ": impl Send + "), "", unsafe)

    def trait_for_callers(self, name: str, trait: Json) -> Iterator[str]:
        printer = replace(self.print, own="This")
        own = printer.generics(trait["generics"])
        name += own.applied()
        generics = own + Generics((), ("This",), (f"This: {name}",))
        if trait["bounds"]:
            yield implements(generics, "This", printer.bounds(trait["bounds"]))
        if trait["is_dyn_compatible"]:
            types = [it["name"] for it in self.crate.visible(trait["items"]) if "assoc_type" in it["inner"]]
            arguments = angled([*own.lifetimes, *own.names(), *(f"{it} = This::{it}" for it in types)])
            yield scoped(generics, "", f"_: &dyn {name.split('<')[0]}{arguments}")
        yield from self.members(printer, generics, f"<This as {name}>", trait["items"])

    def trait_for_implementers(self, name: str, trait: Json) -> str:
        """A type that has only the supertraits and the required items, and whose associated types have only their bounds."""
        own = self.print.generics(trait["generics"])
        name += own.applied()
        generics = own + Generics((), ("This",), (f"Self: {self.print.bounds(trait['bounds'])}",))
        items = []
        for member in (self.crate.items[number] for number in trait["items"]):
            match tagged(member["inner"]):
                case "assoc_type", inner:
                    parameter = f"Own{member['name']}"
                    generics += Generics((), (parameter,), (f"{parameter}: {self.print.bounds(inner['bounds'])}",))
                    items.append(f"type {member['name']} = {parameter};")
                case "assoc_const", inner if inner["value"] is None:
                    items.append(f"const {member['name']}: {self.print.type(inner['type'])} = panic!();")
                case "function", inner if not inner["has_body"]:
                    items.append(self.required_method(member["name"], inner))
        body = "".join(f"\n    {item}" for item in items)
        head = f"impl{generics.declared()} {name} for Own<({', '.join(generics.names())},)>{generics.where()}"
        return f"check! {{ struct Own<T>(*mut T); {head} {{{body}\n}} }}"

    def required_method(self, name: str, function: Json) -> str:
        generics, signature = self.print.generics(function["generics"]), function["sig"]
        inputs = [f"{'self' if it == 'self' else '_'}: {self.print.type(described)}" for it, described in signature["inputs"]]
        output = self.print.returns(signature["output"])
        body = "std::future::pending()" if output.startswith(" -> impl Future") else "any()"
        keyword = "async " if function["header"]["is_async"] else ""
        return f"{keyword}fn {name}{generics.declared()}({', '.join(inputs)}){output}{generics.where()} {{ {body} }}"

    def trait_impls(self) -> Iterator[str]:
        groups: dict[tuple[Generics, str], set[str]] = defaultdict(set)
        for _, item in sorted(self.crate.items.items()):
            block = item["inner"].get("impl")
            if not block or not block["trait"] or block["is_negative"] or is_hidden(item):
                continue
            if item["crate_id"] != 0 or Definition.of(self.crate, block["trait"]["id"]).path[-1] in UNSTABLE_TRAITS:
                continue
            if block["blanket_impl"]:
                if not self.has_hidden_bound(block):
                    continue
                # Users cannot derive this from the bound, so it is a promise about each type.
                block = block | {"generics": self.declared_generics(block)}
            generics, subject, bound = self.trait_impl(block)
            if not is_unnameable(f"{subject} {bound} {generics.where()}"):
                groups[generics, subject].add(bound)
        for (generics, subject), bounds in groups.items():
            bounds = bounds - AUTO_TRAITS | {"AllAuto"} if AUTO_TRAITS <= bounds else bounds
            yield implements(generics, subject, " + ".join(sorted(bounds)))

    def has_hidden_bound(self, block: Json) -> bool:
        # A printer of its own, so that the names in the bounds are not imported.
        return is_unnameable(replace(self.print, imports=Imports()).generics(block["generics"]).where())

    def declared_generics(self, block: Json) -> Json:
        """The generics in the declaration of the type that a block is for."""
        return tagged(self.crate.items[block["for"]["resolved_path"]["id"]]["inner"])[1]["generics"]

    def trait_impl(self, block: Json) -> tuple[Generics, str, str]:
        printer = replace(self.print, elided="'own")
        printer = replace(printer, own=printer.type(block["for"]))
        generics = printer.generics(block["generics"])
        if block["is_synthetic"]:
            # An auto trait comes without the bounds of the type itself.
            declared = printer.generics(self.declared_generics(block))
            generics += Generics(predicates=tuple(it for it in declared.predicates if "?Sized" not in it))
        types = [it for it in self.crate.visible(block["items"]) if "assoc_type" in it["inner"]]
        bindings = [f"{it['name']} = {printer.type(it['inner']['assoc_type']['type'])}" for it in types]
        bound = printer.path(block["trait"], *(it for it in bindings if not is_unnameable(it)))
        return generics + Generics(("'own",) if "'own" in printer.own + bound else ()), printer.own, bound
