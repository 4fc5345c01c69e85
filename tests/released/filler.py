"""Fills nodes with what later releases must find again, kills them, and writes SHAPE.tar.zst and SHAPE.json.gz into a folder.

`write` runs a release's fill.py, which adds what is new in that release:

    COMMIT/fill.py FOLDER lone|three FIRST_PORT

The passwords are for this test only.
"""

import gzip
import json
import os
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from nodes import Nodes, now, wait
from stored import PASSWORDS, client, everything, records

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
FOREVER = {"retention.ms": "-1"}
YEARS_50, DAYS_23 = 50 * 365 * 86400_000, 23 * 86400_000
LITERAL, PREFIXED = ResourcePatternType.LITERAL, ResourcePatternType.PREFIXED


def done(futures: dict[Any, Future[Any]]) -> None:
    for future in futures.values():
        future.result()


def pack(work: Path, folders: list[str], archive: Path) -> None:
    # Spares are never read, and take most of the space.
    options = ["-I", "zstd -15", "--owner=0", "--group=0", "--numeric-owner", "--exclude=spare-*", "--exclude=*.log"]
    subprocess.run(["tar", *options, "-cf", archive, "-C", work, *folders], check=True)


def write_expected(into: Path, shape: str, expected: dict[str, Any]) -> None:
    (into / f"{shape}.json.gz").write_bytes(gzip.compress(json.dumps(expected, separators=(",", ":")).encode(), mtime=0))


