"""The brokers of a scenario with kills: finds coordinators, and kills their nodes."""

import re
import socket
import struct
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager

from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from stage import NodeOptions, Stage, no_options
from topics import SECONDS

# The key types of FindCoordinator.
GROUP, TRANSACTION = 0, 1
# Killed members must leave their groups soon.
SHORT_SESSIONS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.min.session.timeout.ms": "3000",
    "group.consumer.heartbeat.interval.ms": "300",
    "group.consumer.session.timeout.ms": "3000",
}


class Brokers:
    def __init__(self, stage: Stage, options: NodeOptions = no_options) -> None:
        self.stage = stage
        self.topics = stage.cluster("broker", options)
        self.bootstrap = self.topics.bootstrap
        self.restarts_at_once = stage.nodes == 1
        changes = [
            ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
            for name, value in SHORT_SESSIONS.items()
        ]
        broker = ConfigResource("broker", str(self.ids()[0]), incremental_configs=changes)
        self.topics.admin.incremental_alter_configs([broker])[broker].result()

    def ids(self) -> list[int]:
        return sorted(self.topics.admin.list_topics(timeout=SECONDS).brokers)

    def coordinator(self, kind: int, key: str) -> int:
        """The broker's id. No client tells it, so this sends FindCoordinator 1 itself."""
        request = struct.pack(f">hhihh{len(key)}sb", 10, 1, 0, -1, len(key), key.encode(), kind)
        host, port = self.bootstrap.split(",")[0].split(":")

        def ask() -> tuple[int] | None:
            with socket.create_connection((host, int(port)), SECONDS) as connection:
                connection.sendall(struct.pack(">i", len(request)) + request)
                answer = connection.makefile("rb")
                error, message_bytes = struct.unpack(">12xhh", answer.read(16))
                answer.read(max(message_bytes, 0))
                return None if error else struct.unpack(">i", answer.read(4))

        return self.stage.until(f"{key} has a coordinator", ask)[0]

    def leader(self, topic: str) -> int:
        """The broker that leads partition 0."""

        def ask() -> list[int]:
            partitions = self.topics.admin.list_topics(timeout=SECONDS).topics[topic].partitions
            return [it for it in [partitions[0].leader] if it >= 0]

        return self.stage.until(f"{topic} has a leader", ask)[0]

    @contextmanager
    def killed(self, broker: int) -> Iterator[None]:
        """Kills the broker's node. It stays dead meanwhile, unless it must start at once."""
        name = f"broker-{1 if self.stage.nodes == 1 else broker // 1000}"
        command = self.stage.kill(name)
        if not self.restarts_at_once:
            yield
        self.stage.start(name, *command)
        self.stage.wait_for_cluster(self.bootstrap)
        if self.restarts_at_once:
            yield

    def outage(self) -> None:
        """Kills all nodes and starts them, slowly, so that clients see a node without majority."""
        commands = {}
        for name in (f"broker-{node + 1}" for node in range(self.stage.nodes)):
            commands[name] = self.stage.kill(name)
            time.sleep(1)
        for name, command in commands.items():
            self.stage.start(name, *command)
            time.sleep(1.5)
        self.stage.wait_for_cluster(self.bootstrap)

    def requests(self, api: str) -> int:
        """How many such requests the nodes have taken since they started."""
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        pattern = rf'^hutong_requests_total.*api="{api}".* (\d+)$'

        def scrape() -> str | None:
            pages = (direct.open(f"http://{it}/metrics").read() for it in self.stage.metrics)
            text = b"".join(pages).decode()
            return None if re.search(r"^hutong_shard_up.* 0$", text, re.M) else text

        text = self.stage.until("all shards report", scrape)
        return sum(map(int, re.findall(pattern, text, re.M)))
