"""Three nodes with small disks and links that can be cut. Writers reach them through relays, and all other clients directly.

It needs network and mount namespaces of its own, as ../deliveries makes them.
"""

import json
import os
import shutil
import signal
import socket
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from brokers import Brokers
from confluent_kafka import KafkaError, Message, Producer
from plan import check
from relay import Relay, split
from source import run
from stage import Stage
from topics import SECONDS
from writer import PARTITIONS

NODES = (1, 2, 3)
# Raft group 0 gets no partitions.
DATA_GROUPS = (1, 2, 3)
DISK_BYTES = 400 << 20
# All nodes send from one address. So the packet filter knows a node by its Unix group, which is this plus its number.
FIRST_UNIX_GROUP = 60_000
DESCRIBE_PRODUCERS = 61


class Testbed:
    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.relays = {node: Relay(stage.address(), stage.address()) for node in NODES}
        self.standby_targets = {node: stage.address() for node in NODES}
        self.for_writers = ",".join(relay.address for relay in self.relays.values())
        for node in NODES:
            self.make_disk(node)
            stage.unix_groups[f"broker-{node}"] = FIRST_UNIX_GROUP + node
        self.brokers = Brokers(stage, lambda node, address: self.options(node, address, self.relays[node].target))
        self.bootstrap = self.brokers.bootstrap

    def options(self, node: int, direct: str, relayed: str) -> list[str]:
        return [
            *("--set", "auto.create.topics.enable=false"),
            *("--groups", str(1 + len(DATA_GROUPS))),
            *("--listeners", f"PLAINTEXT://{direct},RELAYED://{relayed}"),
            *("--advertised-listeners", f"RELAYED://{self.relays[node].address}"),
            *("--listener-security-protocol-map", "RELAYED:PLAINTEXT"),
        ]

    def address(self, node: int) -> str:
        return self.bootstrap.split(",")[node - 1]

    def hutong(self, line: str) -> str:
        command = [self.stage.hutong, *line.split(), "--bootstrap", self.bootstrap]
        done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS)
        check(done.returncode == 0, f"{line}: {done.stdout}{done.stderr}")
        return done.stdout

    def describe(self, topic: str) -> list[dict]:
        """The topic's partitions, once all have a leader."""

        def ask() -> list[dict] | None:
            command = [self.stage.hutong, "topic", "describe", topic, "--json", "--bootstrap", self.bootstrap]
            done = subprocess.run(command, capture_output=True, timeout=SECONDS)
            partitions = [] if done.returncode else json.loads(done.stdout)[0]["partitions"]
            return partitions if all((partition["leader"] or 0) > 0 for partition in partitions) else None

        return self.stage.until(f"{topic} has leaders", ask)

    def leaders(self, topic: str) -> list[int]:
        """The node that leads each partition."""
        return [partition["leader"] // 1000 for partition in self.describe(topic)]

    def wait_until_ready(self) -> None:
        self.stage.wait_for_cluster(self.bootstrap)

    def knows_producers(self, topic: str) -> bool:
        """Whether a partition may still remember a producer. confluent-kafka can't ask that, so this sends DescribeProducers."""
        for partition, leader in enumerate(self.leaders(topic)):
            name = topic.encode()
            request = struct.pack(f">hhihxBB{len(name)}sBixx", DESCRIBE_PRODUCERS, 0, 0, -1, 2, len(name) + 1, name, 2, partition)
            with socket.create_connection(split(self.address(leader)), SECONDS) as connection:
                connection.sendall(struct.pack(">i", len(request)) + request)
                layout = struct.Struct(f">{20 + len(name)}xhxB")
                error, producers_plus_one = layout.unpack(connection.makefile("rb").read(layout.size))
            if error or producers_plus_one > 1:
                return True
        return False

    # --- Links and processes

    @contextmanager
    def cut(self, node: int, others: list[int]) -> Iterator[None]:
        """Drops the packets between a node and these others. Clients still reach all."""
        rules = [
            f"meta skgid {FIRST_UNIX_GROUP + sender} tcp dport {split(self.address(receiver))[1]} drop;"
            for other in others
            for sender, receiver in [(node, other), (other, node)]
        ]
        run("nft", "table ip cut { chain output { type filter hook output priority 0; " + " ".join(rules) + " }; }")
        yield
        run("nft", "delete table ip cut")

    @contextmanager
    def frozen(self, nodes: list[int]) -> Iterator[None]:
        processes = [self.stage.running[f"broker-{node}"] for node in nodes]
        for process in processes:
            process.send_signal(signal.SIGSTOP)
        yield
        for process in processes:
            process.send_signal(signal.SIGCONT)

    @contextmanager
    def answers_held(self) -> Iterator[None]:
        """The writers' requests arrive, and their answers wait."""
        for relay in self.relays.values():
            relay.answers.clear()
        yield
        for relay in self.relays.values():
            relay.release()

    def break_connections(self) -> None:
        for relay in self.relays.values():
            relay.break_connections()

    def restart(self, node: int) -> None:
        """Stops a node in order, so that its start doesn't read the journal again."""
        name = f"broker-{node}"
        process = self.stage.running[name]
        process.terminate()
        self.stage.wait_for_end(name)
        self.stage.start(name, *process.args)
        self.wait_until_ready()

    @contextmanager
    def all_killed(self) -> Iterator[None]:
        commands = {node: self.stage.kill(f"broker-{node}") for node in NODES}
        yield
        for node, command in commands.items():
            self.stage.start(f"broker-{node}", *command)
        self.wait_until_ready()

    # --- Disks

    def disk(self, node: int) -> Path:
        return self.stage.folder / f"disk-{node}"

    def make_disk(self, node: int) -> None:
        image = self.disk(node).with_suffix(".image")
        image.touch()
        os.truncate(image, DISK_BYTES)
        run("mkfs.ext4", "-q", "-m", "0", str(image))
        self.disk(node).mkdir()
        run("mount", "-o", "loop", str(image), str(self.disk(node)))
        (self.disk(node) / "data").mkdir()
        (self.stage.folder / f"broker-{node}").symlink_to(self.disk(node) / "data")

    @contextmanager
    def disks_full(self, topic: str) -> Iterator[None]:
        """The block begins when each partition of the topic has refused a record for lack of room."""
        for node in NODES:
            free = shutil.disk_usage(self.disk(node)).free
            run("fallocate", "--length", str(free - (4 << 20)), str(self.disk(node) / "ballast"))
        for record_bytes in (512 << 10, 16 << 10, 1):
            self.fill_journals(topic, record_bytes)
        yield
        for node in NODES:
            (self.disk(node) / "ballast").unlink()

    def fill_journals(self, topic: str, record_bytes: int) -> None:
        """A journal takes its space before it needs it, so it still has room on a full disk."""
        producer = Producer(self.brokers.topics.settings | {"retries": 0})
        with_room = set(range(PARTITIONS))

        def note(error: KafkaError | None, record: Message) -> None:
            if error and error.code() == KafkaError.KAFKA_STORAGE_ERROR:
                with_room.discard(record.partition())

        def is_full() -> bool:
            for partition in sorted(with_room) * 8:
                producer.produce(topic, bytes(record_bytes), partition=partition, on_delivery=note)
            producer.flush(SECONDS)
            return not with_room

        self.stage.until(f"{topic} refuses records of {record_bytes} bytes", is_full)

    # --- The loss of the whole cluster

    def restore(self, backup: Path) -> None:
        """Replaces the data directories of the killed nodes."""
        peers = ",".join(f"{node}@{self.address(node)}" for node in NODES)
        for node in NODES:
            data = self.disk(node) / "data"
            shutil.rmtree(data)
            run(self.stage.hutong, "cluster", "restore", str(backup), str(data), "--node-id", str(node), "--peers", peers)

    def start_standby(self) -> str:
        """Starts a second cluster that tells writers the addresses of the same relays. Returns its direct addresses."""
        return self.stage.cluster("standby", lambda node, address: self.options(node, address, self.standby_targets[node])).bootstrap

    def switch_to(self, standby: str) -> None:
        """The first cluster is lost, and the copies are promoted. Then the relays lead there, as after a change of DNS."""
        for node in NODES:
            self.stage.kill(f"broker-{node}")
        self.bootstrap = standby
        self.hutong("mirror promote --all --force")
        for node, relay in self.relays.items():
            relay.target = self.standby_targets[node]
