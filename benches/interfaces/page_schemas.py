"""The rows for the web UI's routes that use the built-in schema registry."""

import base64
import json
import urllib.request
from pathlib import Path

import inputs
from records import KCAT_READS, search
from rig import OPENER, SECONDS_MAX, Bench, Failure, free_address


def register(address: str, subject: str, fields: list[str]) -> None:
    """Registers an Avro record whose fields are texts."""
    schema = {"type": "record", "name": "Row", "fields": [{"name": name, "type": "string", "default": ""} for name in fields]}
    body = json.dumps({"schema": json.dumps(schema)}).encode()
    request = urllib.request.Request(f"http://{address}/subjects/{subject}/versions", body, {"Content-Type": "application/json"})
    try:
        OPENER.open(request, timeout=SECONDS_MAX).close()
    except OSError as error:
        raise Failure(f"the subject {subject} isn't registered: {error}") from error


def page(bench: Bench) -> None:
    address = free_address()
    bench.serve("data", f"--registry {address}")
    count = bench.size(200, "subjects and fields of a schema, and 1,000 times as many records")
    for name in inputs.names(bench.random, count):
        register(address, f"{name}-value", ["note"])
    fields = [f"field_{number}" for number in range(count)]
    register(address, "wide-value", fields)
    register(address, "wide-value", [name if number % 10 else f"new_{name}" for number, name in enumerate(fields)])
    register(address, "plain-value", ["note"])
    bench.run("hutong topic create wide && hutong topic create plain --partitions 6")

    bench.route("GET page/api/subjects")
    bench.route("GET page/api/subject", subject="wide-value")
    bench.route("GET page/api/schema", subject="wide-value", version=2)
    bench.route("GET page/api/schema-changes", subject="wide-value", version=2, **{"from": "1"})
    bench.route("GET page/api/topic-schemas", topic="wide", thorough=1)
    bench.route("POST page/api/change/send-record", note="encoded", topic="wide", value=json.dumps(dict.fromkeys(fields[1:10], "text")))

    # The id of the schema, and the length of a text of 32 bytes.
    start = b"\0" + bench.ask("GET page/api/schema", subject="plain-value", version=1)["id"].to_bytes(4, "big") + b"\x40"
    values = (base64.b64encode(start + bench.random.randbytes(16).hex().encode()) for _ in range(1000 * count))
    Path("lines").write_bytes(b"".join(b'{"value_base64":"%s"}\n' % value for value in values))
    bench.run("hutong produce plain --json lines")
    bench.call("GET page/api/records", lambda: search(bench, "value"), f"{KCAT_READS} -t plain", "a search of Avro")
