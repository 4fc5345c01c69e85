"""Makes random .proto files and random messages for oracle.py."""

import itertools
import random
import struct
from typing import Any

from google.protobuf import json_format, message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

KEYS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string".split()
SCALARS = [*KEYS, "bytes", "float", "double"]
TEXTS = ["", "a", 'Grüße "\\\n\0', "😀", "null"]


class FileMaker:
    """Mixes maps, groups, oneofs, extensions and nested types, whose order decides the indexes of messages."""

    def __init__(self, chance: random.Random) -> None:
        self.chance = chance
        self.is_proto3 = chance.random() < 0.5
        self.counter = itertools.count(1)
        self.types: list[str] = []

    def text(self) -> str:
        package = self.chance.choice(["", "one", "one.two"])
        self.scope = f".{package}" if package else ""
        lines = [f'syntax = "proto{3 if self.is_proto3 else 2}";', f"package {package};" if package else ""]
        lines += [self.declaration(self.scope, 0) for _ in range(self.chance.randint(1, 6))]
        lines.append("message Open {}" if self.is_proto3 else "message Open { extensions 1 to max; }")
        return "\n".join(lines)

    def declaration(self, scope: str, depth: int) -> str:
        number, roll = next(self.counter), self.chance.random()
        if roll < 0.2:
            self.types.append(f"{scope}.E{number}")
            return f"enum E{number} {{ Z{number} = 0; B{number} = 9; A{number} = -1; reserved 3 to 5; }}"
        if roll < 0.4 and not self.is_proto3:
            fields = [self.field(scope, depth, self.chance.choice(["optional", "repeated"])) for _ in range(self.chance.randint(1, 3))]
            return f"extend {self.scope}.Open {{ {' '.join(fields)} }}"
        return f"message M{number} {self.body(f'{scope}.M{number}', depth + 1)}"

    def body(self, scope: str, depth: int) -> str:
        return "{\n" + "\n".join(self.member(scope, depth) for _ in range(self.chance.randint(0, max(0, 9 - 3 * depth)))) + "\n}"

    def member(self, scope: str, depth: int) -> str:
        number, roll = next(self.counter), self.chance.random()
        if roll < 0.25:
            return self.declaration(scope, depth)
        if roll < 0.45:
            return f"map<{self.chance.choice(KEYS)}, {self.type()}> map_{number} = {number};"
        if roll < 0.6:
            return f"oneof choice_{number} {{ {' '.join(self.field(scope, depth, '') for _ in range(self.chance.randint(1, 3)))} }}"
        return self.field(scope, depth, self.chance.choice(["optional", "repeated", "" if self.is_proto3 else "required"]))

    def field(self, scope: str, depth: int, label: str) -> str:
        number = next(self.counter)
        if not self.is_proto3 and self.chance.random() < 0.25:
            return f"{label} group G{number} = {number} {self.body(f'{scope}.G{number}', depth + 1)}"
        return f"{label} {self.type()} field_{number} = {number}{self.chance.choice(['', '', ' [deprecated = true]'])};"

    def type(self) -> str:
        return self.chance.choice(SCALARS + self.types * 2)


def scalar(chance: random.Random, field: FieldDescriptor) -> Any:  # noqa: ANN401
    def integer(least: int, most: int) -> int:
        return chance.choice([0, 1, least, most, chance.randint(least, most)])

    def real(layout: str, special: float) -> float:
        bits = struct.unpack(layout, chance.randbytes(struct.calcsize(layout)))[0]
        return chance.choice([0.0, 0.5, special, float("inf"), float("-inf"), bits if bits == bits else 1.0])

    if field.enum_type:
        return chance.choice(field.enum_type.values).number
    if field.type == field.TYPE_BYTES:
        return chance.randbytes(chance.randint(0, 5))
    return {
        field.CPPTYPE_INT32: integer(-(2**31), 2**31 - 1),
        field.CPPTYPE_INT64: integer(-(2**63), 2**63 - 1),
        field.CPPTYPE_UINT32: integer(0, 2**32 - 1),
        field.CPPTYPE_UINT64: integer(0, 2**64 - 1),
        field.CPPTYPE_FLOAT: real("f", 0.1),
        field.CPPTYPE_DOUBLE: real("d", 1.7976931348623157e308),
        field.CPPTYPE_BOOL: chance.random() < 0.5,
        field.CPPTYPE_STRING: chance.choice(TEXTS),
    }[field.cpp_type]


def fill_well_known(chance: random.Random, message: Message) -> bool:
    """Fills a message whose JSON allows only some values. Returns whether it is one."""
    json = {
        "Timestamp": ["0001-01-01T00:00:00Z", "9999-12-31T23:59:59.999999999Z", "1969-12-31T23:59:59.500Z", "1970-01-01T00:00:00Z"],
        "Duration": ["0s", "-0.000001s", "315576000000s", "-12.345s"],
        "FieldMask": ["", "id", "a.zipCode,b"],
        "Value": [None, 0, -2.5, "", True, False, [], {}, {"a": [None, {"b": 1e300}]}],
    }
    name = message.DESCRIPTOR.full_name.removeprefix("google.protobuf.")
    if name == "Any":
        payload = message_factory.GetMessageClass(message.DESCRIPTOR)()
        payload.Pack(payload)
        message.Pack(payload) if chance.random() < 0.5 else message.Clear()
    elif name in json:
        json_format.ParseDict(chance.choice(json[name]), message)
    return name == "Any" or name in json


def fill(chance: random.Random, message: Message, depth: int = 0) -> None:
    message.SetInParent()
    if fill_well_known(chance, message):
        return
    declared: Descriptor = message.DESCRIPTOR
    for field in [*declared.fields, *declared.file.pool.FindAllExtensions(declared)]:
        if field.is_required or (chance.random() < 0.7 and (depth < 3 or not field.message_type)):
            fill_field(chance, message, field, depth + 1)


def fill_field(chance: random.Random, message: Message, field: FieldDescriptor, depth: int) -> None:
    held = message.Extensions[field] if field.is_extension else getattr(message, field.name)
    times = range(chance.randint(1, 2))
    if field.message_type and field.message_type.GetOptions().map_entry:
        key, value = field.message_type.fields
        for _ in times:
            if value.message_type:
                fill(chance, held[scalar(chance, key)], depth)
            else:
                held[scalar(chance, key)] = scalar(chance, value)
    elif field.message_type:
        for item in [held.add() for _ in times] if field.is_repeated else [held]:
            fill(chance, item, depth)
    elif field.is_repeated:
        held.extend(scalar(chance, field) for _ in times)
    elif field.is_extension:
        message.Extensions[field] = scalar(chance, field)
    else:
        setattr(message, field.name, scalar(chance, field))
