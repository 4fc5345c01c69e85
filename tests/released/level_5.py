"""Reads and uses what release 0.5.0 has stored: partitions that have moved or are moving, leader epochs, and things without any setting.

The shape `three` is a cluster that was still at level 1. The broker's clock is set to six days after the data was written. So the open
transactions are still open, and records and offsets with the default retention of 0.5.0, which is seven days, must still be there.
"""

import copy
import json
import os
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from confluent_kafka import ConsumerGroupTopicPartitions, KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient
from nodes import SECONDS, Nodes, T, now, offline, wait
from stored import Stored, client, delivered, differences, messages, text

DAY = 86400_000
# Nothing shows that retention has left something alone. In this time it looks at everything several times.
RETENTION_ROUNDS_SECONDS = 3
PRODUCE, OFFSET_FOR_LEADER_EPOCH = 0, 23

# Topics or partitions by their names, as `hutong topic describe` shows them. A partition's name is TOPIC/NUMBER.
Described = dict[str, dict[str, Any]]


class FirstLevelNodes(Nodes):
    """Three nodes without logins and certificates, which level 1 doesn't have."""

    def folders(self) -> list[str]:
        return [f"cluster/{node}" for node in self.ids]

    def options_of(self, node: int) -> list[str]:
        return ["--node-id", str(node), "--cluster-id", "old", "--peers", self.peers(), "--shards", "1"]

    def has_placed_leaders(self) -> bool:
        return set(self.leaders()) == set(self.ids)


def nodes_of(work: Path, first_port: int, shape: str, *options: str) -> Nodes:
    if shape == "three":
        return FirstLevelNodes(work, first_port, shape, *options)
    return Nodes(work, first_port, shape, "--bucket", f"file://{work}/bucket", *options)


def split(partition: str) -> tuple[str, int]:
    topic, number = partition.split("/")
    return topic, int(number)


def patiently(attempt: Callable[[], T]) -> T:
    """Repeats an attempt that fails, since a partition may be moving or electing a leader."""
    until = time.monotonic() + SECONDS
    while True:
        try:
            return attempt()
        except (AssertionError, LookupError):
            if time.monotonic() > until:
                raise
            time.sleep(0.3)


def string(word: str) -> bytes:
    return struct.pack(">h", len(word)) + word.encode()


def ask_leader(nodes: Nodes, partition: str, api: int, version: int, body: bytes) -> bytes:
    """Sends a request that librdkafka has no call for. Returns the response behind its header."""
    topic, number = split(partition)
    cluster = AdminClient(client(nodes)).list_topics(topic, timeout=SECONDS)
    leader = cluster.brokers[cluster.topics[topic].partitions[number].leader]
    with socket.create_connection((leader.host, leader.port), SECONDS) as connection, connection.makefile("rb") as responses:
        request = struct.pack(">hhi", api, version, 1) + string("check") + body
        connection.sendall(struct.pack(">i", len(request)) + request)
        return responses.read(struct.unpack(">i", responses.read(4))[0])[4:]


def produce_batch(nodes: Nodes, partition: str, batch: bytes) -> list[int]:
    """The error code and the offset that a batch gets."""
    topic, number = split(partition)
    body = struct.pack(">hhii", -1, -1, 1000 * SECONDS, 1) + string(topic) + struct.pack(">iii", 1, number, len(batch)) + batch
    return list(struct.unpack(">hq", ask_leader(nodes, partition, PRODUCE, 3, body)[-22:-12]))


def epoch_end(nodes: Nodes, partition: str, epoch: int) -> list[int]:
    """The epoch, and the error code and the offset that OffsetForLeaderEpoch answers."""
    topic, number = split(partition)
    body = struct.pack(">i", 1) + string(topic) + struct.pack(">iiii", 1, number, -1, epoch)
    error, offset = struct.unpack(">h8xq", ask_leader(nodes, partition, OFFSET_FOR_LEADER_EPOCH, 2, body)[-18:])
    assert error == 0, (partition, epoch, error)
    return [epoch, error, offset]


def records(nodes: Nodes, partitions: Iterable[str], isolation: str) -> dict[str, list[list[Any]]]:
    """Offset, key, value, time, headers and leader epoch of each record, by partition."""
    found: dict[str, list[list[Any]]] = {name: [] for name in partitions}
    for message in messages(nodes, map(split, found), isolation):
        headers = [[name, text(value)] for name, value in message.headers() or []]
        record = [message.offset(), text(message.key()), text(message.value()), message.timestamp()[1], headers, message.leader_epoch()]
        found[f"{message.topic()}/{message.partition()}"].append(record)
    return found


