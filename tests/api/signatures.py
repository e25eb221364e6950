"""Writes the types and signatures in rustdoc's JSON as text, without the names of parameters."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from crates import Json


def enclosed(start: str, parts: Iterable[str], end: str) -> str:
    """A list in brackets, or nothing if it is empty."""
    text = ", ".join(parts)
    return text and f"{start}{text}{end}"


class Signatures:
    """The signatures of one crate. `name_of` names the item with an ID."""

    def __init__(self, name_of: Callable[[int], str]) -> None:
        self.name_of = name_of

    def type(self, type: Json) -> str:
        match type:
            case {"resolved_path": path}:
                return self.path(path)
            case {"generic": name} | {"primitive": name}:
                return str(name)
            case {"borrowed_ref": to}:
                lifetime = f"{to['lifetime']} " if to["lifetime"] else ""
                return f"&{lifetime}{'mut ' * to['is_mutable']}{self.type(to['type'])}"
            case {"tuple": types}:
                return f"({', '.join(map(self.type, types))})"
            case {"slice": element}:
                return f"[{self.type(element)}]"
            case {"array": array}:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case {"impl_trait": bounds}:
                return f"impl {self.bounds(bounds)}"
            case {"dyn_trait": {"traits": traits}}:
                return f"dyn {' + '.join(sorted(self.path(each['trait']) for each in traits))}"
            case {"function_pointer": {"sig": sig}}:
                return f"fn{self.call((type for _, type in sig['inputs']), sig['output'])}"
            case {"qualified_path": path}:
                return f"{self.type(path['self_type'])}::{path['name']}{self.arguments(path['args'])}"
        raise SystemExit(f"tests/api/signatures.py does not know the type {type}")

    def path(self, path: Json) -> str:
        return self.name_of(path["id"]) + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        match arguments:
            case {"parenthesized": call}:
                return self.call(call["inputs"], call["output"])
            case {"angle_bracketed": {"args": args, "constraints": constraints}}:
                named = [f"{each['name']} = {self.argument(each['binding'])}" for each in constraints]
                return enclosed("<", [*map(self.argument, args), *named], ">")
        return ""

    def argument(self, argument: Json) -> str:
        match argument:
            case {"type": type} | {"equality": {"type": type}}:
                return self.type(type)
            case {"constraint": bounds}:
                return f"impl {self.bounds(bounds)}"
            case {"lifetime": text} | {"const": {"expr": text}}:
                return str(text)
        raise SystemExit(f"tests/api/signatures.py does not know the argument {argument}")

    def call(self, inputs: Iterable[Json], output: Json) -> str:
        return f"({', '.join(map(self.type, inputs))})" + (f" -> {self.type(output)}" if output else "")

    def bounds(self, bounds: Json) -> str:
        return " + ".join(sorted(map(self.bound, bounds)))

    def bound(self, bound: Json) -> str:
        match bound:
            case {"trait_bound": {"trait": trait, "modifier": modifier}}:
                return ("?" if modifier == "maybe" else "") + self.path(trait)
            case {"use": captured}:
                return f"use<{', '.join(name for each in captured for name in each.values())}>"
        return str(bound["outlives"])

    def generics(self, generics: Json) -> str:
        """The parameters, then their bounds, whether those stand beside them or after `where`."""
        names, bounds = [], []
        for parameter in generics["params"]:
            of_type = parameter["kind"].get("type", {})
            if not of_type.get("is_synthetic"):
                default = of_type.get("default")
                names.append(parameter["name"] + (f" = {self.type(default)}" if default else ""))
                bounds += [f"{parameter['name']}: {self.bound(bound)}" for bound in of_type.get("bounds", [])]
        for predicate in generics["where_predicates"]:
            if bounded := predicate.get("bound_predicate"):
                bounds += [f"{self.type(bounded['type'])}: {self.bound(bound)}" for bound in bounded["bounds"]]
        return enclosed("<", [*names, *sorted(bounds)], ">")

    def function(self, function: Json) -> str:
        sig = function["sig"]
        inputs = [{"generic": f"self: {self.type(type)}"} if name == "self" else type for name, type in sig["inputs"]]
        text = self.generics(function["generics"]) + self.call(inputs, sig["output"])
        return f"{'async ' * function['header']['is_async']}fn{text}"
