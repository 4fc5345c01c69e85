"""The callers of tests/http/failover, and the judge of what they were told. Its files are in the working directory."""

import collections
import http.client
import itertools
import json
import sys
import threading
import time
from pathlib import Path
from typing import Any, TextIO

WRITERS = 12


class Caller:
    """One connection that is kept alive. It never sends a request twice."""

    def __init__(self, address: str) -> None:
        self.connection = http.client.HTTPConnection(address, timeout=120)

    def send(self, method: str, path: str, body: str | None = None) -> tuple[int, Any]:
        """The status is 0 if there was no response. The body is None unless a node has sent it."""
        try:
            self.connection.request(method, path, body)
            response = self.connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException):
            self.connection.close()
            return 0, None
        return response.status, json.loads(text) if response.getheader("Content-Type") == "application/json" else None


def write(address: str, name: int, statuses: TextIO) -> None:
    caller = Caller(address)
    for number in itertools.count():
        if Path("enough").exists():
            return
        if name % 3:
            values = [f"{name}-{number}"]
            status, body = caller.send("POST", "/topics/orders/records" + f"?key={number}" * (name % 2), values[0])
            fates = [body or {}]
        else:
            values = [f"{name}-{number}-{at}" for at in range(5)]
            status, body = caller.send("POST", "/topics/orders/batch", "\n".join(json.dumps({"key": it, "value": it}) for it in values))
            fates = (body or {}).get("offsets", [{}] * len(values))
        for value, fate in zip(values, fates, strict=True):
            # With 500, the records of a request have different fates.
            own = fate.get("status", 200) if status == 500 else status
            statuses.write(f"{own} {fate.get('partition')} {fate.get('offset')} {value}\n")
        time.sleep(0.002 if status == 200 else 0.1)


def load(address: str) -> None:
    """Writes and reads until the file `enough` exists, and then reads to the end."""
    with open("statuses", "a", buffering=1) as statuses, open("read", "w") as read:
        writers = [threading.Thread(target=write, args=(address, name, statuses), daemon=True) for name in range(WRITERS)]
        for writer in writers:
            writer.start()
        caller, query = Caller(address), "from=beginning"
        while True:
            is_last = not any(writer.is_alive() for writer in writers)
            status, body = caller.send("GET", f"/topics/orders/records?{query}&wait=2s")
            if status != 200:
                assert status in (0, 502, 503), (status, body)
                time.sleep(0.1)
                continue
            read.writelines(f"{record['partition']} {record['offset']} {record['value']}\n" for record in body["records"])
            query = f"cursor={body['next']}"
            if is_last and not body["records"]:
                assert Path("enough").exists(), "the writers have failed"
                return


def by_partition(name: str) -> list[list[str]]:
    return sorted((line.split() for line in Path(name).read_text().splitlines()), key=lambda record: record[0])


def judge() -> None:
    stored = by_partition("stored")
    places = {value: [partition, offset] for partition, offset, value in stored}
    assert len(places) == len(stored), "a record is stored twice"
    assert by_partition("read") == stored, "the reader didn't get each record once, in its partition's order"
    told, there = collections.Counter[str](), collections.Counter[str]()
    for status, partition, offset, value in map(str.split, Path("statuses").read_text().splitlines()):
        told[status] += 1
        there[status] += value in places
        # HAProxy answers 502 if the node dies with the request. That, 504, and no response leave the fate unknown.
        assert status in ("200", "503", "504", "502", "0"), f"{value} has got {status}"
        assert status != "200" or places.get(value) == [partition, offset], f"{value} has got 200, and is at {places.get(value)}"
        assert status != "503" or value not in places, f"{value} has got 503, and is stored"
    assert there.total() == len(stored), "a stored record was never sent"
    assert told["503"], "no write was refused, so the run proves nothing about 503"
    print("PASS:", ", ".join(f"{told[status]} records with {status}, of which {there[status]} are stored" for status in sorted(told)))


match sys.argv[1:]:
    case ["load", address]:
        load(address)
    case ["ready", address]:
        sys.exit(Caller(address).send("GET", "/ready")[0] != 200)
    case _:
        judge()