class Filler:
    """Writes three parts: one ends up in dense files, one before the last checkpoint, and one behind it."""

    settled: tuple[str, ...] = ("orders", "small", "trimmed", "payments")

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.admin = AdminClient(client(nodes))

    def restart(self) -> None:
        self.nodes.restart()
        self.admin = AdminClient(client(self.nodes))

    def configure(self, topic: str | None, settings: dict[str, str]) -> None:
        entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in settings.items()]
        kind, name = (ResourceType.TOPIC, topic) if topic else (ResourceType.BROKER, str(self.nodes.ids[0] * 1000))
        done(self.admin.incremental_alter_configs([ConfigResource(kind, name, incremental_configs=entries)]))

    def user(self, name: str, mechanism: ScramMechanism, iterations: int) -> None:
        change = UserScramCredentialUpsertion(name, ScramCredentialInfo(mechanism, iterations), PASSWORDS[name].encode())
        done(self.admin.alter_user_scram_credentials([change]))

    def allow(self, user: str, operation: AclOperation, kind: ResourceType, name: str, pattern: ResourcePatternType) -> None:
        done(self.admin.create_acls([AclBinding(kind, name, pattern, f"User:{user}", "*", operation, AclPermissionType.ALLOW)]))

    def producer(self, codec: str) -> Producer:
        return Producer(client(self.nodes, {"compression.type": codec, "enable.idempotence": True, "linger.ms": 5}))

    def plain(self, part: int) -> None:
        for number, codec in enumerate(CODECS):
            producer = self.producer(codec)
            for i in range(200):
                key, timestamp = f"{part}-{codec}-{i}", 1760000000000 + part * 10**6 + i * 1000 + number
                value, headers = f"value {key} " + "x" * (i % 90), [("codec", codec), ("empty", b"")]
                producer.produce("orders", value, key if i % 7 else None, partition=i % 4, headers=headers, timestamp=timestamp)
                if i % 40 == 0:
                    producer.produce("small", None if i % 80 else b"", key)
                    producer.produce("trimmed", f"value {key}", key)
            assert producer.flush(120) == 0

    def keyed(self, topic: str, part: int) -> None:
        """Each key five times, and tombstones for every fifth."""
        for turn, codec in enumerate(CODECS):
            producer = self.producer(codec)
            for i in range(100 - 10 * turn):
                producer.produce(topic, f"{part}-{turn}-{i} " + "y" * 40, f"key-{i + 50 * part}", partition=i % 2)
            assert producer.flush(120) == 0
        for i in range(0, 100, 5):
            producer.produce(topic, None, f"key-{i + 50 * part}", partition=i % 2)
        for number in (0, 1):
            producer.produce(topic, f"end of part {part}", "last", partition=number)
        assert producer.flush(120) == 0

    def send_offsets(self, producer: Producer, offset: int) -> None:
        member = Consumer(client(self.nodes, {"group.id": "in-transactions"}))
        offsets = [TopicPartition("orders", number, offset) for number in range(4)]
        producer.send_offsets_to_transaction(offsets, member.consumer_group_metadata(), 120)
        assert producer.flush(120) == 0
        member.close()

    def transactions(self, part: int) -> None:
        producer = Producer(client(self.nodes, {"transactional.id": f"till-{part}", "transaction.timeout.ms": 600_000}))
        producer.init_transactions(120)
        for turn in range(6):
            outcome = "aborted" if turn % 2 else "committed"
            producer.begin_transaction()
            for i in range(20):
                producer.produce("payments", f"{outcome} {part}-{turn}-{i}", f"p{i}", partition=i % 2)
                if i < 4 and part < 3:
                    producer.produce("prices", f"{outcome} {part}-{turn}-{i}", f"in-transaction-{i}", partition=i % 2)
            self.send_offsets(producer, 10 * part + turn)
            (producer.abort_transaction if turn % 2 else producer.commit_transaction)(120)

    def group(self, name: str, protocol: str) -> None:
        settings = {"group.id": name, "group.protocol": protocol, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        member = Consumer(client(self.nodes, settings))
        member.subscribe(["orders"])
        wait(f"records for {name}", lambda: member.consume(300, 5))
        had = member.committed([TopicPartition("orders", number) for number in range(4)], 30)
        offsets = [TopicPartition("orders", it.partition, max(it.offset, 0) + 50 + it.partition, f"note {it.partition}") for it in had]
        member.commit(offsets=offsets, asynchronous=False)
        member.close()

    def groups(self) -> None:
        self.group("classic-group", "classic")
        self.group("new-group", "consumer")

    def sizes(self, topic: str) -> tuple[float, float]:
        return self.nodes.metric("hutong_topic_settled_bytes", topic), self.nodes.metric("hutong_topic_bytes", topic)

    def is_settled(self, topic: str) -> bool:
        settled, size = self.sizes(topic)
        return settled == size > 0

    def push_out(self) -> None:
        """Records of a topic that is deleted afterwards push all others out of every journal."""
        journals = max(len(self.nodes.ids), 2)
        done(self.admin.create_topics([NewTopic("filler", journals, config={"retention.ms": "3600000"})]))
        producer = Producer(client(self.nodes, {"linger.ms": 0, "message.max.bytes": 2000000}))
        for i in range(125 * journals):
            producer.produce("filler", bytes(900_000), partition=i % journals)
            assert producer.flush(60) == 0
        wait("settling", lambda: all(map(self.is_settled, self.settled)))
        done(self.admin.delete_topics(["filler"]))
        done(self.admin.delete_records([TopicPartition("trimmed", 0, 7)]))

    def is_compacted(self, topic: str, keeps_tombstones: bool) -> bool:
        # A journal's last entry isn't settled, so each journal gets a further one.
        for number in range(4):
            self.nodes.tool("produce", "orders", "-p", str(number), lines="a further entry\n")
        parts = [records(self.nodes, topic, number, "read_uncommitted") for number in (0, 1)]
        has_each_key_once = all(len({it[1] for it in part}) == len(part) for part in parts)
        return has_each_key_once and all(any(it[2] is None for it in part) == keeps_tombstones for part in parts)

    def has_only_needed_files(self) -> bool:
        most = sum(self.sizes(topic)[0] for topic in self.settled) + (4 << 20)
        return sum(file.stat().st_size for file in self.nodes.work.glob("d*/group-*/dense-*")) < most

    def set_up(self) -> None:
        compacted = FOREVER | {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}
        topics = [
            NewTopic("orders", 3, config=FOREVER),
            NewTopic("payments", 2, config=FOREVER),
            NewTopic("trimmed", 1, config=FOREVER),
            NewTopic("small", 1, config=FOREVER | {"message.timestamp.type": "LogAppendTime"}),
            NewTopic("gone", 2),
            NewTopic("prices", 2, config=compacted | {"delete.retention.ms": str(YEARS_50)}),
            NewTopic("purged", 2, config=compacted | {"delete.retention.ms": "1000"}),
        ]
        done(self.admin.create_topics(topics))
        done(self.admin.create_partitions([NewPartitions("orders", 4)]))
        self.configure(None, {"log.retention.ms": "-1", "num.partitions": "3", "auto.create.topics.enable": "false"})
        self.configure(None, {"message.max.bytes": "1500000", "offsets.retention.minutes": str(YEARS_50 // 60000)})
        self.configure(None, {"transaction.max.timeout.ms": str(DAYS_23), "transactional.id.expiration.ms": str(DAYS_23)})

    def first_part(self) -> None:
        self.user("alice", ScramMechanism.SCRAM_SHA_256, 4096)
        self.user("alice", ScramMechanism.SCRAM_SHA_512, 8192)
        self.nodes.tool("acl", "enable")
        self.allow("alice", AclOperation.READ, ResourceType.TOPIC, "ord", PREFIXED)
        self.allow("alice", AclOperation.READ, ResourceType.GROUP, "classic-group", LITERAL)
        denial = AclBinding(ResourceType.TOPIC, "orders", LITERAL, "User:*", "192.0.2.7", AclOperation.WRITE, AclPermissionType.DENY)
        done(self.admin.create_acls([denial]))
        self.nodes.tool("quota", "set", "--for-user", "alice", "--producer-byte-rate", "10MiB", "--consumer-byte-rate", "20MiB")
        self.nodes.tool("produce", "gone", lines="x\n")
        done(self.admin.delete_topics(["gone"]))
        self.plain(1)
        self.transactions(1)
        self.keyed("prices", 1)
        self.keyed("purged", 1)
        self.groups()

    def second_part(self) -> None:
        self.transactions(2)
        self.keyed("prices", 2)
        self.keyed("purged", 2)
        self.plain(2)
        wait("compaction", lambda: self.is_compacted("prices", True) and self.is_compacted("purged", False), pause=2)
        wait("the filler's files go", self.has_only_needed_files)
        # From here on no release may compact `prices`, so that its records stay as they are written down.
        self.configure("prices", {"min.compaction.lag.ms": str(YEARS_50), "segment.ms": str(YEARS_50)})

    def third_part(self) -> Producer:
        """Returns the producer of a transaction that stays open."""
        self.configure("small", {"max.message.bytes": "2000000", "hutong.acks.one": "durable", "compression.type": "zstd"})
        self.configure(None, {"num.partitions": "5", "group.max.size": "500"})
        self.user("bob", ScramMechanism.SCRAM_SHA_512, 4096)
        self.allow("bob", AclOperation.ALL, ResourceType.TOPIC, "payments", LITERAL)
        self.allow("bob", AclOperation.WRITE, ResourceType.TRANSACTIONAL_ID, "till-", PREFIXED)
        self.nodes.tool("quota", "set", "--default-user", "--controller-mutation-rate", "1000")
        self.nodes.tool("quota", "set", "--for-user", "bob", "--client-id", "till", "--producer-byte-rate", "5MiB")
        self.plain(3)
        self.transactions(3)
        self.keyed("prices", 3)
        self.groups()
        producer = Producer(client(self.nodes, {"transactional.id": "left-open", "transaction.timeout.ms": DAYS_23}))
        producer.init_transactions(120)
        producer.begin_transaction()
        for i in range(10):
            producer.produce("payments", f"open {i}", f"p{i}", partition=i % 2)
        self.send_offsets(producer, 99)
        for number in (0, 1):
            self.nodes.tool("produce", "payments", "-p", str(number), lines="behind the open transaction\n")
        return producer

    def finish(self, into: Path) -> dict[str, Any]:
        """Returns what later releases must find."""
        return everything(self.nodes)

    def kill(self) -> None:
        self.nodes.stop(signal.SIGKILL)


def main(kind: type[Filler]) -> None:
    into, shape, port = sys.argv[1:]
    with tempfile.TemporaryDirectory() as work:
        nodes = Nodes(Path(work), int(port), shape, "--segment-bytes", "32MiB", "--journal-bytes", "64MiB")
        filler = kind(nodes)
        try:
            filler.restart()
            filler.set_up()
            filler.first_part()
            filler.push_out()
            filler.restart()
            filler.second_part()
            filler.restart()
            _unfinished = filler.third_part()
            wanted = filler.finish(Path(into))
            wanted["open"] = {"id": "left-open", "ends": now() + DAYS_23 - 600_000}
            for topic in (*filler.settled, "prices"):
                settled, size = filler.sizes(topic)
                assert 0 < settled < size, f"{topic} must be in dense files and in the journal"
        finally:
            filler.kill()
        pack(nodes.work, nodes.folders(), Path(into, f"{shape}.tar.zst"))
    write_expected(Path(into), shape, wanted)
    # The producer of the open transaction would wait for its broker.
    os._exit(0)
