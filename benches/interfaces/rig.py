"""Runs nodes, commands and HTTP requests in a directory of their own, and times them."""

import contextlib
import ctypes
import json
import os
import random
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from table import Cost, Measured, Table

# How long a command or a request may take, or a wait may last.
SECONDS_MAX = 300
CPUS = sorted(os.sched_getaffinity(0))
# The classes that the scripts of Apache Kafka start.
KAFKA_TOOLS = {
    "kafka-acls.sh": "org.apache.kafka.tools.AclCommand",
    "kafka-configs.sh": "kafka.admin.ConfigCommand",
    "kafka-console-share-consumer.sh": "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
    "kafka-consumer-groups.sh": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-delete-records.sh": "org.apache.kafka.tools.DeleteRecordsCommand",
    "kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
    "kafka-transactions.sh": "org.apache.kafka.tools.TransactionsCommand",
}


class Failure(Exception):
    """A command, a request or a node has failed."""


@dataclass
class Options:
    program: Path
    kafka_libs: Path | None
    is_alone: bool
    seed: int


@dataclass
class Node:
    process: subprocess.Popen[bytes]
    address: str
    page: str
    metrics: str
    rest: str

    def cpu_seconds(self) -> float:
        clock = ctypes.c_int()
        has_ended = ctypes.CDLL(None).clock_getcpuclockid(self.process.pid, ctypes.byref(clock))
        return 0 if has_ended else time.clock_gettime(clock.value)