def described(nodes: Nodes, *names: str) -> tuple[Described, Described]:
    """These topics and their partitions, once all of them are served."""

    def attempt() -> tuple[Described, Described]:
        topics = {topic["name"]: topic for topic in nodes.ask("topic", "describe", *names)}
        partitions = {f"{name}/{part['partition']}": part for name, topic in topics.items() for part in topic["partitions"]}
        unserved = [name for name, part in partitions.items() if part["error"] or None in (part["earliest"], part["latest"])]
        assert not unserved, ("not served", unserved)
        return topics, partitions

    return patiently(attempt)


def offsets(admin: AdminClient, group: str) -> list[list[Any]]:
    found = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)], request_timeout=SECONDS)[group].result()
    return sorted([part.topic, part.partition, part.offset, part.metadata] for part in found.topic_partitions)


def everything(nodes: Nodes, wanted: Stored) -> Stored:
    """`wanted` only says what to look at. Settings that weren't set don't count, so a later release may have other defaults."""
    topics, partitions = described(nodes, *wanted["ids"])
    admin = AdminClient(client(nodes))
    in_effect = {name: topic["configs_in_effect"] for name, topic in topics.items()}
    in_effect["(cluster)"] = nodes.ask("cluster", "config", "list")
    return {
        "ids": {name: topic["id"] for name, topic in topics.items()},
        "settings": {name: {key: in_effect[name][key]["value"] for key in keys} for name, keys in wanted["settings"].items()},
        "ends": {name: [part["earliest"], part["latest"]] for name, part in partitions.items()},
        "records": records(nodes, partitions, "read_uncommitted"),
        "committed": {name: [record[0] for record in read] for name, read in records(nodes, partitions, "read_committed").items()},
        "ends of epochs": {
            name: [patiently(partial(epoch_end, nodes, name, epoch)) for epoch, *_ in ends]
            for name, ends in wanted["ends of epochs"].items()
        },
        "offsets": {group: offsets(admin, group) for group in wanted["offsets"]},
    }


def compare(nodes: Nodes, wanted: Stored, when: str) -> Iterator[str]:
    return (f"{when}, {line}" for line in differences(wanted, everything(nodes, wanted)))


def aborted(wanted: Stored, partitions: list[str]) -> Stored:
    """After the abort these partitions have one more marker, and the records behind the open transactions can be read."""
    after = copy.deepcopy(wanted)
    for name in partitions:
        after["ends"][name][1] += 1
        after["committed"][name] = [record[0] for record in wanted["records"][name] if not record[2].startswith(("open", "aborted"))]
    return after


def moves(nodes: Nodes, are_cancelled: bool) -> list[str]:
    listed = nodes.ask("topic", "moves")
    return sorted(f"{move['topic']}/{move['partition']}" for move in listed if (move["state"] == "cancelled") == are_cancelled)


def places(nodes: Nodes) -> dict[str, int]:
    """The Raft group of each partition of a lone node that is stopped."""
    groups = json.loads(offline("journal", "inspect", nodes.work / "d", "--json"))["groups"]
    return {f"{part['topic']}/{part['partition']}": group["group"] for group in groups for part in group["partitions"]}


def use(nodes: Nodes, stored: Stored, later: dict[str, Any]) -> Iterator[str]:
    """Works off the queues, writes to each partition, and creates topics with the names of deleted ones."""
    wanted = {
        "jobs": {group: jobs for group, (_, jobs) in later["jobs"].items()},
        "the next offset": {name: end for name, (_, end) in stored["ends"].items()},
        "at least": later["at least"],
    }
    with ThreadPoolExecutor() as pool:
        workers = {group: pool.submit(delivered, nodes, group, topic, len(jobs)) for group, (topic, jobs) in later["jobs"].items()}
    found: Stored = {"jobs": {group: worker.result() for group, worker in workers.items()}, "the next offset": {}, "at least": {}}

    def note(error: KafkaError | None, message: Message) -> None:
        found["the next offset"][f"{message.topic()}/{message.partition()}"] = error.name() if error else message.offset()

    producer = Producer(client(nodes, {"enable.idempotence": True}))
    for topic, number in map(split, stored["ends"]):
        producer.produce(topic, "new", "new", number, on_delivery=note, timestamp=now() + 1000 * nodes.seconds_ahead)
    producer.flush(SECONDS)
    for topic in later["deleted"]:
        nodes.tool("topic", "create", topic, "--partitions", "1")
    for name, part in described(nodes, *stored["ids"], *later["deleted"])[1].items():
        seen = {"epoch": part["leader_epoch"], "replicas": len(part["replicas"])}
        found["at least"][name] = {key: min(seen[key], least) for key, least in later["at least"][name].items()}
    yield from differences(wanted, found)


