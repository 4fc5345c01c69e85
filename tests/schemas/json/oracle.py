"""Compares Hutong's verdicts with those of Python's jsonschema: oracle.py PAIRS SEED COMMAND..."""

import contextlib
import json
import subprocess
import sys
import warnings
from collections import Counter
from random import Random
from typing import Any

import hypothesis
from generate import DRAFTS, Generator, Schema, value
from hypothesis_jsonschema import from_schema
from jsonschema.validators import validator_for

# Values that are made for a schema take long, so only each of so many pairs gets some.
PAIRS_FOR_EACH_SEARCH = 25


def searched_values(schema: Schema, seed: int) -> list[object]:
    """Values that hypothesis-jsonschema makes for a schema. It knows no recursion, and no draft after 7."""
    found: list[object] = []
    phases = [hypothesis.Phase.generate]

    @hypothesis.seed(seed)
    @hypothesis.settings(max_examples=10, database=None, deadline=None, phases=phases, suppress_health_check=list(hypothesis.HealthCheck))
    @hypothesis.given(hypothesis.strategies.data())
    def collect(data: hypothesis.strategies.DataObject) -> None:
        found.append(data.draw(from_schema({**schema, "$schema": DRAFTS[4 if schema["$schema"] == DRAFTS[4] else 7]})))

    # What it can't do for a schema only leaves fewer values.
    with contextlib.suppress(Exception), warnings.catch_warnings():
        warnings.simplefilter("ignore")
        collect()
    return [one for one in found if is_portable(one)]


def is_portable(item: object) -> bool:
    """Whether a value means the same to both. Python has exact large integers, its `$` also matches before a last line
    feed, and in draft 4 it doesn't take 1.0 as an integer."""
    match item:
        case list():
            return all(map(is_portable, item))
        case dict():
            return all(map(is_portable, [*item, *item.values()]))
        case str():
            return not item.endswith("\n")
        case float():
            return not item.is_integer() and abs(item) > 1e-300
        case int():
            return abs(item) < 2**52
    return True


def loosened(schema: Any) -> Any:  # noqa: ANN401
    """A reader with the two documented rules applied: `oneOf` as `anyOf`, and no need for a property with a default."""
    if isinstance(schema, list):
        return [loosened(item) for item in schema]
    if not isinstance(schema, dict):
        return schema
    schema = {keyword: loosened(inner) for keyword, inner in schema.items()}
    if "oneOf" in schema:
        schema["allOf"] = [*schema.get("allOf", []), {"anyOf": schema.pop("oneOf")}]
    if "required" in schema:
        schema["required"] = [name for name in schema["required"] if "default" not in schema.get("properties", {}).get(name, {})]
    return schema


def verdicts(schema: Schema, values: list[object]) -> list[bool]:
    validator = validator_for(schema)(schema)
    return [validator.is_valid(one) for one in values]


def has_known_difference(schema: Schema) -> bool:
    """In draft 2019-09, Python's `unevaluatedProperties` misses what a schema in `additionalProperties` has evaluated, and its
    `unevaluatedItems` counts what `contains` has matched. Hutong does the latter too."""
    return schema["$schema"] == DRAFTS[2019] and "unevaluated" in json.dumps(schema)


def judge(case: dict[str, Any], answers: list[dict[str, Any]], counts: Counter[str]) -> list[str]:
    schemas, values = case["schemas"], case["values"]
    fits = [verdicts(schema, values) for schema in schemas]
    faults = []
    for own, (reader, answer) in enumerate(zip(schemas, answers, strict=True)):
        for one, is_valid, mismatch in zip(values, fits[own], answer["mismatches"], strict=True):
            counts["valid values" if is_valid else "invalid values"] += 1
            if is_valid != (mismatch is None):
                faults.append(f"{json.dumps(reader)} on {json.dumps(one)}: Python says {is_valid}, Hutong says {mismatch}")
        pair = f"the reader {json.dumps(reader)} with the writer {json.dumps(schemas[1 - own])}"
        unread = [one for one, written, read in zip(values, fits[1 - own], fits[own], strict=True) if written and not read]
        if answer["strict"]:
            counts["refusals that a value confirms" if unread else "other refusals"] += 1
            continue
        counts["compatible pairs"] += 1
        counts["compatible only by the rules on defaults and oneOf"] += bool(unread)
        if answer["lenient"]:
            faults.append(f"{pair}: only the lenient policy says {answer['lenient']}")
        if not all(verdicts(loosened(reader), unread)):
            faults.append(f"{pair} is called compatible, but doesn't read all of {json.dumps(unread)}")
    return faults


def main() -> None:
    pairs, seed, command = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:]
    dice = Random(seed)
    counts: Counter[str] = Counter()
    cases = []
    while len(cases) < pairs:
        schemas = Generator(dice, dice.choice(list(DRAFTS))).pair()
        if any(map(has_known_difference, schemas)):
            continue
        values = [value(dice) for _ in range(60)]
        if len(cases) % PAIRS_FOR_EACH_SEARCH == 0:
            values += [one for schema in schemas for one in searched_values(schema, seed)]
        counts["values from hypothesis-jsonschema"] += len(values) - 60
        cases.append({"schemas": schemas, "values": values})
    lines = "".join(json.dumps(case) + "\n" for case in cases)
    answers = subprocess.run(command, input=lines, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
    faults = [fault for case, answer in zip(cases, answers, strict=True) for fault in judge(case, json.loads(answer), counts)]
    for name, count in sorted(counts.items()):
        print(f"{count:8} {name}")
    print(*sorted(faults, key=len)[:10], f"{len(faults):8} disagreements", sep="\n")
    sys.exit(bool(faults))


if __name__ == "__main__":
    main()
