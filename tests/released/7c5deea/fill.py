"""What ../write stores with release 0.5.0. It is only what is new, so the folders of the earlier releases are still needed.

The lone node has five Raft groups, and is killed amid the moves of 64 partitions, while one of them is closed. Names that end in -1 are in
its last checkpoints, and those with -2 behind them. Its files are read to make sure of that. `lone/bucket` is its bucket, and `backup` is
what `hutong cluster backup` made of it after its next start. The three nodes run at level 1, and are stopped in order.
"""

import json
import os
import signal
import struct
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import level_5
from confluent_kafka import AcknowledgeType, Consumer, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic
from filler import CODECS, DAYS_23, YEARS_50, done, pack, write_expected
from level_5 import DAY, Described, described
from nodes import SECONDS, Nodes, now, wait
from stored import client

PARTS = (1, 2)
GROUPS = 5
INIT_PRODUCER_ID = 22
# The kinds of runs in a journal's entry.
COMMANDS, MOVES = 2, 10
VERDICTS = {b"accepted": AcknowledgeType.ACCEPT, b"rejected": AcknowledgeType.REJECT}


def options(*settings: str) -> list[str]:
    return [word for setting in settings for word in ("--config", setting)]


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def checkpoint(group: Path) -> tuple[dict[int, bytes], int]:
    """Its sections by their tags, and the position up to which it covers the journal."""
    data = (group / "checkpoint").read_bytes()
    sections = {}
    at = 40
    while at < len(data):
        tag, size = struct.unpack_from("<IQ", data, at)
        sections[tag] = data[at + 12 : at + 12 + size]
        at += 12 + size
    return sections, struct.unpack_from("<Q", data, 32)[0]


def runs(group: Path, kind: int) -> Iterator[bytes]:
    """The data of the runs of one kind behind a group's checkpoint."""
    position = checkpoint(group)[1]
    while (path := group / f"segment-{position >> 25:020}.journal").exists():
        with path.open("rb") as file:
            file.seek(position % (1 << 25) or 4096)
            magic, size, count, lies_at = struct.unpack("<4s4xIIQ56x", file.read(80))
            if magic != b"HTJE" or lies_at != position + 4096 * (position % (1 << 25) == 0):
                return
            body = file.read(size)
        position = lies_at + (80 + size + 4095) // 4096 * 4096
        at = 40 * count
        for own_kind, length in struct.iter_unpack("<I4xI28x", body[: 40 * count]):
            if own_kind == kind:
                yield body[at : at + length]
            at += length


def move_records(group: Path) -> Iterator[tuple[int, int]]:
    """Tag and key of each record about a move behind a group's checkpoint."""
    for data in runs(group, MOVES):
        while data:
            tag, key = struct.unpack_from("<BI", data)
            yield tag, key
            data = data[5 + (29 + struct.unpack_from("<I", data, 29)[0] if tag == 4 else 8 if tag in (1, 2, 7) else 0) :]


