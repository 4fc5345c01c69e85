"""Starts brokers and Java programs for one scenario, watches them, and ends them all."""

import argparse
import contextlib
import json
import signal
import subprocess
import sys
import time
import traceback
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from plan import Failed, check
from topics import SECONDS, Topics

T = TypeVar("T")
INTEROP = Path(__file__).parents[1]
BROKER = str(INTEROP / "broker.sh")
JAVA = ["java", f"@{INTEROP}/java/options", "-Xms128m", "-Xmx512m"]
# Gives a node more options, by its number and its address.
NodeOptions = Callable[[int, str], list[str]]


def no_options(_node: int, _address: str) -> list[str]:
    return []


class Stage:
    """The processes of a scenario by name. Each has a log in the scenario's folder."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.hutong: str = options.hutong
        self.nodes: int = options.nodes
        self.home: Path = options.home
        self.folder: Path = options.dir
        self.next_port: int = options.port
        self.puppet: list[str] = options.puppet
        self.metrics: list[str] = []
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        # The Unix groups of the processes that don't run in ours, by name.
        self.unix_groups: dict[str, int] = {}
        self.steps: list[str] = []
        self.folder.mkdir()

    def address(self, ports: int = 1) -> str:
        self.next_port += ports
        return f"127.0.0.1:{self.next_port - ports}"

    def log(self, name: str) -> Path:
        return self.folder / f"{name}.log"

    def properties(self, name: str, settings: dict[str, object]) -> str:
        file = self.folder / f"{name}.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return str(file)

    def start(self, name: str, *command: str, talks: bool = False) -> None:
        ends = subprocess.PIPE if talks else None
        with self.log(name).open("ab") as log:
            process = subprocess.Popen(command, stdin=ends, stdout=ends or log, stderr=log, group=self.unix_groups.get(name))
        self.running[name] = process

    def java(self, name: str, *arguments: str) -> None:
        # A killed JVM leaves behind the native libraries that it has unpacked.
        temporary = f"-Djava.io.tmpdir={self.folder}"
        quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        classes = f"{self.home}/libs/*:{self.home}/classes"
        self.start(name, *JAVA, temporary, quiet, "-cp", classes, *arguments)

    def tool(self, name: str, bootstrap: str, arguments: str, status: int = 0) -> str:
        """Runs one of Kafka's tools to its end, and returns what it has printed."""
        command = [*JAVA, "-cp", f"{self.home}/libs/*", f"org.apache.kafka.tools.{name}"]
        command += ["--bootstrap-server", bootstrap, *arguments.split()]
        done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS)
        check(done.returncode == status, f"{arguments}: {done.stdout}{done.stderr[-2000:]}")
        return done.stdout

    def kill(self, name: str) -> tuple[str, ...]:
        """Returns the command that starts the process again."""
        process = self.running.pop(name)
        process.kill()
        process.wait()
        return process.args

    def wait_for_end(self, name: str) -> None:
        check(self.running[name].wait(SECONDS) == 0, f"{name} has failed")
        del self.running[name]

    def cluster(self, name: str, options: NodeOptions = no_options) -> Topics:
        """Starts one node with two shards, or three nodes with one each."""
        shards = 2 if self.nodes == 1 else 1
        addresses = {node: self.address(shards) for node in range(1, self.nodes + 1)}
        peers = ",".join(f"{node}@{address}" for node, address in addresses.items())
        for node, address in addresses.items():
            member = ["--node-id", str(node), "--cluster-id", name, "--peers", peers]
            self.metrics.append(self.address())
            self.start(
                f"{name}-{node}",
                *(BROKER, "serve", f"{self.folder}/{name}-{node}"),
                *("--shards", str(shards), "--segment-bytes", "32MiB"),
                *("--metrics", self.metrics[-1]),
                *(member if self.nodes > 1 else ["--listen", address]),
                *options(node, address),
            )
        bootstrap = ",".join(addresses.values())
        self.wait_for_cluster(bootstrap)
        return Topics(bootstrap, self.nodes)

    def wait_for_cluster(self, bootstrap: str) -> None:
        """Waits until all nodes are ready, and each knows a leader for all groups."""
        for name, process in self.running.items():
            if process.args[0] == BROKER:
                waited = subprocess.run([BROKER, "wait_for_node", str(process.pid), self.log(name)])
                check(waited.returncode == 0, f"{name} doesn't start")

        def is_ready(address: str) -> bool:
            status = [self.hutong, "cluster", "status", "--bootstrap", address]
            return not subprocess.run(status, capture_output=True).returncode

        self.until(f"{bootstrap} is ready", lambda: all(map(is_ready, bootstrap.split(","))))

    def until(self, what: str, find: Callable[[], T | None]) -> T:
        """Returns the first true result of `find`. Fails at once if a process has ended."""
        deadline, pause = time.monotonic() + SECONDS, 0.2
        while not (found := find()):
            self.check_alive()
            check(time.monotonic() < deadline, f"not so after {SECONDS} s: {what}")
            time.sleep(pause)
            # A look may start a process or read a whole topic, with CPU time that the programs need.
            pause = min(1.2 * pause, 1)
        return found

    def check_alive(self) -> None:
        for name, process in self.running.items():
            check(process.poll() is None, f"{name} has ended with status {process.returncode}")

    def done(self, step: str) -> None:
        self.check_alive()
        self.steps.append(step)


def http(method: str, url: str, body: object = None) -> tuple[int, dict]:
    """The status and the JSON of the answer. The status is 0 if nobody answers."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        answer = direct.open(request, timeout=SECONDS)
    except urllib.error.HTTPError as error:
        answer = error
    except OSError:
        return 0, {}
    with answer, contextlib.suppress(ValueError):
        return answer.status, json.load(answer)
    return answer.status, {}


def main(scenario: Callable[[Stage], None]) -> None:
    """Runs a scenario for ../programs.sh, and prints a PASS line, or the logs and a FAIL line."""
    parser = argparse.ArgumentParser()
    for option, kind in {
        "hutong": str,
        "nodes": int,
        "port": int,
        "home": Path,
        "dir": Path,
    }.items():
        parser.add_argument(f"--{option}", type=kind, required=True)
    parser.add_argument("--puppet", nargs=argparse.REMAINDER)
    stage = Stage(parser.parse_args())
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        scenario(stage)
    except BaseException as error:
        for log in sorted(stage.folder.glob("*.log")):
            lines = log.read_text(errors="replace").splitlines()
            words = [line[:400] for line in lines if not line.startswith("\t")]
            print(f"--- the last words of {log.stem}:", *words[-20:], sep="\n", flush=True)
        if not isinstance(error, Failed):
            traceback.print_exc()
        sys.exit(f"FAIL {stage.folder.name} after [{' '.join(stage.steps)}]: {error}")
    finally:
        for name in reversed(list(stage.running)):
            stage.kill(name)
    print("PASS", stage.folder.name, *stage.steps)
