"""Takes one client through the plan for logins in ../README.md, with all mechanisms at once. ../security runs this."""

import argparse
import base64
import contextlib
import json
import re
import subprocess
import sys
import time
import urllib.request
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from accounts import Account, Broker, make_account
from errors import ERRORS, TOKEN_ERRORS
from plan import Failed, check, record, wait_until

RECORDS = 3000
BURST = 10
# For how many of the broker's sessions the load lasts.
SESSIONS = 3
SECONDS = 120
# Debian builds librdkafka without the code that gets tokens, and kcat has none of its own.
LACKING = {("kcat", "OAUTHBEARER")}
# These clients never log in again on a connection. They make a new one when the broker has closed it.
RECONNECTING = {"kcat", "aiokafka"}


@dataclass(frozen=True)
class Pipe:
    """A client's process, and the files with its output."""

    process: subprocess.Popen[bytes]
    out: Path
    err: Path

    def send(self, lines: list[bytes]) -> None:
        # If the client has ended, the next wait reports it, with the client's own words.
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(b"".join(line + b"\n" for line in lines))

    def wait_for(self, what: str, condition: Callable[[], object]) -> None:
        with contextlib.suppress(Failed):
            wait_until(what, lambda: condition() or self.process.poll() is not None, SECONDS)
        check(condition(), f"expected {what}; exit status {self.process.poll()}, last words:\n{self.err.read_text()[-2000:]}")