class Writer:
    """What both shapes store."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.tool = nodes.tool
        # What the check needs beside the descriptions.
        self.later: dict[str, Any] = {name: {} for name in ("jobs", "batches", "pinned", "arriving", "at least")}
        self.later |= {name: [] for name in ("unpinned", "cancelled", "open", "transactional ids", "deleted")}
        self.cluster_settings: list[str] = []

    def partitions(self, *topics: str) -> Described:
        return described(self.nodes, *topics)[1]

    def create(self, topic: str, partitions: int = 1, *settings: str) -> None:
        self.tool("topic", "create", topic, "--partitions", str(partitions), *options("retention.ms=-1", *settings))

    def trim(self, topic: str, partition: int, before: int) -> None:
        self.tool("topic", "trim", topic, "-p", str(partition), "--before", str(before), "--execute")

    def send(self, topic: str, values: list[Any], producer: Producer | None = None, codec: str = "none", keys: Sequence[str] = ()) -> None:
        """Spreads the values over the topic's partitions."""
        if producer is None:
            producer = Producer(client(self.nodes, {"enable.idempotence": True, "compression.type": codec}))
        count = len(self.partitions(topic))
        errors = []
        for i, value in enumerate(values):
            key = keys[i] if keys else f"key {i}"
            producer.produce(topic, value, key, i % count, headers=[("codec", codec)], on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(SECONDS) == 0 and not any(errors), errors

    def send_in_each_codec(self, topic: str, word: str, count: int = 6) -> None:
        for codec in CODECS:
            self.send(topic, [f"{word} {codec} {i} " * 4 for i in range(count)], codec=codec)

    def move(self, topic: str, group: int, waits: bool = True) -> None:
        self.tool("topic", "move", topic, "--to-group", str(group), *([] if waits else ["--wait", "0"]))
        if waits:
            self.later["pinned"] |= dict.fromkeys(self.partitions(topic), group)

    def commit(self, group: str, protocol: str, *topics: str) -> None:
        settings = {"group.id": group, "group.protocol": protocol, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        member = Consumer(client(self.nodes, settings))
        member.subscribe(list(topics))
        wait(f"records for {group}", lambda: member.consume(10, 1))
        partitions = self.partitions(*topics).items()
        offsets = [TopicPartition(*level_5.split(name), part["latest"] // 2, f"note of {name}") for name, part in partitions]
        member.commit(offsets=offsets, asynchronous=False)
        member.close()

    def defaults(self, part: int) -> None:
        """Nothing here has a setting."""
        self.tool("topic", "create", f"default-{part}")
        self.send_in_each_codec(f"default-{part}", "record")
        producer = Producer(client(self.nodes))
        producer.produce(f"auto-created-{part}", "record")
        assert producer.flush(SECONDS) == 0
        for protocol in ("classic", "consumer"):
            self.commit(f"default-{protocol}-{part}", protocol, f"default-{part}")

    def delete_after_use(self, topic: str) -> int:
        """Returns the least leader epoch of a later topic with this name. Only level 5 makes that higher."""
        self.create(topic)
        self.send(topic, ["deleted"])
        least = 0
        if self.nodes.is_lone:
            self.move(topic, 1)
            self.move(topic, 2)
            del self.later["pinned"][f"{topic}/0"]
            least = self.partitions(topic)[f"{topic}/0"]["leader_epoch"] + 1
        self.tool("topic", "delete", topic)
        return least

    def reuse_names(self, part: int) -> None:
        """One deleted topic gets a successor now, and the other one in the check."""
        least = self.delete_after_use(f"reborn-{part}")
        self.create(f"reborn-{part}")
        self.send(f"reborn-{part}", ["reborn"])
        assert self.partitions(f"reborn-{part}")[f"reborn-{part}/0"]["leader_epoch"] >= least
        self.later["at least"][f"deleted-{part}/0"] = {"epoch": self.delete_after_use(f"deleted-{part}"), "replicas": 1}
        self.later["deleted"].append(f"deleted-{part}")

    def write_down(self) -> dict[str, Any]:
        topics, partitions = described(self.nodes, *(topic["name"] for topic in self.nodes.ask("topic", "list")))
        records = level_5.records(self.nodes, partitions, "read_uncommitted")
        epochs = {name: sorted({record[5] for record in read}) for name, read in records.items()}
        to_look_at = {
            "ids": topics,
            "settings": {"(cluster)": self.cluster_settings} | {name: topic["configs"] for name, topic in topics.items()},
            "ends of epochs": {name: [[epoch] for epoch in own] for name, own in epochs.items() if len(own) > 1},
            "offsets": [f"{kind}-{part}" for kind in ("readers", "default-classic", "default-consumer") for part in PARTS],
        }
        wanted = level_5.everything(self.nodes, to_look_at)
        assert all(wanted["offsets"].values())
        for name, part in partitions.items():
            self.later["at least"][name] = {"epoch": part["leader_epoch"], "replicas": len(part["replicas"])}
        return {"written": now(), "wanted": wanted, "later": self.later}


class AtFirstLevel(Writer):
    options = ("--cluster-level", "1")

    def fill(self, into: Path) -> dict[str, Any]:
        self.create("orders", 3)
        self.tool("topic", "create", "pairs", "--partitions", "2", "--replication-factor", "2")
        # Level 1 stores these settings in other words.
        self.tool("topic", "create", "kept", *options("cleanup.policy=", "max.message.bytes=100MiB"))
        for part in PARTS:
            for topic in ("orders", "pairs", "kept"):
                self.send_in_each_codec(topic, f"part {part}")
            self.trim("orders", part, 3)
            self.commit(f"readers-{part}", "classic", "orders", "pairs")
            self.reuse_names(part)
            self.defaults(part)
            if part == 1:
                self.nodes.restart()
        expected = self.write_down()
        assert self.nodes.ask("cluster", "status")["level"] == 1
        processes = list(self.nodes.processes)
        self.nodes.stop(signal.SIGTERM)
        assert [process.returncode for process in processes] == [0, 0, 0]
        pack(self.nodes.work, ["cluster"], into / "three.tar.zst")
        return expected


class WithMoves(Writer):
    options = ("--groups", str(GROUPS), "--set", "hutong.backup.enable=false")

    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        self.groups = [nodes.work / f"d/group-{group}" for group in range(GROUPS)]
        # The producers of the transactions that stay open.
        self.unfinished: list[Producer] = []

    def configure(self, *settings: str) -> None:
        self.tool("cluster", "config", "set", *settings)
        self.cluster_settings += [setting.split("=")[0] for setting in settings]

    def settle(self) -> None:
        """A group settles its whole journal when a partition with a deadline has left it."""
        for group in (*range(GROUPS), 0, GROUPS - 1):
            self.move("deadline", group)

    def wait_for_tiering(self, *topics: str) -> None:
        wait("tiering", lambda: all(part["bucket_bytes"] and not part["disk_bytes"] for part in self.partitions(*topics).values()))

    def begin(self, name: str) -> Producer:
        producer = Producer(client(self.nodes, {"transactional.id": name, "transaction.timeout.ms": DAYS_23, "socket.timeout.ms": 60000}))
        producer.init_transactions(SECONDS)
        producer.begin_transaction()
        return producer

    def transactions(self, topic: str) -> None:
        for outcome in ("committed", "aborted") * 2:
            producer = self.begin(f"of-{topic}")
            self.send(topic, [f"{outcome} {i}" for i in range(6)], producer)
            (producer.abort_transaction if outcome == "aborted" else producer.commit_transaction)(SECONDS)

    def one_batch(self, partition: str) -> None:
        """An idempotent producer writes one record. The same bytes must get the same answer later."""
        (producer_id,) = struct.unpack(">6xq2x", level_5.ask_leader(self.nodes, partition, INIT_PRODUCER_ID, 0, struct.pack(">hi", -1, 0)))
        rest = struct.pack(">hiqqqhii", 0, 0, now(), now(), producer_id, 0, 0, 1) + b"\x14\0\0\0\x01\x08once\0"
        batch = struct.pack(">qiibI", 0, len(rest) + 9, -1, 2, crc32c(rest)) + rest
        answer = level_5.produce_batch(self.nodes, partition, batch)
        assert answer[0] == 0, answer
        self.later["batches"][partition] = [batch.hex(), answer]

    def queue(self, topic: str, group: str) -> None:
        """The group has no settings. So it skips the jobs that were there before it, and gives a job up after five deliveries."""
        self.send(topic, ["skipped 0", "skipped 1"])
        worker = ShareConsumer(client(self.nodes, {"group.id": group, "share.acknowledgement.mode": "explicit"}))
        worker.subscribe([topic])

        def has_begun() -> bool:
            if len(worker.poll(0.5)) or group not in self.tool("group", "list"):
                return False
            return [part["start"] for part in self.nodes.ask("group", "describe", group)[0]["partitions"]] == [2]

        wait("the queue to begin", has_begun)
        rounds = (["accepted 0", "given-up 0"], 6), (["retried 0", "accepted 1", "rejected 0", "retried 1", "accepted 2"], 7)
        for jobs, deliveries in rounds:
            self.send(topic, jobs)
            while deliveries:
                for job in wait("jobs", lambda: worker.poll(1)):
                    worker.acknowledge(job, VERDICTS.get(job.value().split()[0], AcknowledgeType.RELEASE))
                    deliveries -= 1
                assert deliveries >= 0 and not any(worker.commit_sync(SECONDS).values())
        worker.close()
        self.send(topic, ["fresh 0", "fresh 1"])
        self.later["jobs"][group] = [topic, [["fresh 0", 1], ["fresh 1", 1], ["retried 0", 3], ["retried 1", 3]]]

    def lose_a_pack(self) -> None:
        """Its records are still on the disk, so they are uploaded again. Then they leave the disk."""

        def packs() -> list[Path]:
            return list(self.nodes.work.glob("bucket/*/3/*"))

        self.create("rescued", 1, "remote.storage.enable=true")
        self.move("rescued", 3)
        self.send_in_each_codec("rescued", "record")
        self.settle()
        wait("the first pack", lambda: self.partitions("rescued")["rescued/0"]["bucket_bytes"])
        for file in packs():
            file.unlink()
        self.tool("cluster", "config", "set", "hutong.backup.interval.ms=2s")
        wait("the new pack", packs)
        self.tool("cluster", "config", "unset", "hutong.backup.interval.ms")
        self.tool("topic", "alter", "rescued", "--config", "local.retention.ms=1000")

    def prepare(self, part: int) -> None:
        """Fills the topics that will move."""
        plain, trimmed, aborted, tiered, jobs, compacted = moving(part)
        self.create(plain, 2)
        self.send_in_each_codec(plain, "before")
        self.one_batch(f"{plain}/0")
        self.create(trimmed)
        self.send_in_each_codec(trimmed, "before")
        self.trim(trimmed, 0, 8)
        self.create(aborted, 2)
        self.transactions(aborted)
        self.create(tiered, 2, "remote.storage.enable=true", "local.retention.ms=1000")
        self.send_in_each_codec(tiered, "before")
        self.transactions(tiered)
        self.create(jobs)
        self.queue(jobs, f"workers-{part}")
        self.create(compacted, 1, "cleanup.policy=compact", f"delete.retention.ms={YEARS_50}")
        for turn, codec in enumerate(CODECS):
            self.send(compacted, [f"value {turn} {i}" for i in range(30 - 5 * turn)], codec=codec)
        self.send(compacted, [None, None, "last"], keys=("key 3", "key 27", "last"))
        self.tool("topic", "alter", compacted, *options("segment.ms=1000", "min.cleanable.dirty.ratio=0.01"))
        self.commit(f"readers-{part}", "classic", plain, aborted, tiered, compacted)

    def end_compaction(self, topic: str) -> None:
        """From then on no release may compact the topic, so that its records stay as they are written down."""
        wait("compaction", lambda: len(level_5.records(self.nodes, [f"{topic}/0"], "read_committed")[f"{topic}/0"]) == 31)
        self.tool("topic", "alter", topic, *options(f"min.compaction.lag.ms={YEARS_50}", f"segment.ms={YEARS_50}"))

    def move_open_transaction(self, part: int) -> None:
        """An open transaction moves along. But one whose first record is trimmed holds a move up."""
        producer = self.begin(f"left-open-{part}")
        self.unfinished.append(producer)
        self.later["transactional ids"].append(f"left-open-{part}")
        for kind in ("open", "stuck", "cancelled"):
            topic = f"{kind}-{part}"
            self.create(topic)
            self.move(topic, 1)
            for value, sender in ("before", None), ("open 0", producer), ("open 1", producer), ("behind", None):
                self.send(topic, [value], sender)
            self.later["open"].append(f"{topic}/0")
            if kind != "open":
                self.trim(topic, 0, 2)
            self.move(topic, 2, waits=kind == "open")
        time.sleep(2)
        self.tool("topic", "move", f"cancelled-{part}", "--cancel")
        self.later["cancelled"].append(f"cancelled-{part}/0")
        self.later["arriving"][f"stuck-{part}/0"] = 2
        del self.later["pinned"][f"stuck-{part}/0"]

    def pins(self, part: int) -> None:
        """A balance would spread each of these topics, were it not for pins."""
        for kind, ending in ("pinned", ["--to-nodes", "0"]), ("unpinned", ["--unpin"]), ("any-group", ["--replication-factor", "1"]):
            topic = f"{kind}-{part}"
            self.create(topic, 4)
            self.send(topic, ["record"] * 4)
            self.move(topic, 2)
            self.tool("topic", "move", topic, *ending)
            if kind != "pinned":
                self.later["unpinned"].append(topic)
                for name in self.partitions(topic):
                    del self.later["pinned"][name]
        admin = AdminClient(client(self.nodes))
        topic = f"assigned-{part}"
        done(admin.create_topics([NewTopic(topic, 3, replica_assignment=[[1]] * 3, config={"retention.ms": "-1"})]))
        done(admin.create_partitions([NewPartitions(topic, 4, replica_assignment=[[1]])]))
        self.send(topic, ["record"] * 4)

    def write_part(self, part: int) -> None:
        plain, _, aborted, tiered, _, compacted = moving(part)
        for topic in moving(part):
            self.move(topic, 1)
            if topic in (plain, aborted, tiered):
                self.send_in_each_codec(topic, "between", 2)
            self.move(topic, 2)
        self.send_in_each_codec(plain, "after", 2)
        self.transactions(aborted)
        self.send(compacted, ["not compacted", None])
        self.move_open_transaction(part)
        self.pins(part)
        self.create(f"sizes-{part}", 1, "max.message.bytes=100MiB", "retention.bytes=-5")
        self.send(f"sizes-{part}", ["record"])
        self.reuse_names(part)
        self.defaults(part)
        self.tool("topic", "create", f"default-jobs-{part}")
        self.queue(f"default-jobs-{part}", f"default-workers-{part}")

    def hurry(self) -> None:
        """Begins the moves of many partitions."""
        self.move("hurried", 1)
        self.move("hurried", 2, waits=False)

    def restart_amid_moves(self) -> bool:
        """Returns whether the checkpoint has a closed partition."""
        self.hurry()
        self.nodes.stop(signal.SIGTERM)
        (closed,) = struct.unpack_from("<I", checkpoint(self.groups[1])[0][20], 8)
        self.nodes.start()
        return closed > 0

    def freeze_amid_moves(self) -> bool:
        """Returns whether the process is stopped at a moment when a partition is closed."""
        self.hurry()
        for _ in range(100):
            self.nodes.processes[0].send_signal(signal.SIGSTOP)
            time.sleep(0.1)
            if 1 in {key: tag for tag, key in move_records(self.groups[1]) if tag in (1, 2)}.values():
                return True
            self.nodes.processes[0].send_signal(signal.SIGCONT)
            time.sleep(0.003)
        return False

    def reopen(self) -> bool:
        """A partition that stays closed for two seconds is opened again. Returns whether that has happened."""
        self.freeze_amid_moves()
        time.sleep(2.5)
        self.nodes.processes[0].send_signal(signal.SIGCONT)
        self.move("hurried", 1)
        return any(command[1:3] == bytes([19, 3]) for command in runs(self.groups[0], COMMANDS))

    def kill_amid_moves(self) -> None:
        self.move("deadline", 3, waits=False)
        wait("a closed partition at the kill", self.freeze_amid_moves)
        self.nodes.stop(signal.SIGKILL)
        pinned = self.later["pinned"]
        for name in [name for name in pinned if name.startswith(("hurried/", "deadline/"))]:
            self.later["arriving"][name] = 2 if pinned.pop(name) == 1 else 3
        pinned |= {name: group for name, group in level_5.places(self.nodes).items() if name.startswith("assigned")}

    def check_files(self) -> None:
        assert json.loads((self.nodes.work / "d/hutong.json").read_text())["level"] == 5
        assert checkpoint(self.groups[0])[0][3][0] == 10, "the catalog's checkpoint has no moves"
        commands = {command[1:3] if command[1] == 19 else command[1] for command in runs(self.groups[0], COMMANDS)}
        assert commands >= {18, 20, *(bytes([19, step]) for step in (1, 2, 3, 4))}, "a new command is missing"
        assert {tag for group in self.groups for tag, _ in move_records(group)} == set(range(1, 8)), "a record about moves is missing"

    def fill(self, into: Path) -> dict[str, Any]:
        self.configure(f"transaction.max.timeout.ms={DAYS_23}", f"producer.id.expiration.ms={DAYS_23}")
        self.configure("hutong.bucket.pack.ms=5", "hutong.journals.per.node=0")
        self.create("deadline", 1, "cleanup.policy=compact", f"max.compaction.lag.ms={30 * DAY}")
        self.send("deadline", ["record"])
        self.create("hurried", 64)
        self.send("hurried", [f"record {i}" for i in range(128)])
        self.lose_a_pack()
        for part in PARTS:
            self.prepare(part)
        self.settle()
        for part in PARTS:
            self.wait_for_tiering(f"tiered-{part}")
            self.end_compaction(f"compacted-{part}")

        self.configure("hutong.balance=all", "hutong.raft.groups.auto=false")
        self.write_part(1)
        self.settle()
        self.wait_for_tiering("tiered-1", "rescued")
        time.sleep(10)
        wait("a closed partition in a checkpoint", self.restart_amid_moves)

        checkpoints = [checkpoint(group) for group in self.groups[:-1]]
        self.configure("hutong.replication.factor.exact=true", "hutong.balance.delay.ms=600000")
        self.configure("hutong.balance.busy.bytes.per.second=50000000")
        self.write_part(2)
        wait("a reopened partition", self.reopen)
        expected = self.write_down()
        self.kill_amid_moves()
        assert checkpoints == [checkpoint(group) for group in self.groups[:-1]], "part 2 isn't behind the last checkpoints"
        self.check_files()
        (into / "lone").mkdir(exist_ok=True)
        pack(self.nodes.work, ["d"], into / "lone.tar.zst")
        pack(self.nodes.work, ["bucket"], into / "lone/bucket.tar.zst")

        # The backup comes last, since it takes checkpoints.
        self.nodes.start()
        self.tool("cluster", "backup", f"file://{self.nodes.work}/backup", "--bucket", self.nodes.bucket)
        pack(self.nodes.work, ["backup"], into / "backup.tar.zst")
        return expected


def moving(part: int) -> list[str]:
    return [f"{kind}-{part}" for kind in ("plain", "trimmed", "aborted", "tiered", "jobs", "compacted")]


def main(into: str, shape: str, port: str) -> None:
    kind = AtFirstLevel if shape == "three" else WithMoves
    with tempfile.TemporaryDirectory() as work:
        for folder in ("bucket", "backup", "cluster"):
            Path(work, folder).mkdir()
        writer = kind(level_5.nodes_of(Path(work), int(port), shape, "--segment-bytes", "32MiB", *kind.options))
        try:
            writer.nodes.start()
            write_expected(Path(into), shape, writer.fill(Path(into)))
        finally:
            writer.nodes.stop(signal.SIGKILL)
    # The producers of the open transactions would wait for their broker.
    os._exit(0)


main(*sys.argv[1:])
