"""Writes Rust code that uses each public item of a release with its types, so that it stops compiling if one changes.

In a checkout of the release:

    RUSTC_BOOTSTRAP=1 cargo rustdoc --lib --all-features -- -Z unstable-options --output-format json
    python3 generate.py target/doc/quorate.json >api.rs

It reads version 57 of rustdoc's JSON, which Rust 1.95 writes.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Node = dict[str, Any]

# Traits that no program can name, or that say nothing to one.
UNUSABLE = {"Freeze", "UnsafeUnpin", "StructuralPartialEq", "Drop"}
# Traits with a hidden item that an implementation needs.
SEALED = {"StreamValue", "KeyPrefix", "AsValue", "Countable", "KeyRange", "Updatable", "Argument", "AsTableType", "KeyBounds"}
# A bound that is not exported, so that no program can repeat it.
UNNAMED = "quorate::FromRedb<"
# These modules only group the names of the root, where rustdoc hides them.
TOPIC = re.compile(r"(quorate::(?:encryption|errors|files|history|members|monitoring|pages|tables|values))::(\w+)")
NO_GENERICS: Node = {"params": [], "where_predicates": []}


def angled(parts: list[str], before: str = "") -> str:
    return f"{before}<{', '.join(parts)}>" if parts else ""


class Crate:
    """The items of the crate, and their types as Rust code."""

    def __init__(self, docs: Node) -> None:
        self.docs = docs
        self.topics: dict[str, list[str]] = {}
        public = {}
        for path, item in self.walk(self.item(docs["root"]), "quorate"):
            if in_topic := TOPIC.fullmatch(path):
                self.topics.setdefault(in_topic[1], []).append(in_topic[2])
            public[f"quorate::{in_topic[2]}" if in_topic else path] = item
        self.public = sorted(public.items())
        self.names = {item["id"]: path for path, item in self.public}
        # The type that `Self` stands for.
        self.own = "Self"

    def item(self, number: int) -> Node:
        found: dict[str, Any] = self.docs["index"][str(number)]
        return found

    def walk(self, module: Node, path: str) -> Iterator[tuple[str, Node]]:
        for item in map(self.item, module["inner"]["module"]["items"]):
            name = item["name"]
            if use := item["inner"].get("use"):
                name, item = use["name"], self.item(use["id"])
            if "module" in item["inner"]:
                yield from self.walk(item, f"{path}::{name}")
            else:
                yield f"{path}::{name}", item

    def path(self, path: Node, more: tuple[str, ...] = ()) -> str:
        name = self.names.get(path["id"])
        if name is None:
            crate, *rest = self.docs["paths"][str(path["id"])]["path"]
            modules = rest[: 2 if "atomic" in rest else 1]
            name = "::".join(["std", *modules, rest[-1]] if crate in ("std", "core", "alloc") else [crate, rest[-1]])
            if crate == "serde_core":
                name = "::".join(["serde", *rest])
        return name + self.arguments(path["args"], more)

    def arguments(self, args: Node | None, more: tuple[str, ...] = ()) -> str:
        if args and (call := args.get("parenthesized")):
            return f"({', '.join(map(self.type, call['inputs']))}){self.result(call['output'])}"
        listed = args["angle_bracketed"] if args else {"args": [], "constraints": []}
        parts = [arg.get("lifetime") or (self.type(arg["type"]) if "type" in arg else arg["const"]["expr"])
                 for arg in listed["args"]]  # fmt: skip
        for bound in listed["constraints"]:
            name = bound["name"] + self.arguments(bound["args"])
            if equality := bound["binding"].get("equality"):
                parts.append(f"{name} = {self.type(equality['type'])}")
            else:
                parts.append(f"{name}: {self.bounds(bound['binding']['constraint'])}")
        return angled([*parts, *more])

    def result(self, output: Node | None) -> str:
        return f" -> {self.type(output)}" if output else ""

    def trait(self, bound: Node) -> str:
        each = angled([param["name"] for param in bound["generic_params"]], "for")
        return f"{each} {'?' * (bound.get('modifier') == 'maybe')}{self.path(bound['trait'])}".strip()

    def bounds(self, bounds: list[Node]) -> str:
        usable = (bound for bound in bounds if "use" not in bound)
        return " + ".join(bound.get("outlives") or self.trait(bound["trait_bound"]) for bound in usable)

    def type(self, node: Node) -> str:
        [(kind, it)] = node.items()
        match kind:
            case "resolved_path":
                return self.path(it)
            case "generic" | "primitive":
                return self.own if it == "Self" else it
            case "tuple":
                return f"({', '.join(map(self.type, it))}{',' * (len(it) == 1)})"
            case "slice":
                return f"[{self.type(it)}]"
            case "array":
                return f"[{self.type(it['type'])}; {it['len']}]"
            case "borrowed_ref":
                to = self.type(it["type"])
                to = f"({to})" if " + " in to and to.startswith(("dyn ", "impl ")) else to
                return f"&{it['lifetime'] + ' ' if it['lifetime'] else ''}{'mut ' * it['is_mutable']}{to}"
            case "raw_pointer":
                return f"*{'mut' if it['is_mutable'] else 'const'} {self.type(it['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(it)}"
            case "dyn_trait":
                return "dyn " + " + ".join([*map(self.trait, it["traits"]), *filter(None, [it["lifetime"]])])
            case "qualified_path":
                of = f"<{self.type(it['self_type'])} as {self.path(it['trait'])}>"
                return f"{of}::{it['name']}{self.arguments(it['args'])}"
        raise ValueError(f"a type of an unknown kind: {node}")

    def generics(self, *all_of_them: Node) -> tuple[str, str]:
        """The parameters, and the clause with `where`."""
        lifetimes, others, clauses = [], [], []
        for generics in all_of_them:
            for param in generics["params"]:
                [(kind, it)] = param["kind"].items()
                if kind == "lifetime":
                    lifetimes.append(param["name"])
                elif kind == "const":
                    others.append(f"const {param['name']}: {self.type(it['type'])}")
                elif not it["is_synthetic"]:
                    others.append(f"{param['name']}: {self.bounds(it['bounds'])}".removesuffix(": "))
            for clause in filter(None, (clause.get("bound_predicate") for clause in generics["where_predicates"])):
                each = angled([param["name"] for param in clause["generic_params"]], "for")
                clauses.append(f"{each} {self.type(clause['type'])}: {self.bounds(clause['bounds'])}".strip())
        return angled(lifetimes + others), f" where {', '.join(clauses)}" * bool(clauses)

    def function(self, parameters: str, body: str, *generics: Node, result: str = "") -> str:
        names, clause = self.generics(*generics)
        return f"fn f{names}({parameters}){result}{clause} {{ {body} }}"

    def call(self, path: str, function: Node, outer: Node = NO_GENERICS) -> str:
        inputs, output = function["sig"]["inputs"], function["sig"]["output"]
        parameters = ", ".join(f"a{i}: {self.type(of)}" for i, (_, of) in enumerate(inputs))
        kinds = [(param["name"], param["kind"]) for param in function["generics"]["params"]]
        named = [name for name, kind in kinds if "const" in kind or kind.get("type", {}).get("is_synthetic") is False]
        call = f"{path}{angled(named, '::')}({', '.join(f'a{i}' for i in range(len(inputs)))})"
        call = f"unsafe {{ {call} }}" if function["header"]["is_unsafe"] else call
        result = self.type(output) if output else "()"
        body = f"let _: {'_' if 'impl ' in result else result} = {call};"
        text = self.function(parameters, body, outer, function["generics"])
        return f"const {text}" if function["header"]["is_const"] else text

    def fields(self, kind: Node | str) -> tuple[list[tuple[str, str]], bool]:
        """The names and types of the public fields, and whether there are no others."""
        if isinstance(kind, str):
            return [], True
        [(shape, it)] = kind.items()
        numbers = it if shape == "tuple" else it["fields"]
        found = [self.item(number) for number in numbers if number is not None]
        is_all = None not in numbers if shape == "tuple" else not it["has_stripped_fields"]
        return [(field["name"], self.type(field["inner"]["struct_field"])) for field in found], is_all

    def pattern(self, path: str, item: Node, kind: Node | str) -> tuple[str, str]:
        """A pattern, and statements that check the types of its fields. It has `..` only if a program needs that."""
        fields, is_all = self.fields(kind)
        parts = [f"{name}: x{i}" for i, (name, _) in enumerate(fields)]
        parts += [".."] * (not is_all or "non_exhaustive" in item["attrs"])
        checks = " ".join(f"let _: &{of} = x{i};" for i, (_, of) in enumerate(fields))
        return f"{path} {{ {', '.join(parts)} }}", checks

    def data(self, path: str, item: Node) -> Iterator[str]:
        [(kind, it)] = item["inner"].items()
        whole = f"x: &{path}{angled([param['name'] for param in it['generics']['params']])}"
        if kind == "struct":
            pattern, checks = self.pattern(path, item, it["kind"])
            yield self.function(whole, f"let {pattern} = x; {checks}", it["generics"])
            return
        variants = map(self.item, it["variants"])
        arms = [self.pattern(f"{path}::{v['name']}", v, v["inner"]["variant"]["kind"]) for v in variants]
        arms += [("_", "")] * ("non_exhaustive" in item["attrs"])
        lines = "".join(f"\n    {pattern} => {{ {checks} }}" for pattern, checks in arms)
        yield self.function(whole, f"match x {{{lines}\n}}", it["generics"])

    def implementations(self, numbers: list[int]) -> Iterator[str]:
        """Calls the methods, and asks for the traits."""
        traits: dict[tuple[str, str], list[str]] = {}
        for it in (self.item(number)["inner"]["impl"] for number in numbers):
            if it["blanket_impl"] or it["is_negative"]:
                continue
            self.own = self.type(it["for"])
            if it["is_synthetic"] and it["generics"]["params"]:
                # Rustdoc leaves out the bounds of the type itself.
                own = self.item(it["for"]["resolved_path"]["id"])["inner"]
                declared = next(iter(own.values()))["generics"]
                clauses = declared["where_predicates"] + it["generics"]["where_predicates"]
                it["generics"] = {"params": declared["params"], "where_predicates": clauses}
            items = list(map(self.item, it["items"]))
            if it["trait"] is None:
                for item in items:
                    path = f"<{self.own}>::{item['name']}"
                    if constant := item["inner"].get("assoc_const"):
                        yield f"const C: {self.type(constant['type'])} = {path};"
                    else:
                        yield self.call(path, item["inner"]["function"], it["generics"])
            elif it["trait"]["path"].split("::")[-1] not in UNUSABLE:
                types = [(item["name"], item["inner"].get("assoc_type")) for item in items]
                plain = [f"{n} = {self.type(of['type'])}" for n, of in types if of and not of["generics"]["params"]]
                key = (self.own, json.dumps(it["generics"]))
                traits.setdefault(key, []).append(self.path(it["trait"], tuple(plain)))
        for (self.own, generics), all_of_them in traits.items():
            # One type cannot have two bounds with different values of one associated type.
            plain = [bound for bound in all_of_them if "<" not in bound]
            for bound in filter(None, [" + ".join(plain), *(bound for bound in all_of_them if "<" in bound)]):
                # A result cannot leave a lifetime out.
                bound = re.sub(r"&(?!')", "&'static ", bound)
                yield self.function(f"x: {self.own}", "x", json.loads(generics), result=f" -> impl {bound}")

    def own_implementation(self, path: str, trait: Node) -> Iterator[str]:
        """Implements a trait with the items that it needs, and calls all its methods."""
        name = path + angled([param["name"] for param in trait["generics"]["params"]])
        needed = ""
        self.own = "Own"
        for item in map(self.item, trait["items"]):
            [(kind, it)] = item["inner"].items()
            names, clause = self.generics(it["generics"])
            if kind == "assoc_type":
                needed += f"\n    type {item['name']}{names} = Own;"
                continue
            yield self.call(f"<Own as {name}>::{item['name']}", it, trait["generics"])
            if not it["has_body"]:
                inputs = ", ".join(f"{n if n == 'self' else '_'}: {self.type(of)}" for n, of in it["sig"]["inputs"])
                result = self.result(it["sig"]["output"])
                needed += f"\n    fn {item['name']}{names}({inputs}){result}{clause} {{ unreachable!() }}"
        yield f"impl{self.generics(trait['generics'])[0]} {name} for Own {{{needed}\n}}"

    def uses(self, path: str, item: Node) -> Iterator[str]:
        [(kind, it)] = item["inner"].items()
        if self.names[item["id"]] != path:
            yield f"use {path};"
        elif kind == "function":
            yield self.call(path, it)
        elif kind == "constant":
            yield f"const C: {self.type(it['type'])} = {path};"
        elif kind == "type_alias":
            names = angled([param["name"] for param in it["generics"]["params"]])
            # The bounds of an alias are those of its parts, and rustdoc does not tell them.
            yield f"type A{names} = {path}{names};" if names else f"fn f(x: {path}){self.result(it['type'])} {{ x }}"
        elif kind == "trait":
            foreign = [n for n in it["implementations"] if not self.is_public(self.item(n)["inner"]["impl"]["for"])]
            yield from self.implementations(foreign)
            if item["name"] not in SEALED:
                yield from self.own_implementation(path, it)
        else:
            yield from self.data(path, item)
            yield from self.implementations(it["impls"])

    def is_public(self, node: Node) -> bool:
        return node.get("resolved_path", {}).get("id") in self.names


def main() -> None:
    crate = Crate(json.loads(Path(sys.argv[1]).read_text()))
    release = crate.docs["crate_version"]
    print(f"//! Each public item of release {release}, from `generate.py`. Remove a line only with an upgrade step.")
    print('#![allow(warnings, unsafe_code, clippy::all, clippy::restriction, reason = "it only has to compile")]')
    print("\n/// A type of the program's own.\n#[derive(Debug)]\nstruct Own;")
    for topic, names in sorted(crate.topics.items()):
        print(f"\n// {topic}\nconst _: () = {{ use {topic}::{{{', '.join(sorted(names))}}}; }};")
    for path, item in crate.public:
        blocks = [f"const _: () = {{ {code} }};" for code in crate.uses(path, item) if UNNAMED not in code]
        if blocks:
            print(f"\n// {path}", *blocks, sep="\n")


if __name__ == "__main__":
    main()
