"""Runs a lone node or three nodes on the data directories in a folder, with the options that they were written with."""

import signal
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path


def free_ports(count: int) -> int:
    """The first of several neighbouring free ports, below those that the kernel gives to clients."""
    for first in range(19000, 30000, count):
        try:
            for port in range(first, first + count):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
            return first
        except OSError:
            continue
    sys.exit("no free ports")


class Nodes:
    """`shape` is `lone`, with two shards, or `three`, with one shard each."""

    def __init__(self, hutong: str, work: Path, shape: str, *options: str) -> None:
        self.hutong, self.work, self.options = hutong, work, options
        self.ids = [0] if shape == "lone" else [1, 2, 3]
        self.first_port = free_ports(40)
        self.processes: list[subprocess.Popen[bytes]] = []
        self.at = ",".join(self.address(node) for node in self.ids)
        self.with_login = ",".join(self.address(node, 4) for node in self.ids)
        if shape == "three":
            # Nodes of a cluster with ACLs need certificates. Any will do.
            certificates = str(work / "nodes")
            for command in (["create-ca", certificates], ["create-node", certificates, "--host", "127.0.0.1"]):
                subprocess.run([hutong, "cert", *command], check=True, stdout=subprocess.DEVNULL)

    def address(self, node: int, further: int = 0) -> str:
        return f"127.0.0.1:{self.first_port + 10 * node + further}"

    def folders(self) -> list[str]:
        return [f"d{node or ''}" for node in self.ids]

    def options_of(self, node: int) -> list[str]:
        listeners = f"PLAINTEXT://{self.address(node)},SASL_PLAINTEXT://{self.address(node, 4)}"
        common = ["--listeners", listeners, "--metrics", self.address(node, 8), "--super-users", "User:ANONYMOUS", "--no-pin", "--no-page"]
        if node == 0:
            return [*common, "--shards", "2"]
        peers = ",".join(f"{other}@{self.address(other)}" for other in self.ids)
        files = ["--peer-ca", "nodes/ca.crt", "--peer-certificate", "nodes/node.crt", "--peer-key", "nodes/node.key"]
        return [*common, "--shards", "1", "--node-id", str(node), "--cluster-id", "test", "--peers", peers, *files]

    def start(self) -> None:
        logs = [self.work / f"{folder}.log" for folder in self.folders()]
        for node, folder, path in zip(self.ids, self.folders(), logs, strict=True):
            with path.open("w") as log:
                command = [self.hutong, "serve", "--data-dir", folder, *self.options_of(node), *self.options]
                self.processes.append(subprocess.Popen(command, cwd=self.work, stdout=log, stderr=log))
        until = time.monotonic() + 180
        while not all("hutong ready" in path.read_text() for path in logs):
            if time.monotonic() > until or any(process.poll() is not None for process in self.processes):
                sys.exit("a node doesn't start:\n" + "".join(path.read_text()[-1000:] for path in logs))
            time.sleep(0.1)
        # Leaders move to their places after a start, and some calls of librdkafka don't follow them.
        time.sleep(0 if self.ids == [0] else 8)

    def stop(self, how: signal.Signals) -> None:
        for process in self.processes:
            process.send_signal(how)
        while self.processes:
            self.processes.pop().wait()

    def restart(self) -> None:
        self.stop(signal.SIGTERM)
        self.start()

    def tool(self, *command: str, lines: str | None = None, at: str | None = None) -> str:
        words = [self.hutong, *command, "--bootstrap", at or self.at]
        done = subprocess.run(words, input=lines, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, (command, done.stderr)
        return done.stdout

    def metric(self, name: str, topic: str) -> float:
        """The sum of a topic's metric over all nodes."""
        pages = (urllib.request.urlopen(f"http://{self.address(node, 8)}/metrics").read().decode() for node in self.ids)
        lines = (line for page in pages for line in page.splitlines())
        return sum(float(line.split()[-1]) for line in lines if line.startswith(name + "{") and f'topic="{topic}"' in line)
