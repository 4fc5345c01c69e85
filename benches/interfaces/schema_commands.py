"""The rows of `hutong schema`, and of the commands that encode and decode records."""

import http.client
import json
from pathlib import Path

import inputs
from rig import Bench, Failure, free_address

# The fields of `inputs.documents`, with their types in Avro, Protobuf and JSON Schema.
FIELDS: dict[str, tuple[object, str, object]] = {
    "id": ("int", "int32", {"type": "integer"}),
    "user": ("string", "string", {"type": "string"}),
    "cents": ("int", "int32", {"type": "integer"}),
    "items": ({"type": "array", "items": "string"}, "repeated string", {"type": "array", "items": {"type": "string"}}),
    "at": ("long", "int64", {"type": "integer"}),
}


def commands(bench: Bench) -> None:
    address = free_address()
    bench.serve("data", f"--registry {address}")
    bench.env["HUTONG_REGISTRY_URL"] = f"http://{address}"
    bench.run("hutong topic create _schemas --partitions 1")
    bench.row("hutong schema adopt --execute")
    subjects(bench, address)
    records(bench)


def avro(fields: list[dict[str, object]]) -> str:
    return json.dumps({"type": "record", "name": "Order", "fields": fields}, indent=2)


def subjects(bench: Bench, address: str) -> None:
    """The rows for a registry with many subjects, and for a schema with many fields."""
    connection = http.client.HTTPConnection(address)
    for number, name in enumerate(inputs.names(bench.random, bench.size(1000, "subjects"))):
        body = json.dumps({"schema": avro([{"name": f"field{number}", "type": "long"}])})
        connection.request("POST", f"/subjects/{name}-value/versions", body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        said = response.read().decode()
        if response.status != 200:
            raise Failure(f"a registration has failed: {said}")
    connection.close()
    count = bench.size(400, "fields")
    fields: list[dict[str, object]] = [{"name": f"field{number}", "type": "long", "default": 0} for number in range(count)]
    Path("old.avsc").write_text(avro(fields[::2]))
    Path("new.avsc").write_text(avro(fields))
    bench.run("hutong schema register wide old.avsc")
    bench.row("hutong schema check wide new.avsc")
    bench.row("hutong schema register wide new.avsc")
    bench.row("hutong schema list")
    bench.row("hutong schema list wide")
    bench.row("hutong schema show wide")
    bench.row("hutong schema diff wide")
    bench.row("hutong schema compatibility wide --set FULL")
    bench.row("hutong schema mode wide --set READWRITE")
    bench.row("hutong schema delete wide --purge --execute")


def records(bench: Bench) -> None:
    """The rows that take the same documents through each format."""
    inputs.write("lines", inputs.documents(bench.random), bench.size(20, "MB"))
    numbered = "".join(f"{types[1]} {name} = {number};\n" for number, (name, types) in enumerate(FIELDS.items(), 1))
    schemas = {
        "avro": avro([{"name": name, "type": types[0]} for name, types in FIELDS.items()]),
        "protobuf": f'syntax = "proto3";\nmessage Order {{\n{numbered}}}\n',
        "json": json.dumps({"type": "object", "properties": {name: types[2] for name, types in FIELDS.items()}}),
    }
    for topic, schema in schemas.items():
        Path("schema").write_text(schema)
        bench.run(f"hutong topic create {topic} --partitions 6 && hutong schema register {topic}-value schema")
    bench.row("hutong produce avro --encode lines")
    bench.row("hutong produce protobuf --encode lines")
    bench.row("hutong produce json --encode lines")
    bench.row("hutong consume avro -e --decode")
    bench.row("hutong consume protobuf -e --decode")
    bench.row("hutong consume json -e --decode")
    bench.row("hutong consume avro -e --decode --json")
