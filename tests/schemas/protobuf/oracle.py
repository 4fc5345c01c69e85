"""Holds Hutong's Protobuf against protoc and Google's library. tests/schemas/protobuf-oracle runs it.

oracle.py PROTOC_PREFIX SCRATCH GENERATED_FILES SEED COMMAND...
COMMAND runs answer.rs.
"""

import base64
import importlib
import json
import math
import random
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from generate import FileMaker, fill
from google.protobuf import descriptor_pool, json_format, message_factory
from google.protobuf.descriptor import Descriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from google.protobuf.message import Message

BUILT_IN = ("google/protobuf/", "google/type/", "confluent/")
# protoc has a newer release of these than prost-reflect, and a few of Google's own files need it.
NEWER = ("google/protobuf/api.proto", "google/protobuf/descriptor.proto", "google/protobuf/type.proto")
CONFLUENT_MODULES = ["meta", "type.decimal", "type.variant"]
RECORDS_PER_MESSAGE = 4

Answer = dict[str, Any]


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


@dataclass
class Protoc:
    program: Path
    folders: list[Path]
    scratch: Path

    def compile(self, name: str, *first_folders: Path) -> list[FileDescriptorProto]:
        """Returns the file's descriptor after those of all its imports."""
        out = self.scratch / "descriptors"
        folders = [f"-I{folder}" for folder in [*first_folders, *self.folders]]
        given = f"--descriptor_set_in={self.scratch / 'confluent'}"
        command = [self.program, *folders, given, "--include_imports", "--retain_options", f"-o{out}", name]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"protoc refuses it: {done.stderr}"
        return list(FileDescriptorSet.FromString(out.read_bytes()).file)

    def compile_text(self, name: str, text: str) -> FileDescriptorProto:
        path = self.scratch / "printed" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        try:
            return self.compile(name, self.scratch / "printed")[-1]
        finally:
            path.unlink()

    def text_of(self, name: str) -> str:
        return next(folder / name for folder in self.folders if (folder / name).exists()).read_text()


class Case:
    """One file, with what protoc makes of it, and random records of each of its messages."""

    def __init__(self, protoc: Protoc, name: str, chance: random.Random) -> None:
        self.protoc, self.name = protoc, name
        *imports, self.descriptor = protoc.compile(name)
        newer = NEWER if name.startswith(("google/protobuf/", "google/api/service.proto")) else ()
        self.references = [file for file in imports if file.name in newer or not file.name.startswith(BUILT_IN)]
        self.pool = descriptor_pool.DescriptorPool()
        declarations = protoc.compile("google/protobuf/descriptor.proto")
        for file in {file.name: file for file in [*declarations, *imports, self.descriptor]}.values():
            self.pool.Add(file)
        self.records: list[tuple[bytes, Message]] = []
        for indexes, declared in self.messages(self.descriptor.message_type, self.descriptor.package, []):
            for _ in range(RECORDS_PER_MESSAGE):
                message = message_factory.GetMessageClass(declared)()
                fill(chance, message)
                self.records.append((b"\0" if indexes == [0] else b"".join(map(zigzag, [len(indexes), *indexes])), message))

    def messages(self, siblings: Any, scope: str, path: list[int]) -> Iterator[tuple[list[int], Descriptor]]:  # noqa: ANN401
        for index, message in enumerate(siblings):
            name = f"{scope}.{message.name}".lstrip(".")
            if not message.options.map_entry:
                yield [*path, index], self.pool.FindMessageTypeByName(name)
                yield from self.messages(message.nested_type, name, [*path, index])

    def questions(self) -> list[Answer]:
        """Asks with the text, as Java does, and with the descriptor, as Python does."""
        records = [
            {
                "message": message.DESCRIPTOR.full_name,
                "content": encoded(indexes + message.SerializeToString()),
                "json": json_format.MessageToJson(message, descriptor_pool=self.pool, preserving_proto_field_name=number % 2 == 1),
            }
            for number, (indexes, message) in enumerate(self.records)
        ]
        forms = [lambda file: self.protoc.text_of(file.name), lambda file: encoded(file.SerializeToString())]
        return [
            {"text": form(self.descriptor), "references": {file.name: form(file) for file in self.references}, "records": records}
            for form in forms
        ]

    def judge(self, of_text: Answer, of_descriptor: Answer) -> None:
        for answer in of_text, of_descriptor:
            assert "error" not in answer, answer["error"]
            served = FileDescriptorProto.FromString(base64.b64decode(answer["serialized"]))
            assert_same("the served descriptor", self.comparable(served), self.comparable(self.descriptor))
            for (indexes, message), converted in zip(self.records, answer["records"], strict=True):
                self.judge_record(indexes, message, converted)
        printed = self.protoc.compile_text(self.name, of_descriptor["stored"])
        assert_same("the printed text", self.comparable(printed), self.comparable(self.descriptor))
        assert of_text["canonical"] == of_descriptor["canonical"], "the text and the descriptor get two ids"

    def judge_record(self, indexes: bytes, message: Message, converted: Answer) -> None:
        name = message.DESCRIPTOR.full_name
        assert "error" not in converted, f"{name}: {converted['error']}"
        expected = json_format.MessageToDict(message, descriptor_pool=self.pool)
        assert_same(f"the JSON of {name}", json.loads(converted["json"]), expected)
        for source in "from_own_json", "from_given_json":
            content = base64.b64decode(converted[source])
            assert content.startswith(indexes), f"{name} has other indexes"
            again = type(message).FromString(content[len(indexes) :])
            assert again.SerializeToString(deterministic=True) == message.SerializeToString(deterministic=True), f"{name} {source}"
            assert len(content) == len(indexes) + message.ByteSize(), f"{name} {source} has another size"

    def comparable(self, file: FileDescriptorProto) -> Any:  # noqa: ANN401
        """A descriptor with its custom options, and without what compilers may spell as they like."""
        declared = self.pool.FindMessageTypeByName("google.protobuf.FileDescriptorProto")
        parsed = message_factory.GetMessageClass(declared).FromString(file.SerializeToString())
        return unified(json_format.MessageToDict(parsed, descriptor_pool=self.pool) | {"name": ""})


