"""Writes the same records with curl in each form, with Java and with kcat, and reads each topic with all three.

Java's producer is the yardstick for the partitions of keys.
"""

import base64
import json
import random
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

BROKER, HTTP, *JAVA = sys.argv[1:]
KCAT = ["kcat", "-q", "-b", BROKER]
Field = bytes | None


class Record(NamedTuple):
    key: Field
    value: Field
    headers: tuple[tuple[bytes, Field], ...] = ()


Placed = list[tuple[int, Record]]


def run(*words: str | bytes, given: bytes = b"") -> bytes:
    ran = subprocess.run(words, input=given, capture_output=True, timeout=240)
    assert ran.returncode == 0, (words[:8], ran.stdout[-1000:], ran.stderr[-2000:])
    return ran.stdout


def curl(path: str, *headers: str, body: bytes | None = None) -> Any:  # noqa: ANN401
    options = [word for header in headers for word in ("-H", header)] + ["--data-binary", "@-"] * (body is not None)
    return json.loads(run("curl", "-sS", "--noproxy", "*", "--fail-with-body", *options, f"{HTTP}/topics/{path}", given=body or b""))


def encoded(field: Field) -> str | None:
    return None if field is None else base64.b64encode(field).decode()


def write_values(topic: str, records: list[Record]) -> None:
    for key, value, headers in records:
        pairs = [quote(name, safe="") + ("" if own is None else "=" + quote(own, safe="")) for name, own in headers]
        # With a semicolon, curl sends a header that is empty.
        lines = [] if key is None else [f"Hutong-Key: {quote(key)}" if key else "Hutong-Key;"]
        lines += ["Hutong-Tombstone: true"] * (value is None) + [f"Hutong-Headers: {'&'.join(pairs)}"] * bool(pairs)
        curl(f"{topic}/records", *lines, body=value or b"")


def write_batch(topic: str, records: list[Record]) -> None:
    def pair(key: Field, value: Field) -> dict[str, Any]:
        return {name + "_base64" * (field is not None): encoded(field) for name, field in (("key", key), ("value", value))}

    lines = [json.dumps(pair(key, value) | {"headers": [pair(*header) for header in headers]}) for key, value, headers in records]
    curl(f"{topic}/batch", body="\n".join(lines).encode())


def write_version_2(topic: str, records: list[Record]) -> None:
    body = {"records": [{"key": encoded(record.key), "value": encoded(record.value)} for record in records]}
    curl(topic, "Content-Type: application/vnd.kafka.binary.v2+json", body=json.dumps(body).encode())


def write_java(topic: str, records: list[Record]) -> None:
    fields = ([key, value, *(part for header in headers for part in header)] for key, value, headers in records)
    lines = (" ".join("null" if field is None else "x" + field.hex() for field in line) for line in fields)
    run(*JAVA, "write", BROKER, topic, given="\n".join(lines).encode())


def write_kcat(topic: str, records: list[Record]) -> None:
    for key, value, headers in records:
        options = [word for name, own in headers for word in (b"-H", name + (b"" if own is None else b"=" + own))]
        given = (b"" if key is None else key + b"<KEY>") + (value or b"")
        flags = ["-K", "<KEY>", "-D", "<END>", "-X", "partitioner=murmur2_random", *["-Z"] * (value is None)]
        run(*KCAT, "-P", "-t", topic, *flags, *options, given=given)


def fits_kcat(record: Record) -> bool:
    """kcat takes headers as arguments, and sends an empty key or value as null or not at all."""
    return b"" not in record[:2] and record[:2] != (None, None) and all(b"\0" not in (own or b"") for _, own in record.headers)


def read_http(topic: str) -> Placed:
    def field(of: dict[str, Any], name: str) -> Any:  # noqa: ANN401
        return base64.b64decode(of[f"{name}_base64"]) if name not in of else None if of[name] is None else of[name].encode()

    found, query = [], "from=beginning"
    while (read := curl(f"{topic}/records?{query}&max_records=40"))["records"]:
        for it in read["records"]:
            headers = tuple((field(header, "key"), field(header, "value")) for header in it["headers"])
            found.append((it["partition"], Record(field(it, "key"), field(it, "value"), headers)))
        query = f"cursor={read['next']}"
    return found


def read_java(topic: str) -> Placed:
    found = []
    for partition, *texts in map(str.split, run(*JAVA, "read", BROKER, topic).decode().splitlines()):
        key, value, *rest = (None if text == "null" else bytes.fromhex(text[1:]) for text in texts)
        found.append((int(partition), Record(key, value, tuple(zip(rest[::2], rest[1::2], strict=True)))))
    return found


def read_kcat(topic: str) -> Placed:
    """Its JSON has the bytes as they are, so each letter of Latin-1 stands for one."""

    def field(text: str | None) -> Any:  # noqa: ANN401
        return None if text is None else text.encode("latin-1")

    found = []
    for line in run(*KCAT, "-C", "-t", topic, "-e", "-J").split(b"\n")[:-1]:
        it = json.loads(line.decode("latin-1"))
        headers = [field(text) for text in it.get("headers", [])]
        pairs = tuple(zip(headers[::2], headers[1::2], strict=True))
        found.append((it["partition"], Record(field(it["key"]), field(it["payload"]), pairs)))
    return found


def main() -> None:
    chance = random.Random(1)
    fields = [None, b"", b"ann", b" a+b%20&c= ", "胡同 🙂".encode(), b'"\\\r\n', b"\xff\xfe", bytes(range(256))]
    records = [Record(key, value) for key in fields for value in fields]
    records += [Record(b"h", b"v", (("é&".encode(), own), (b"Same", b"1"), (b"Same", None))) for own in fields]
    records += [Record(chance.randbytes(size), chance.randbytes(size)) for size in range(1, 40)]
    records.append(Record(b"large", Path(sys.executable).resolve().read_bytes()[:500_000]))
    of_key: dict[Field, int] = {}
    for topic, write, sent in [
        ("java", write_java, records),
        ("kcat", write_kcat, list(filter(fits_kcat, records))),
        ("values", write_values, records),
        ("batch", write_batch, records),
        ("version-2", write_version_2, [record for record in records if not record.headers]),
    ]:
        write(topic, sent)
        for read in read_java, read_kcat, read_http:
            found, what = read(topic), f"{write.__name__} and {read.__name__}"
            got = Counter(record for _, record in found)
            assert got == Counter(sent), f"{what} differ: {str(got - Counter(sent)):.600} for {str(Counter(sent) - got):.600}"
            for partition, (key, _, _) in found:
                assert key is None or of_key.setdefault(key, partition) == partition, f"{what}: {key!r} is in partition {partition}"
        print(f"PASS: {len(sent)} records of {write.__name__} are the same for Java, kcat and HTTP")
    assert len(set(of_key.values())) == 7, "the keys don't reach all partitions"


main()
