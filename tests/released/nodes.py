"""Runs a lone node or three nodes on the data directories in a folder, with the options that they were written with."""

import json
import os
import signal
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

BROKER = Path(__file__).resolve().parents[1] / "interop/broker.sh"
HUTONG = os.environ["HUTONG_BIN"]
# How long any one thing may take. Only a test that fails waits that long.
SECONDS = 240

T = TypeVar("T")


def now() -> int:
    return int(time.time() * 1000)


def wait(what: str, find: Callable[[], T | None], pause: float = 0.5) -> T:
    """Returns the first true result of `find`."""
    until = time.monotonic() + SECONDS
    while not (found := find()):
        assert time.monotonic() < until, f"waited {SECONDS} s for {what}"
        time.sleep(pause)
    return found


def offline(*command: str | Path) -> str:
    """Runs a command that needs no node."""
    return subprocess.run([HUTONG, *command], check=True, stdout=subprocess.PIPE, text=True, timeout=SECONDS).stdout


class Nodes:
    """The shape `three` has one shard on each node. Any other is a lone node with two."""

    def __init__(self, work: Path, first_port: int, shape: str, *options: str) -> None:
        self.work, self.first_port, self.options = work, first_port, options
        self.bucket = f"file://{work}/bucket"
        self.seconds_ahead = 0
        self.is_lone = shape != "three"
        self.ids = [0] if self.is_lone else [1, 2, 3]
        self.processes: list[subprocess.Popen[bytes]] = []
        self.at = ",".join(self.address(node) for node in self.ids)
        self.with_login = ",".join(self.address(node, 4) for node in self.ids)
        if shape == "three":
            # Nodes of a cluster with ACLs need certificates. Any will do.
            certificates = str(work / "nodes")
            for command in (["create-ca", certificates], ["create-node", certificates, "--host", "127.0.0.1"]):
                offline("cert", *command)

    def address(self, node: int, further: int = 0) -> str:
        return f"127.0.0.1:{self.first_port + 10 * node + further}"

    def peers(self) -> str:
        return ",".join(f"{node}@{self.address(node)}" for node in self.ids)

    def folders(self) -> list[str]:
        return [f"d{node or ''}" for node in self.ids]

    def options_of(self, node: int) -> list[str]:
        listeners = f"PLAINTEXT://{self.address(node)},SASL_PLAINTEXT://{self.address(node, 4)}"
        common = ["--listeners", listeners, "--metrics", self.address(node, 8), "--super-users", "User:ANONYMOUS"]
        if node == 0:
            return [*common, "--shards", "2"]
        files = ["--peer-ca", "nodes/ca.crt", "--peer-certificate", "nodes/node.crt", "--peer-key", "nodes/node.key"]
        # Each further group would add three journals to unpack.
        return [*common, "--shards", "1", "--groups", "3", "--node-id", str(node), "--cluster-id", "test", "--peers", self.peers(), *files]

    def unpack(self, folder: Path, *archives: str) -> None:
        for name in archives:
            subprocess.run(["tar", "--zstd", "--no-same-owner", "-xf", folder / f"{name}.tar.zst", "-C", self.work], check=True)

    def set_clock(self, moment: int) -> None:
        """Sets the clock of all programs that are started from now on."""
        is_dynamic = "libc.so" in subprocess.run(["ldd", HUTONG], capture_output=True, text=True).stdout
        assert is_dynamic, f"libfaketime can't set the clock of {HUTONG}: name a program that is linked dynamically"
        (library,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
        self.seconds_ahead = (moment - now()) // 1000
        os.environ.update(LD_PRELOAD=str(library), FAKETIME=f"{self.seconds_ahead:+}", FAKETIME_DONT_FAKE_MONOTONIC="1", NO_FAKE_STAT="1")

    def restore(self, backup: str | Path) -> None:
        offline("cluster", "verify", backup)
        offline("cluster", "restore", backup, self.work / "d")

    def start(self) -> None:
        logs = [self.work / f"{folder}.log" for folder in self.folders()]
        for node, folder, path in zip(self.ids, self.folders(), logs, strict=True):
            with path.open("w") as log:
                command = [BROKER, "serve", folder, *self.options_of(node), *self.options]
                self.processes.append(subprocess.Popen(command, cwd=self.work, stdout=log, stderr=log))
        for process, path in zip(self.processes, logs, strict=True):
            subprocess.run([BROKER, "wait_for_node", str(process.pid), path], check=True)
        # Leaders move to their places after a start, and some calls of librdkafka don't follow them.
        wait("the leaders to take their places", lambda: self.is_lone or self.has_placed_leaders())

    def has_placed_leaders(self) -> bool:
        return self.leaders() == self.ids

    def leaders(self) -> list[int | None]:
        said = subprocess.run([HUTONG, "cluster", "status", "--json", "--bootstrap", self.at], capture_output=True)
        return [] if said.returncode else [it["leader_node"] for it in json.loads(said.stdout)["groups"]]

    def stop(self, how: signal.Signals) -> None:
        for process in self.processes:
            process.send_signal(how)
        while self.processes:
            self.processes.pop().wait()

    def restart(self) -> None:
        self.stop(signal.SIGTERM)
        self.start()

    def tool(self, *command: str, lines: str | None = None, at: str | None = None) -> str:
        words = [HUTONG, *command, "--bootstrap", at or self.at]
        done = subprocess.run(words, input=lines, capture_output=True, text=True, timeout=SECONDS)
        assert done.returncode == 0, (command, done.stderr)
        return done.stdout

    def ask(self, *command: str) -> Any:  # noqa: ANN401
        return json.loads(self.tool(*command, "--json"))

    def samples(self, name: str) -> list[str]:
        """The lines of a metric on all nodes."""
        pages = (urllib.request.urlopen(f"http://{self.address(node, 8)}/metrics").read().decode() for node in self.ids)
        return [line for page in pages for line in page.splitlines() if line.startswith(name + "{")]

    def metric(self, name: str, topic: str) -> float:
        """The sum of a topic's metric over all nodes."""
        return sum(float(line.split()[-1]) for line in self.samples(name) if f'topic="{topic}"' in line)
