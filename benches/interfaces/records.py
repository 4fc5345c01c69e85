"""The rows that write, read and search records."""

import http.server
import json
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

import inputs
import over_http
from rig import Bench

KCAT = "kcat -b $HUTONG_BOOTSTRAP"
KCAT_WRITES = f"{KCAT} -P -t other -X enable.idempotence=true"
# By default kcat waits half a second at the end of a partition, and a second whenever it has read far ahead.
BACKOFF = "fetch.queue.backoff.ms" if "fetch.queue.backoff.ms" in subprocess.getoutput("kcat -X list") else "fetch.error.backoff.ms"
KCAT_READS = f"{KCAT} -C -e -q -X fetch.wait.max.ms=10 -X {BACKOFF}=1 -X queued.min.messages=10000000"


def documents(bench: Bench) -> None:
    lines(bench, inputs.documents(bench.random), 50)
    ranges = json.dumps(
        [[partition, max(start, end - 50), end] for partition, start, end in bench.ask("GET page/api/ranges", topic="plain")["ranges"]][:5]
    )
    partition, offset, end = json.loads(ranges)[0]
    bench.route("GET page/api/ranges", topic="plain", time=1)
    bench.route("GET page/api/records", note="the newest", topic="plain", ranges=ranges, limit=50, keep="last")
    bench.route(
        "GET page/api/record", f"{KCAT_READS} -t plain -p {partition} -o {offset} -c 1", topic="plain", partition=partition, offset=offset
    )
    bench.route("GET page/api/download", topic="plain", partition=partition, offsets=json.dumps(list(range(offset, end))))
    bench.route("GET page/api/due", topic="plain", partition=partition, **{"from": str(offset), "to": str(end)})
    bench.route("POST page/api/change/send-record", f"{KCAT_WRITES} <<<one", topic="plain", value="one")
    over_http.rows(bench, KCAT_WRITES, KCAT_READS)
    bench.row("hutong consume plain -e --group readers", f"{KCAT_READS} -X auto.offset.reset=earliest -G others plain")
    bench.row("hutong consume plain -e --from 1h --count 10")
    Path("trim.json").write_text(json.dumps({"partitions": [{"topic": "zstd", "partition": at, "offset": -1} for at in range(6)]}))
    bench.row("hutong topic trim plain --before end --execute", "kafka-delete-records.sh --offset-json-file trim.json")


def texts(bench: Bench) -> None:
    lines(bench, inputs.texts(bench.random), 50)


def tiny(bench: Bench) -> None:
    lines(bench, inputs.tiny(bench.random), 4)


def binary(bench: Bench) -> None:
    inputs.write("objects", inputs.binary(bench.random), bench.size(50, "MB"))
    serve(bench, "plain")
    bench.row("hutong produce plain --json objects")
    bench.row("hutong consume plain -e", f"{KCAT_READS} -t plain")
    bench.row("hutong consume plain -e --json", f"{KCAT_READS} -t plain -J")
    bench.row("hutong consume plain -e -f '%k %h %v{base64}\\n'")
    bench.row("hutong consume plain -e -f '%v{hex}\\n'")
    grep = "(grep -ac 'no such text' || true)"
    bench.call("GET page/api/records", lambda: search(bench, "value"), f"{KCAT_READS} -t plain | {grep}", "a search of values")
    bench.call("GET page/api/records", lambda: search(bench, "header"), f"{KCAT_READS} -t plain -f '%h\\n' | {grep}", "a search of headers")
    bench.run("mkdir files && split -b 100k objects files/ && rm objects")
    bench.row("hutong produce plain --whole files/*", f"{KCAT_WRITES} files/*")


def serve(bench: Bench, *topics: str) -> None:
    bench.serve("data", "--group-initial-rebalance-delay-ms 0")
    for topic in *topics, "other":
        bench.run(f"hutong topic create {topic} --partitions 6")


