"""Reads and uses what releases store from level 4 on: tiered topics, ordered queues, idle journals, and what a mirror remembers."""

import json
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import stored
from confluent_kafka import AcknowledgeType, ShareConsumer
from confluent_kafka.admin import AdminClient
from nodes import HUTONG, SECONDS, Nodes, offline, wait
from stored import Stored, client, differences, messages, queue, records, text

# Most things are there twice: in the checkpoint, and behind it.
PARTS = (1, 3)
QUEUES = tuple(f"workers-{name}-{part}" for name in ("ordered", "reminded", "wait", "follow", "copied", "reset") for part in PARTS)
COPIED_GROUPS = ("set-back-there", "ahead-here", "set-back-here")
# Nothing shows that a mirror has left something alone. In this time it looks at everything again.
MIRROR_ROUNDS_SECONDS = 12


def source_of(nodes: Nodes) -> Nodes:
    """The node that the mirror copies from."""
    (nodes.work / "mirrored").mkdir()
    return Nodes(nodes.work / "mirrored", nodes.first_port + 50, "lone", "--segment-bytes", "32MiB")


@contextmanager
def mirror(source: Nodes, nodes: Nodes) -> Iterator[None]:
    with subprocess.Popen([HUTONG, "mirror", "run", "--from", source.at, "--bootstrap", nodes.at, "--exclude", "held"]) as process:
        try:
            yield
        finally:
            process.kill()


def wide_records(nodes: Nodes) -> list[list[Any]]:
    """Partition, offset, value and time of each record of `wide`, which has too many partitions for a consumer each."""
    numbers = AdminClient(client(nodes)).list_topics("wide", SECONDS).topics["wide"].partitions
    read = messages(nodes, (("wide", number) for number in numbers), "read_committed")
    return sorted([message.partition(), message.offset(), text(message.value()), message.timestamp()[1]] for message in read)


def journals(nodes: Nodes) -> dict[str, int]:
    """The number of partitions in each Raft group."""
    return {line.split('group="')[1].split('"')[0]: int(line.split()[-1]) for line in nodes.samples("hutong_group_partitions")}


def places(nodes: Nodes) -> dict[str, int]:
    """Where the groups are that the mirror has copied."""
    groups = (f"{kind}-{part}" for kind in COPIED_GROUPS for part in PARTS)
    found = {group: nodes.ask("group", "describe", group)[0]["partitions"][0]["committed"] for group in groups}
    return found | {f"workers-reset-{part}": queue(nodes, f"workers-reset-{part}")[0][1] for part in PARTS}


def backups(nodes: Nodes) -> list[str]:
    return sorted(backup["name"] for backup in json.loads(offline("bucket", "status", nodes.bucket, "--json"))["backups"])


def everything(nodes: Nodes) -> Stored:
    found = stored.everything(nodes, stored.QUEUES + QUEUES, without="wide")
    found["records"]["wide"] = wide_records(nodes)
    return found | {"places": places(nodes), "journals": journals(nodes)}


def mirror_again(nodes: Nodes, wanted_places: dict[str, int]) -> Iterator[str]:
    """The mirror must undo nothing that was done at the target, and must follow what was done only at the source."""

    def at_target() -> dict[str, Any]:
        return places(nodes) | {
            "ACLs": sorted(f"{acl['principal']} {acl['operation']}" for acl in nodes.ask("acl", "list")),
            "quotas": [quota for quota in nodes.ask("quota", "list") if "newcomer" not in json.dumps(quota)],
            "topics": sorted(topic["name"] for topic in nodes.ask("topic", "list")),
        }

    source, wanted = source_of(nodes), at_target() | wanted_places | {"held records": 5}
    wanted["ACLs"] = sorted([*wanted["ACLs"], "User:newcomer READ"])
    source.restore(nodes.work / "source")
    try:
        source.start()
        # When these have come, the mirror has been through the older ones.
        source.tool("acl", "enable")
        source.tool("acl", "allow", "newcomer", "read", "--topic", "moving-1")
        source.tool("quota", "set", "--for-user", "newcomer", "--producer-byte-rate", "1MiB")
        with mirror(source, nodes):
            wait("the new ACL and quota", lambda: all("newcomer" in nodes.tool(kind, "list") for kind in ("acl", "quota")))
            wait(f"the groups to be at {wanted_places}", lambda: places(nodes) == wanted_places)
            time.sleep(MIRROR_ROUNDS_SECONDS)
        found = at_target() | {"held records": len(records(source, "held", 0, "read_committed"))}
    finally:
        source.stop(signal.SIGKILL)
    yield from differences({"the mirror": wanted}, {"the mirror": found})


def work_in_order(nodes: Nodes, group: str, topic: str, wanted: dict[str, list[Any]]) -> Iterator[str]:
    """The jobs of each key must come in order, and each only when the one before is finished."""
    nodes.tool("group", "alter", group, "--config", "hutong.paused=false")
    worker = ShareConsumer(client(nodes, {"group.id": group, "share.acknowledgement.mode": "explicit"}))
    worker.subscribe([topic])
    found, until = {}, time.monotonic() + SECONDS
    while time.monotonic() < until:
        jobs = worker.poll(0.5)
        for job in jobs:
            is_alone = sum(other.key() == job.key() for other in jobs) == 1
            found.setdefault(text(job.key()), []).append([text(job.value()), job.delivery_count() if is_alone else "not alone"])
            worker.acknowledge(job, AcknowledgeType.ACCEPT)
        if len(jobs):
            worker.commit_sync(SECONDS)
        if sum(map(len, found.values())) >= sum(map(len, wanted.values())):
            # A job too many gets a moment to show up.
            until = min(until, time.monotonic() + 2)
    worker.close()
    yield from differences({group: wanted}, {group: found})


def use(nodes: Nodes, ordered: dict[str, Any], journals_before: dict[str, int], is_restored: bool) -> Iterator[str]:
    """The other queues must have been worked off, so that retention may take their records."""
    for group, (topic, jobs) in ordered.items():
        yield from work_in_order(nodes, group, topic, jobs)
    # Retention by age spares restored records for a day. With `follow`, age doesn't count.
    spared = [f"wait-{part}" for part in PARTS if is_restored]
    finished = {f"{way}-{part}" for way in ("wait", "follow") for part in PARTS} - set(spared)
    wait("retention behind the queues", lambda: not any(records(nodes, topic, 0, "read_committed") for topic in finished))
    kept = {topic: bool(records(nodes, topic, 0, "read_committed")) for topic in spared}
    yield from differences({"restored records": dict.fromkeys(spared, True)}, {"restored records": kept})
    nodes.tool("topic", "create", "placed-now", "--partitions", "12")
    wait("the new partitions", lambda: sum(journals(nodes).values()) >= sum(journals_before.values()) + 12)
    wanted, found = ({group: count > 0 for group, count in counts.items()} for counts in (journals_before, journals(nodes)))
    yield from differences({"use of the journal": wanted}, {"use of the journal": found})