def unified(value: Any) -> Any:  # noqa: ANN401
    if isinstance(value, list):
        return [unified(item) for item in value]
    if not isinstance(value, dict):
        return value
    value = {key: unified(inner) for key, inner in value.items() if (key, inner) not in [("options", {}), ("syntax", "proto2")]}
    if "label" in value and "number" in value:
        first, *others = value["name"].split("_")
        value.setdefault("jsonName", first + "".join(word[:1].upper() + word[1:] for word in others))
        if value["type"] in ("TYPE_FLOAT", "TYPE_DOUBLE") and "defaultValue" in value:
            value["defaultValue"] = str(float(value["defaultValue"]))
    return value


def assert_same(path: str, found: Any, expected: Any) -> None:  # noqa: ANN401
    if isinstance(found, dict) and isinstance(expected, dict):
        assert found.keys() == expected.keys(), f"{path} has the keys {sorted(found)}, and not {sorted(expected)}"
        for key in expected:
            assert_same(f"{path}.{key}", found[key], expected[key])
    elif isinstance(found, list) and isinstance(expected, list) and len(found) == len(expected):
        for index, item in enumerate(expected):
            assert_same(f"{path}[{index}]", found[index], item)
    else:
        # Two texts may mean one float of 32 bits. The encoded messages are compared exactly.
        is_close = isinstance(found, float) and isinstance(expected, float) and math.isclose(found, expected, rel_tol=1e-6, abs_tol=1e-44)
        assert found == expected or is_close, f"{path} is {found!r}, and not {expected!r}"


def zigzag(number: int) -> bytes:
    return bytes([number * 2]) if number < 64 else bytes([number * 2 % 128 + 128, number // 64])


def using_built_in_files(protoc: Protoc, names: list[str]) -> str:
    """A file with a field of each type in these files, so that its records test Hutong's own declarations."""
    files = [protoc.compile(name)[-1] for name in names]
    types = [f"{file.package}.{declared.name}" for file in files for declared in [*file.message_type, *file.enum_type]]
    lines = ['syntax = "proto3";', *(f'import "{name}";' for name in names)]
    return "\n".join(lines + [f"message M{number} {{ repeated {name} values = 1; }}" for number, name in enumerate(types)])


def main() -> None:
    prefix, scratch, generated, seed, *command = sys.argv[1:]
    chance, made = random.Random(int(seed)), Path(scratch) / "made"
    made.mkdir()
    folders = [Path(__file__).parent / "shapes", made, Path(prefix) / "include", Path(sysconfig.get_path("purelib"))]
    protoc = Protoc(Path(prefix) / "bin/protoc", folders, Path(scratch))

    modules = [importlib.import_module(f"confluent_kafka.schema_registry.confluent.{name}_pb2") for name in CONFLUENT_MODULES]
    confluent = [FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb) for module in modules]
    (protoc.scratch / "confluent").write_bytes(FileDescriptorSet(file=confluent).SerializeToString())
    google_types = [f"google/type/{path.name}" for path in sorted(folders[-1].glob("google/type/*.proto"))]
    (made / "built_in.proto").write_text(using_built_in_files(protoc, google_types + [file.name for file in confluent]))
    for number in range(int(generated)):
        (made / f"generated_{number}.proto").write_text(FileMaker(chance).text())

    names = [str(path.relative_to(folder)) for folder in folders for path in sorted(folder.rglob("*.proto"))]
    cases = [Case(protoc, name, chance) for name in names if "\nedition = " not in protoc.text_of(name)]
    questions = json.dumps([question for case in cases for question in case.questions()])
    answers = json.loads(subprocess.run(command, input=questions, stdout=subprocess.PIPE, text=True, check=True).stdout)
    failures = 0
    for case, of_text, of_descriptor in zip(cases, answers[::2], answers[1::2], strict=True):
        try:
            case.judge(of_text, of_descriptor)
        except AssertionError as fault:
            failures += 1
            print(f"{case.name}: {str(fault)[:1000]}")
    print(f"{len(cases)} files with {sum(len(case.records) for case in cases)} records, and {failures} of the files differ")
    sys.exit(failures > 0)


if __name__ == "__main__":
    main()