def lines(bench: Bench, line: Callable[[], str], megabytes: int) -> None:
    """The rows for an input with a record in each line."""
    inputs.write("lines", line, bench.size(megabytes, "MB"))
    serve(bench, "plain", "zstd", "copy")
    bench.row("hutong produce plain lines", f"{KCAT_WRITES} -l lines")
    bench.row("hutong produce zstd -z zstd lines", f"{KCAT_WRITES} -z zstd -l lines")
    bench.run("hutong topic trim other --before end --execute && hutong consume plain -e --json >objects")
    bench.row("hutong produce copy --json objects")
    bench.run("rm objects")
    bench.row("hutong consume plain -e", f"{KCAT_READS} -t plain")
    bench.row("hutong consume zstd -e", f"{KCAT_READS} -t zstd")
    bench.row("hutong consume plain -e --json", f"{KCAT_READS} -t plain -J")
    bench.row("hutong consume plain -e -f '%T %p/%o %k=%v\\n'", f"{KCAT_READS} -t plain -f '%T %p/%o %k=%s\\n'")
    grep = f"{KCAT_READS} -t plain | (grep -c 'no such text' || true)"
    bench.call("GET page/api/records", lambda: search(bench, "value"), grep, "a search")


def search(bench: Bench, field: str) -> None:
    """Searches a whole topic in steps, as the browser does, and finds nothing."""
    ranges = bench.ask("GET page/api/ranges", topic="plain")["ranges"]
    while ranges:
        parts = bench.ask("GET page/api/records", topic="plain", ranges=json.dumps(ranges), limit=20, **{field: b"no such text".hex()})
        # A step leaves out the ranges for which it has had no time.
        for offsets, part in zip(ranges, parts, strict=False):
            offsets[1] = part["next"]
        ranges = [offsets for offsets in ranges if offsets[1] < offsets[2]]


class Endpoint(http.server.BaseHTTPRequestHandler):
    """Accepts each job of `--post`."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")


def queues(bench: Bench) -> None:
    count, line = bench.size(500, "jobs, and 100 times as many to print"), inputs.documents(bench.random)
    Path("lines").write_text("".join(f"{line()}\n" for _ in range(count)))
    serve(bench, "jobs", "many")
    endpoint = bench.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Endpoint))
    threading.Thread(target=endpoint.serve_forever).start()
    bench.callback(endpoint.shutdown)
    bench.env.update(JOBS=str(count), MANY=str(100 * count), URL=f"http://127.0.0.1:{endpoint.server_port}/")
    bench.run("hutong produce jobs lines && hutong produce many $(yes lines | head -100)")
    kafka = "kafka-console-share-consumer.sh --topic many --group others --max-messages $MANY"
    bench.row("hutong consume many --queue printers --count $MANY", kafka)
    bench.row("hutong consume jobs --queue runners --count $JOBS --jobs 4 --exec true", "xargs -a lines -d '\\n' -n 1 -P 4 true")
    curl = "curl -s --noproxy '*' -Z --parallel-max 4 -d job \"$URL?[1-$JOBS]\""
    bench.row("hutong consume jobs --queue posters --count $JOBS --jobs 4 --post $URL", curl)
    bench.run("hutong consume jobs --queue failing --count $JOBS --jobs 4 --exec 'exit 65'")
    bench.row("hutong group describe failing")
    bench.route("GET page/api/holding")
    bench.run("hutong consume many --queue behind --count 1")
    bench.row("hutong group jobs behind")
    bench.route("GET page/api/jobs", group="behind")
    bench.route("GET page/api/queue", group="behind")
    bench.route("GET page/api/letters", group="failing")
    one = json.dumps([bench.ask("GET page/api/letters", group="failing")["topics"][0] | {"only": [0, 1]}])
    bench.route("POST page/api/change/resend-letters", note="one", group="failing", letters=one)
    bench.row("hutong group resend-dead failing")
