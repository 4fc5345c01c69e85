"""The rows of records over HTTP, with one request at a time. benches/http has their rates under load."""

from pathlib import Path

from rig import Bench


def rows(bench: Bench, kcat_writes: str, kcat_reads: str) -> None:
    """Needs the file `lines` with JSON documents, the same in the topic `plain`, and the topic `other`."""
    values = Path("lines").read_bytes().splitlines()
    parts = [[b'{"value":%s}' % value for value in values[at : at + 1000]] for at in range(0, len(values), 1000)]

    def post_batches() -> None:
        for part in parts:
            bench.call_rest("/topics/other/batch", b"\n".join(part))

    def post_version_2(path: str) -> None:
        for part in parts:
            bench.call_rest(path, b'{"records":[%s]}' % b",".join(part), "application/vnd.kafka.json.v2+json")

    def read() -> None:
        query = "from=beginning"
        while (answer := bench.call_rest(f"/topics/plain/records?{query}"))["records"]:
            query = f"cursor={answer['next']}"

    bench.call("POST rest/topics/{topic}/records", lambda: bench.call_rest("/topics/other/records", b"one"), f"{kcat_writes} <<<one")
    bench.call("POST rest/topics/{topic}/batch", post_batches, f"{kcat_writes} <lines")
    bench.call("POST rest/topics/{topic}", lambda: post_version_2("/topics/other"))
    bench.call("POST rest/topics/{topic}/partitions/{partition}", lambda: post_version_2("/topics/other/partitions/0"))
    bench.call("GET rest/topics/{topic}/records", read, f"{kcat_reads} -t plain -J")
    bench.route("GET rest/topics")
    bench.route("GET rest/brokers")
    bench.route("GET rest/openapi.json")