def make_lines(client: str) -> list[bytes]:
    """Every 25th value has a size of the common plan, so that some requests take many TLS records."""
    values = (record(client, "logins", 0, n // 25 if n % 25 == 0 else 2)[1] for n in range(RECORDS))
    return [b"%d\t%s" % (n, base64.b64encode(value)) for n, value in enumerate(values)]


def compare(sent: list[bytes], read: list[bytes]) -> None:
    """Checks that each line was read once, and that each partition has its lines in the order of sending."""
    numbers = {line: n for n, line in enumerate(sent)}
    partitions: dict[bytes, list[int]] = defaultdict(list)
    for partition, offset, line in (it.split(b"\t", 2) for it in read):
        check(line in numbers, f"read {line[:40]!r} twice, or it was never sent")
        check(int(offset) == len(partitions[partition]), f"partition {int(partition)} jumps to offset {int(offset)}")
        partitions[partition].append(numbers.pop(line))
    check(not numbers, f"{len(numbers)} records were never read")
    check(all(it == sorted(it) for it in partitions.values()), "a partition has its records out of order")


@dataclass(frozen=True)
class Trial:
    """One client with one mechanism."""

    broker: Broker
    client: str
    command: list[str]
    mechanism: str
    account: Account

    @contextlib.contextmanager
    def start(self, action: str, properties: Path, topic: str) -> Iterator[Pipe]:
        out, err = (self.broker.folder / f"{self.account.name}.{action}.{ending}" for ending in ("out", "err"))
        group = [self.account.name, str(RECORDS)] if action == "consume" else []
        command = [*self.command, action, str(properties), topic, *group]
        with out.open("wb") as stdout, err.open("wb") as stderr:
            with subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=stdout, stderr=stderr) as process:
                try:
                    yield Pipe(process, out, err)
                finally:
                    process.kill()

    def load(self) -> None:
        lines, name, properties = make_lines(self.client), self.account.name, self.account.properties
        with self.start("consume", properties, name) as consumer, self.start("produce", properties, name) as producer:
            for first in range(0, RECORDS, BURST):
                producer.send(lines[first : first + BURST])
                if first == 0:
                    # Sessions are to end while both clients work, however long they take to start.
                    consumer.wait_for("a first record", lambda: consumer.out.stat().st_size or producer.process.poll())
                time.sleep(SESSIONS * self.broker.session_seconds * BURST / RECORDS)
            producer.process.stdin.close()
            producer.wait_for("all acknowledgements", lambda: producer.process.poll() == 0)
            consumer.wait_for("all records", lambda: consumer.process.poll() == 0)
        compare(lines, consumer.out.read_bytes().splitlines())
        committed = self.total("committed", "group", name)
        check(committed == RECORDS, f"the group has committed {committed} of {RECORDS} records")

    def refused(self, action: str, properties: Path, topic: str, error: str) -> None:
        """Some clients go on trying after they have reported the error. They are killed."""
        with self.start(action, properties, topic) as pipe:
            pipe.send([b"key\trefused"])
            pipe.process.stdin.close()
            pipe.wait_for(f"the error {error}", lambda: re.search(error, pipe.err.read_text()))

    def nothing_else_stored(self) -> None:
        stored = [self.total("latest", "topic", it) for it in (self.account.name, self.account.forbidden)]
        check(stored == [RECORDS, 0], f"the allowed and the forbidden topic have {stored} records")

    def total(self, field: str, kind: str, name: str) -> int:
        """The sum of a field over the partitions of a topic or a group."""
        [described] = json.loads(self.broker.command(kind, "describe", name, "--json"))
        return sum(partition[field] or 0 for partition in described["partitions"])

    def refusals(self) -> str:
        account, errors = self.account, ERRORS[self.client]
        wrong = errors.certificate if self.mechanism == "certificate" else errors.login
        if self.mechanism == "OAUTHBEARER" and self.client in TOKEN_ERRORS:
            wrong = TOKEN_ERRORS[self.client]
        steps = {
            "wrong-login": lambda: self.refused("produce", account.wrong_properties, account.name, wrong),
            "forbidden-produce": lambda: self.refused("produce", account.properties, account.forbidden, errors.topic),
            "forbidden-consume": lambda: self.refused("consume", account.properties, account.forbidden, errors.topic),
            "nothing-else-stored": self.nothing_else_stored,
        }
        return self.run(steps)

    def run(self, steps: dict[str, Callable[[], None]]) -> str:
        """Returns a line that begins with PASS or FAIL."""
        for name, step in steps.items():
            try:
                step()
            except Failed as error:
                return f"FAIL {self.client} {self.mechanism} at {name}: {error}"
        return f"PASS {self.client} {self.mechanism} {' '.join(steps)}"


def sessions(broker: Broker) -> list[int]:
    """How many sessions were renewed on their connection, and how many the broker has ended, which it counts as failed logins."""
    lines = []
    for address in broker.metrics_address.split(","):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}/metrics") as answer:
            lines += answer.read().decode().splitlines()
    metrics = "hutong_logins_repeated_total", 'hutong_logins_total.*result="failed"'
    return [sum(int(line.split()[-1]) for line in lines if re.match(metric, line)) for metric in metrics]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in "client", "hutong", "dir", "sasl", "ssl", "metrics", "session-ms":
        parser.add_argument(f"--{name}", required=True)
    parser.add_argument("--mechanisms", nargs="+", required=True)
    parser.add_argument("pipe", nargs="+")
    args = parser.parse_args()
    broker = Broker(args.hutong, Path(args.dir), args.sasl, args.ssl, args.metrics, int(args.session_ms) / 1000)
    client = args.client

    trials = []
    for mechanism in args.mechanisms:
        if (client, mechanism) in LACKING:
            print(f"     {client} has no {mechanism}")
        else:
            trials.append(Trial(broker, client, args.pipe, mechanism, make_account(broker, f"{client}-{mechanism}".lower(), mechanism)))
    before = sessions(broker)
    with ThreadPoolExecutor(len(args.mechanisms)) as pool:
        results = list(pool.map(lambda trial: trial.run({"load": trial.load}), trials))
        renewed, ended = (now - then for now, then in zip(sessions(broker), before, strict=True))
        results += pool.map(Trial.refusals, trials)
    if with_sasl := sum(trial.mechanism != "certificate" for trial in trials):
        # A producer and a consumer have outlived a session for each mechanism, or the load has shown nothing.
        enough = (ended if client in RECONNECTING else renewed) >= 2 * with_sasl
        results.append(f"{'PASS' if enough else 'FAIL'} {client} sessions: {renewed} renewed, {ended} ended by the broker")
    print(*results, sep="\n")
    sys.exit(any(line.startswith("FAIL") for line in results))


main()
