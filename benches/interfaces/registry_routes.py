"""The rows of the schema registry's API."""

import http.client
import json
from typing import Any

from rig import SECONDS_MAX, Bench, Failure, free_address


def schema(fields: int) -> dict[str, str]:
    listed = [{"name": f"field{number}", "type": "long", "default": 0} for number in range(fields)]
    return {"schema": json.dumps({"type": "record", "name": "Order", "fields": listed})}


def routes(bench: Bench) -> None:
    address = free_address()
    bench.serve("data", f"--registry {address}")
    connection = http.client.HTTPConnection(address, timeout=SECONDS_MAX)
    bench.callback(connection.close)

    def send(method: str, path: str, body: object = None) -> Any:  # noqa: ANN401
        connection.request(method, path, None if body is None else json.dumps(body))
        response = connection.getresponse()
        said = response.read().decode()
        if response.status != 200:
            raise Failure(f"'{method} {path}' has failed: {said}")
        return json.loads(said)

    # All subjects share one id, so the lists about that id are long, too.
    fields = bench.size(400, "fields")
    for number in range(bench.size(1000, "subjects")):
        send("POST", f"/subjects/s{number}/versions", schema(1))
    guid = send("GET", "/schemas/ids/1")["guid"]
    newer, newest, level, mode = schema(fields), schema(fields + 1), {"compatibility": "FULL"}, {"mode": "READWRITE"}

    def time_route(name: str, body: object = None) -> None:
        method, path = name.format(subject="s0", version=2, namespace="-", id=guid if "guids" in name else 1).split(" registry")
        bench.call(name, lambda: send(method, path, body))

    time_route("POST registry/subjects/{subject}/versions", newer)
    time_route("POST registry/subjects/{subject}", newer)
    time_route("POST registry/compatibility/subjects/{subject}/versions", newest)
    time_route("POST registry/compatibility/subjects/{subject}/versions/{version}", newest)
    time_route("GET registry/schemas/ids/{id}")
    time_route("GET registry/schemas/ids/{id}/schema")
    time_route("GET registry/schemas/ids/{id}/subjects")
    time_route("GET registry/schemas/ids/{id}/versions")
    time_route("GET registry/schemas/guids/{id}")
    time_route("GET registry/schemas/guids/{id}/ids")
    time_route("GET registry/schemas/types")
    time_route("GET registry/schemas")
    time_route("GET registry/subjects")
    time_route("GET registry/subjects/{subject}/metadata")
    time_route("GET registry/subjects/{subject}/versions")
    time_route("GET registry/subjects/{subject}/versions/{version}")
    time_route("GET registry/subjects/{subject}/versions/{version}/schema")
    time_route("GET registry/subjects/{subject}/versions/{version}/referencedby")
    time_route("GET registry/contexts")
    time_route("GET registry/associations/resources/{namespace}/{id}")
    time_route("GET registry/v1/metadata/id")
    time_route("PUT registry/config", level)
    time_route("GET registry/config")
    time_route("DELETE registry/config")
    time_route("PUT registry/config/{subject}", level)
    time_route("GET registry/config/{subject}")
    time_route("DELETE registry/config/{subject}")
    time_route("PUT registry/mode", mode)
    time_route("GET registry/mode")
    time_route("DELETE registry/mode")
    time_route("PUT registry/mode/{subject}", mode)
    time_route("GET registry/mode/{subject}")
    time_route("DELETE registry/mode/{subject}")
    time_route("DELETE registry/subjects/{subject}/versions/{version}")
    time_route("DELETE registry/subjects/{subject}")
