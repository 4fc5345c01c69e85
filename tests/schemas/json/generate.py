"""Generates pairs of similar JSON Schemas, and values. Few names and numbers occur, so that they meet."""

import copy
from dataclasses import dataclass, field
from random import Random
from typing import Any

DRAFTS = {
    4: "http://json-schema.org/draft-04/schema#",
    6: "http://json-schema.org/draft-06/schema#",
    7: "http://json-schema.org/draft-07/schema#",
    2019: "https://json-schema.org/draft/2019-09/schema",
    2020: "https://json-schema.org/draft/2020-12/schema",
}
NAMES = ["a", "ab", "b", "c"]
PATTERNS = ["^a", "b$", "^b", "^[ac]+$"]
TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]
PLAIN = [None, True, False, -1, 0, 1, 2, 3, 4, 0.5, 1.5, "", "a", "ab", "b", "cb", "é"]

Schema = dict[str, Any]


def value(dice: Random, depth: int = 2) -> object:
    roll = dice.random()
    if depth == 0 or roll < 0.35:
        return dice.choice(PLAIN)
    if roll < 0.6:
        return [value(dice, depth - 1) for _ in range(dice.randrange(4))]
    return {name: value(dice, depth - 1) for name in dice.sample([*NAMES, "bb", "z"], dice.randrange(4))}


@dataclass(frozen=True)
class Place:
    """Where a subschema stands."""

    depth: int
    # Below `not`, `if` and `contains`, to allow more can refuse more. No `oneOf` and no default stands there, so that
    # `oracle.py` can apply the rules on these two by loosening the reader.
    is_condition: bool = False
    # Whether a property or an item lies between it and the root, so that it may refer to the root.
    is_inner: bool = False


@dataclass
class Generator:
    dice: Random
    draft: int
    may_refer: bool = False
    made: list[tuple[Schema, Place]] = field(default_factory=list)

    def pair(self) -> list[Schema]:
        """A schema, and a copy with one or two changes."""
        shared = self.schema(Place(1, is_condition=True))
        self.may_refer = True
        root = self.schema(Place(self.dice.choice([1, 2, 2, 3])))
        root.pop("$ref", None)
        root |= {"$schema": DRAFTS[self.draft], "definitions": {"shared": shared}}
        before = copy.deepcopy(root)
        for _ in range(self.dice.choice([1, 1, 2])):
            schema, place = self.dice.choice(self.made)
            self.may_refer = not place.is_condition
            keywords = [keyword for keyword in schema if keyword not in ("$schema", "definitions")]
            if keywords and self.dice.random() < 0.4:
                del schema[self.dice.choice(keywords)]
            else:
                self.add(schema, place, self.dice.choice(keywords or [""]) if self.dice.random() < 0.5 else "")
        return [before, root]

    def schema(self, place: Place) -> Schema:
        if self.may_refer and self.dice.random() < 0.1:
            is_recursive = place.is_inner and not place.is_condition and self.dice.random() < 0.5
            return {"$ref": "#" if is_recursive else "#/definitions/shared"}
        schema: Schema = {}
        self.made.append((schema, place))
        theme = self.dice.choice(self.themes(place))
        for _ in range(self.dice.randrange(1, 5)):
            self.add(schema, place, self.dice.choice(theme) if self.dice.random() < 0.8 else "")
        return schema

    def themes(self, place: Place) -> list[list[str]]:
        """Keywords that belong together."""
        plain = [["type"], ["type", "enum", "const"], ["type", "minimum", "maximum", "exclusiveMinimum", "multipleOf"]]
        plain.append(["type", "minLength", "maxLength", "pattern", "default"])
        if place.depth == 0:
            return [*plain, ["required", "minProperties", "maxProperties", "minItems", "maxItems", "uniqueItems"]]
        objects = ["properties", "properties", "required", "additionalProperties"]
        return [
            self.dice.choice(plain),
            objects,
            [*objects, "patternProperties", "propertyNames", "dependencies"],
            ["properties", "patternProperties", "allOf", "anyOf", "unevaluatedProperties"],
            ["items", "tuple", "additionalItems", "maxItems", "contains", "maxContains", "allOf", "unevaluatedItems"],
            ["allOf", "anyOf", "oneOf", "not"],
            ["if", "then", "else"],
        ]

    def add(self, schema: Schema, place: Place, keyword: str) -> None:
        dice = self.dice
        keyword = keyword or dice.choice(dice.choice(self.themes(place)))
        same = Place(max(place.depth - 1, 0), place.is_condition, place.is_inner)
        inner = Place(same.depth, place.is_condition, True)
        match keyword:
            case "type":
                schema[keyword] = dice.choice(TYPES) if dice.random() < 0.6 else dice.sample(TYPES, dice.randrange(2, 5))
            case "enum":
                schema[keyword] = [*dice.sample(PLAIN, dice.randrange(1, 4)), [value(dice, 1)]][: dice.randrange(1, 5)]
            case "const":
                schema[keyword] = value(dice, 1)
            case "default" if not place.is_condition:
                schema[keyword] = None
            case "exclusiveMinimum" if self.draft == 4:
                schema |= {"minimum": dice.randrange(3), keyword: dice.random() < 0.7}
            case "minimum" | "maximum" | "exclusiveMinimum" | "multipleOf":
                schema[keyword] = dice.choice([0.5, 1, 2, 3, 4])
            case "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties" | "maxContains":
                schema[keyword] = dice.randrange(4)
            case "pattern":
                schema[keyword] = dice.choice(PATTERNS)
            case "uniqueItems":
                schema[keyword] = True
            case "required":
                schema[keyword] = dice.sample(NAMES, dice.randrange(1, 3))
            case "properties" | "patternProperties":
                for name in dice.sample(NAMES if keyword == "properties" else PATTERNS, dice.randrange(1, 3)):
                    schema.setdefault(keyword, {})[name] = self.schema(inner)
            case "additionalProperties" | "additionalItems" | "unevaluatedProperties" | "unevaluatedItems":
                schema[keyword] = False if dice.random() < 0.6 else self.schema(inner)
            case "items" | "propertyNames":
                schema[keyword] = self.schema(inner)
            case "tuple" | "prefixItems":
                schema["prefixItems" if self.draft == 2020 else "items"] = [self.schema(inner) for _ in range(dice.randrange(1, 3))]
            case "dependencies" if dice.random() < 0.5:
                schema[keyword if self.draft <= 7 else "dependentRequired"] = {dice.choice(NAMES): [dice.choice(NAMES)]}
            case "dependencies":
                schema[keyword if self.draft <= 7 else "dependentSchemas"] = {dice.choice(NAMES): self.schema(same)}
            case "allOf" | "anyOf" | "oneOf" if keyword != "oneOf" or not place.is_condition:
                schema.setdefault(keyword, []).extend(self.schema(same) for _ in range(dice.randrange(1, 3)))
            case "not" | "if" | "contains":
                schema[keyword] = self.schema(Place(same.depth, is_condition=True))
            case "then" | "else":
                schema[keyword] = self.schema(same)