class Bench(contextlib.ExitStack):
    """One part at one size. Its processes and its directory end with it.

    A command is a line of bash. What differs between the sizes is in variables, so that the line names the row.
    """

    def __init__(self, options: Options, scale: float, table: Table, failures: list[str]) -> None:
        super().__init__()
        self.options, self.scale, self.table, self.failures = options, scale, table, failures
        self.random = random.Random(options.seed)
        self.nodes: list[Node] = []
        # A login for another cluster must not count here.
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("HUTONG_") or name == "HUTONG_IO"}
        self.session = "none"

    def __enter__(self) -> Self:
        work = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="hutong-interfaces-")))
        self.enter_context(contextlib.chdir(work))
        os.sched_setaffinity(0, CPUS[-1:])
        programs = work / "bin"
        programs.mkdir()
        (programs / "hutong").symlink_to(self.options.program)
        for script, main in KAFKA_TOOLS.items() if self.options.kafka_libs else []:
            jars = shlex.quote(f"{self.options.kafka_libs}/*")
            (programs / script).write_text(f'#!/bin/sh\nexec java -cp {jars} {main} --bootstrap-server "$HUTONG_BOOTSTRAP" "$@"\n')
            (programs / script).chmod(0o755)
        self.env["PATH"] = f"{programs}:{self.env['PATH']}"
        return self

    def size(self, usual: int, unit: str) -> int:
        """How many things this run has, if the usual size has so many. The table's heading names it."""
        count = max(2, round(usual * self.scale))
        self.table.sizes.append(f"{count:,} {unit}")
        return count

    def start(self, line: str, log: str) -> subprocess.Popen[bytes]:
        with open(log, "wb") as said:
            words = ["bash", "-o", "pipefail", "-c", line]
            process = subprocess.Popen(words, env=self.env, stdin=subprocess.DEVNULL, stdout=said, stderr=said, start_new_session=True)
        self.callback(kill, process)
        return process

    def serve(self, folder: str, options: str = "", address: str = "", is_awaited: bool = True) -> Node:
        """Starts a node with one shard, on another CPU than the commands. Commands go to the first node that runs."""
        address, page, metrics, rest = address or free_address(), free_address(), free_address(), free_address()
        listen = "" if "--listeners" in options else f"--listen {address}"
        line = f"hutong serve --data-dir {folder} --shards 1 {listen} --page {page} --page-changes --metrics {metrics} --http {rest}"
        node = Node(self.start(f"exec taskset -c {CPUS[0]} {line} {options}", f"{folder}.log"), address, page, metrics, rest)
        self.nodes.append(node)
        self.env.update(HUTONG_BOOTSTRAP=self.nodes[0].address, METRICS=self.nodes[0].metrics)

        def is_ready() -> bool:
            said = Path(f"{folder}.log").read_text()
            if node.process.poll() is not None:
                raise Failure(f"a node has ended: {said[-400:]}")
            return " ready: " in said

        if is_awaited:
            self.until("a node is ready", is_ready, pause=0.002)
        return node

    def stop(self, node: Node) -> None:
        node.process.terminate()
        node.process.wait(SECONDS_MAX)
        self.nodes.remove(node)

    def until(self, what: str, is_so: Callable[[], object], pause: float = 0.05) -> None:
        end = time.monotonic() + SECONDS_MAX
        while not is_so():
            if time.monotonic() > end:
                raise Failure(f"waited in vain until {what}")
            time.sleep(pause)

    def run(self, line: str) -> str:
        """Runs a command that prepares or checks a row, and returns its output."""
        self.cost_of(f"({line}) >output")
        return Path("output").read_text()

    def cost_of(self, line: str) -> Cost:
        # A child's peak memory begins at that of its parent. So GNU time, which is small, starts the command.
        words = ["time", "-f", "%M", "-o", "memory", "timeout", "--foreground", str(SECONDS_MAX), "bash", "-o", "pipefail", "-c", line]
        nodes_cpu, began = self.nodes_cpu(), time.monotonic()
        with open("errors", "wb") as errors:
            null = subprocess.DEVNULL
            process = subprocess.Popen(words, env=self.env, stdin=null, stdout=null, stderr=errors, start_new_session=True)
        try:
            _, status, used = os.wait4(process.pid, 0)
            seconds = time.monotonic() - began
        finally:
            kill(process)
        if status != 0:
            raise Failure(f"'{line}' has failed after {seconds:.1f} s: {Path('errors').read_text()[-400:].strip()}")
        return Cost(seconds, self.nodes_cpu() - nodes_cpu, used.ru_utime + used.ru_stime, int(Path("memory").read_text()) / 1024)

    def nodes_cpu(self) -> float:
        return sum(node.cpu_seconds() for node in self.nodes)

    def row(self, line: str, beside: str = "", note: str = "") -> None:
        """Times a command, and then the command of another tool that does the same."""
        self.measure(line, lambda: self.cost_of(line), beside, note)

    def route(self, name: str, beside: str = "", note: str = "", **fields: object) -> None:
        """Times a request such as `GET page/api/topics` or `GET metrics/ready`."""
        self.call(name, lambda: self.request(name, **fields), beside, note)

    def call(self, name: str, action: Callable[[], object], beside: str = "", note: str = "") -> None:
        """Times what takes several steps."""

        def cost() -> Cost:
            nodes_cpu, began = self.nodes_cpu(), time.monotonic()
            action()
            return Cost(time.monotonic() - began, self.nodes_cpu() - nodes_cpu)

        self.measure(name, cost, beside, note)

    def measure(self, name: str, cost: Callable[[], Cost], beside: str, note: str) -> None:
        try:
            measured = Measured(cost())
            self.table.add(f"`{name}`{note and ', '}{note}", measured)
            tool = beside.partition(" ")[0]
            if tool and not self.options.is_alone and shutil.which(tool, path=self.env["PATH"]):
                measured.other, measured.other_seconds = tool, self.cost_of(beside).seconds
        except Failure as failure:
            self.failures.append(str(failure))

    def request(self, name: str, **fields: object) -> bytes:
        method, server, path = name.replace("/", " /", 1).split(" ")
        url, form = f"http://{getattr(self.nodes[0], server)}{path}", urllib.parse.urlencode(fields)
        url, body = (url, form.encode()) if method == "POST" else (f"{url}{form and '?'}{form}", None)
        request = urllib.request.Request(url, body, {"Hutong-Session": self.session}, method=method)
        try:
            with OPENER.open(request, timeout=SECONDS_MAX) as response:
                return bytes(response.read())
        except OSError as error:
            said = error.read().decode().strip() if isinstance(error, urllib.error.HTTPError) else ""
            raise Failure(f"'{name}' has failed: {error} {said}") from error

    def call_rest(self, path: str, body: bytes | None = None, content_type: str = "text/plain") -> Any:  # noqa: ANN401
        """Sends a request to the port for records, which is a POST if it has a body."""
        request = urllib.request.Request(f"http://{self.nodes[0].rest}{path}", body, {"Content-Type": content_type})
        try:
            with OPENER.open(request, timeout=SECONDS_MAX) as response:
                return json.load(response)
        except OSError as error:
            raise Failure(f"'{path}' has failed: {error}") from error

    def ask(self, name: str, **fields: object) -> Any:  # noqa: ANN401
        return json.loads(self.request(name, **fields))


# The nodes are on this machine, whatever proxy the environment names.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def kill(process: subprocess.Popen[bytes]) -> None:
    """Ends a process with all that it has started."""
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