def check_balance(nodes: Nodes, pinned: dict[str, int], unpinned: list[str]) -> Iterator[str]:
    """A balance spreads the partitions that aren't pinned, and no others. This stops the node."""
    nodes.tool("cluster", "balance")
    nodes.stop(signal.SIGTERM)
    offline("journal", "verify", nodes.work / "d")
    groups = places(nodes)
    found = {
        "the Raft group": {name: groups.get(name) for name in pinned},
        "the spreading": {topic: len({group for name, group in groups.items() if split(name)[0] == topic}) > 1 for topic in unpinned},
    }
    yield from differences({"the Raft group": pinned, "the spreading": dict.fromkeys(unpinned, True)}, found)


def check_lone(nodes: Nodes, is_backup: bool, wanted: Stored, later: dict[str, Any]) -> Iterator[str]:
    """A restore aborts open transactions, and cancels unfinished moves."""
    if is_backup:
        # The backup's place has copies of the packs, and becomes the bucket.
        (nodes.work / "backup").rename(nodes.work / "bucket")
        nodes.restore(nodes.bucket)
    nodes.start()
    if not is_backup:
        yield from compare(nodes, wanted, "at the first start")
        answers = {name: answer for name, (_, answer) in later["batches"].items()}
        found = {name: produce_batch(nodes, name, bytes.fromhex(batch)) for name, (batch, _) in later["batches"].items()}
        yield from differences({"the repeated batch": answers}, {"the repeated batch": found})
        for name in later["transactional ids"]:
            Producer(client(nodes, {"transactional.id": name})).init_transactions(SECONDS)
    after = aborted(wanted, later["open"])

    def has_markers() -> bool:
        partitions = described(nodes, *wanted["ids"])[1]
        return all(partitions[name]["latest"] == after["ends"][name][1] for name in later["open"])

    wait("the markers, and the end of the moves", lambda: has_markers() and not moves(nodes, are_cancelled=False))
    cancelled = [name for name in moves(nodes, are_cancelled=True) if name in later["cancelled"]]
    yield from differences({"moves": {"cancelled": later["cancelled"]}}, {"moves": {"cancelled": cancelled}})
    yield from compare(nodes, after, "after the abort")
    yield from check_balance(nodes, later["pinned"] | ({} if is_backup else later["arriving"]), later["unpinned"])
    nodes.start()
    time.sleep(RETENTION_ROUNDS_SECONDS)
    yield from compare(nodes, after, "after a balance and a restart")
    yield from use(nodes, after, later)


def check_three(nodes: Nodes, wanted: Stored, later: dict[str, Any]) -> Iterator[str]:
    nodes.start()
    level = nodes.ask("cluster", "status")["level"]
    if level != 6:
        yield f"the nodes serve at level {level}, and not at level 6"
    yield from compare(nodes, wanted, "at the first start")
    patiently(partial(nodes.tool, "cluster", "upgrade"))
    yield from compare(nodes, wanted, "at the newest level")
    for other in nodes.ids[1:]:
        words = ("journal", "verify", "--node", nodes.address(1), "--against", nodes.address(other))
        wait(f"equal journals of the nodes 1 and {other}", partial(succeeds, *words))
    nodes.stop(signal.SIGTERM)
    for folder in nodes.folders():
        offline("journal", "verify", nodes.work / folder)
    nodes.start()
    time.sleep(RETENTION_ROUNDS_SECONDS)
    yield from compare(nodes, wanted, "after a restart")
    yield from use(nodes, wanted, later)


def succeeds(*command: str) -> bool:
    try:
        offline(*command)
    except subprocess.CalledProcessError:
        return False
    return True


def check(work: Path, first_port: int, folder: Path, shape: str, expected: dict[str, Any]) -> Iterator[str]:
    nodes = nodes_of(work, first_port, shape)
    nodes.unpack(folder, *(("lone", "lone/bucket") if shape == "lone" else (shape,)))
    nodes.set_clock(expected["written"] + 6 * DAY)
    os.environ["HUTONG_TEST_TIMINGS"] = "retention=500"
    try:
        if shape == "three":
            yield from check_three(nodes, expected["wanted"], expected["later"])
        else:
            yield from check_lone(nodes, shape == "backup", expected["wanted"], expected["later"])
    finally:
        nodes.stop(signal.SIGKILL)
