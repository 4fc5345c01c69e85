"""What ../write stores with release 0.4.0: also tiered topics, ordered queues, reminders, erased values, and what a mirror remembers.

There is only a lone node. `bucket` is its bucket, with packs, an index and backups. `copy` is what `hutong backup` made of the node, and
`mirror/source` is a backup of the mirror's source.
"""

import signal
import time
from pathlib import Path
from typing import Any

import level_4
from ad09c57.fill import WithQueues, alter
from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from confluent_kafka.admin import NewTopic
from filler import CODECS, FOREVER, YEARS_50, done, main, pack
from nodes import Nodes, now, offline, wait
from stored import client, queue, records, tool_as

DAY = 86400_000
# An index needs 4,096 blocks in one Raft group.
WIDE = 4200
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "1000"}
DELAYED = {"hutong.delay.max.ms": str(YEARS_50)}


def send(nodes: Nodes, topic: str, jobs: list[tuple[str, str | None, int]]) -> None:
    """Each job has its value, its key and when it is due."""
    producer = Producer(client(nodes))
    for value, key, due in jobs:
        producer.produce(topic, value, key, headers=[("hutong.deliver.at", str(due))] if due else [])
    assert producer.flush(60) == 0


def join(nodes: Nodes, group: str, topic: str) -> ShareConsumer:
    worker = ShareConsumer(client(nodes, {"group.id": group, "share.acknowledgement.mode": "explicit"}))
    worker.subscribe([topic])
    return worker


def accept(nodes: Nodes, group: str, topic: str, count: int) -> None:
    """Begins a queue, and accepts all that is due."""
    alter(nodes, group, "share.auto.offset.reset=earliest")
    worker = join(nodes, group, topic)
    while count:
        for job in wait("jobs", lambda: worker.poll(1)):
            worker.acknowledge(job, AcknowledgeType.ACCEPT)
            count -= 1
        assert count >= 0 and not any(worker.commit_sync(60).values())
    worker.close()


def reset(nodes: Nodes, group: str, part: int, offset: int) -> None:
    nodes.tool("group", "reset-offsets", f"{group}-{part}", "--topic", f"moving-{part}", "--to-offset", str(offset), "--execute")


def content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


def is_erased(file: bytes) -> bool:
    """A kept segment whose header is gone, and whose footer tells of remains."""
    return file[:4096] == bytes(4096) and file[-4096:].startswith(b"HTDF") and file[-4096 + 10] == 1


class WithBucket(WithQueues):
    def __init__(self, nodes: Nodes) -> None:
        assert nodes.is_lone, "this release has only one shape: add lone to the command"
        super().__init__(nodes)
        self.moving = level_4.source_of(nodes)
        self.later |= {"ordered": {}, "places": {}}
        (nodes.work / "bucket").mkdir()
        self.options = (*nodes.options, "--groups", "4", "--bucket", nodes.bucket)
        # At its first start, the node takes two of its four journals into use.
        nodes.options = (*self.options, "--disk-iops", "1000", "--set", "hutong.backup.enable=false")

    def cluster(self, *settings: str) -> None:
        self.nodes.tool("cluster", "config", "set", *(f"hutong.{setting}" for setting in settings))

    def create(self, topic: str, partitions: int, settings: dict[str, str]) -> None:
        done(self.admin.create_topics([NewTopic(topic, partitions, config=FOREVER | settings)], operation_timeout=60))

    def files(self, pattern: str) -> list[Path]:
        return sorted(self.nodes.work.glob(pattern))

    def is_on_disk(self, words: bytes, files: str) -> bool:
        return any(words in content(path) for path in self.files(f"d/group-*/{files}"))

    def checkpoints(self) -> list[bytes]:
        return [content(path) for path in self.files("d/group-[01]/checkpoint")]

    def ordered(self, part: int, keeps_jobs: bool) -> None:
        """Two keys have begun, one waits behind a delayed job, and one is fresh. A worker takes the first job of three keys."""
        nodes, topic, group, far = self.nodes, f"steps-{part}", f"workers-ordered-{part}", now() + YEARS_50 - DAY
        self.create(topic, 1, DELAYED)
        alter(nodes, group, "hutong.order=key", "share.record.lock.duration.ms=3600000")
        send(nodes, topic, [("a0", "a", 0), ("a1", "a", 0), ("b0", "b", 0)])
        accept(nodes, group, topic, 3)
        send(nodes, topic, [(f"{key}{n}", key, far if (key, n) == ("c", 2) else 0) for n in range(2, 6) for key in "abcd"])
        self.later["ordered"][group] = [topic, {key: [[f"{key}{n}", 2 if n == 2 else 1] for n in range(2, 6)] for key in "abd"}]
        self.worker = join(nodes, group, topic)
        jobs = wait("jobs", lambda: self.worker.poll(1))
        assert sorted(job.value() for job in jobs) == [b"a2", b"b2", b"d2"]
        alter(nodes, group, "hutong.paused=true")
        if not keeps_jobs:
            for job in jobs:
                self.worker.acknowledge(job, AcknowledgeType.RELEASE)
            self.worker.commit_sync(60)
            self.worker.close()

    def reminders(self, part: int) -> None:
        """Delays of all lengths lie between each other, and between jobs that are finished."""
        topic, group, began = f"reminders-{part}", f"workers-reminded-{part}", now()
        self.create(topic, 1, DELAYED)
        delays = (0, 45_000, 10 * DAY, 60 * DAY, 400 * DAY, YEARS_50 - DAY)
        jobs = [(f"reminder {i}", None, delays[i % 6] and began + delays[i % 6] + i) for i in range(1200)]
        send(self.nodes, topic, jobs)
        accept(self.nodes, group, topic, 200)
        assert now() < began + 45_000, "the first reminders were due too early"
        self.later["jobs"][group] = [topic, [[value, 1, due if due > began + DAY else 0] for value, _, due in jobs if due]]

    def retention(self, way: str, part: int) -> None:
        """With `wait` only its queue keeps a topic's records, and with `follow` only its queue lets them go."""
        nodes, topic, group = self.nodes, f"{way}-{part}", f"workers-{way}-{part}"
        self.create(topic, 1, {"hutong.retention.queues": way, "retention.ms": "1000" if way == "wait" else "-1"})
        send(nodes, topic, [(f"finished {i}", None, 0) for i in range(4)])
        accept(nodes, group, topic, 4)
        send(nodes, topic, [(f"unfinished {i}", None, 0) for i in range(6)])
        self.later["jobs"][group] = [topic, [[f"unfinished {i}", 1, 0] for i in range(6)]]
        wait("retention", lambda: len(records(nodes, topic, 0, "read_committed")) == 6)

    def moves(self, part: int) -> None:
        """The mirror copies a topic with its groups, queues and rights. Then some of that is changed or deleted at the target."""
        nodes, source, far = self.nodes, self.moving, now() + YEARS_50 - DAY
        topic, gone, user, queues = f"moving-{part}", f"moved-and-deleted-{part}", f"carol-{part}", ("workers-copied", "workers-reset")
        for name in (topic, gone):
            source.tool("topic", "create", name, "--partitions=1", "--config=retention.ms=-1", f"--config=hutong.delay.max.ms={YEARS_50}")
            send(source, name, [(f"job {i}", None, far if i in (4, 5) else 0) for i in range(10)])
        for group in queues:
            accept(source, f"{group}-{part}", topic, 8)
        send(source, topic, [(f"job {i}", None, 0) for i in range(10, 13)])
        self.later["jobs"][f"workers-copied-{part}"] = [topic, [[f"job {i}", 1, 0] for i in range(10, 13)]]
        for group in level_4.COPIED_GROUPS:
            reset(source, group, part, 6)
        source.tool("acl", "allow", user, "read,write", "--topic", topic)
        source.tool("quota", "set", "--for-user", user, "--producer-byte-rate", "2MiB")
        with level_4.mirror(source, nodes):
            wait("the groups", lambda: all(f"{group}-{part}" in nodes.tool("group", "list") for group in queues + level_4.COPIED_GROUPS))
            wait("the ACLs and the quota", lambda: all(user in nodes.tool(kind, "list") for kind in ("acl", "quota")))
            nodes.tool("mirror", "promote", "--from", source.at, gone)
            time.sleep(level_4.MIRROR_ROUNDS_SECONDS)
        assert queue(nodes, f"workers-copied-{part}") == [[topic, 4, 5, 0]]
        nodes.tool("topic", "delete", gone)
        nodes.tool("acl", "remove", user, "write", "--topic", topic)
        nodes.tool("quota", "remove", "--for-user", user)
        for group, offset in (("ahead-here", 9), ("set-back-here", 2)):
            reset(nodes, group, part, offset)
            self.later["places"][f"{group}-{part}"] = offset

    def tiered(self, part: int) -> None:
        for number, codec in enumerate(CODECS):
            producer = Producer(client(self.nodes, {"compression.type": codec, "transactional.id": f"tiered-{part}"}))
            producer.init_transactions(120)
            producer.begin_transaction()
            for i in range(40):
                value = f"event {part}-{number}-{i} " * (10_000 if (part, number) == (1, 0) else 3)
                timestamp = 1760000000000 + part * 10**6 + number * 100 + i
                producer.produce("events", value, f"e{i}", partition=i % 2, headers=[("codec", codec)], timestamp=timestamp)
            assert producer.flush(120) == 0
            (producer.abort_transaction if number == 2 else producer.commit_transaction)(120)
        producer = Producer(client(self.nodes))
        for number in range(WIDE if part == 1 else 50):
            producer.produce("wide", f"wide {part}-{number}", partition=number)
        assert producer.flush(120) == 0

    def secrets(self, word: str) -> None:
        send(self.nodes, "secrets", [(f"{word}-secret {i} " * 20, f"key-{i}", 0) for i in range(20)])

    def news(self, part: int) -> None:
        self.reminders(part)
        self.retention("wait", part)
        self.retention("follow", part)
        self.moves(part)
        self.tiered(part)
        self.ordered(part, keeps_jobs=part == 3)

    def bulk(self, part: int, count: int) -> None:
        """Values that must be erased lie between the large batches, and so in kept segments."""
        self.secrets("old" if part < 3 else "newest")
        super().bulk(part, count)

    def set_up(self) -> None:
        wait("the journals in use", lambda: '"2"' in self.nodes.tool("cluster", "config", "list", "journals.per.node", "--json"))
        self.nodes.options = self.options
        self.restart()
        super().set_up()
        self.cluster("bucket.pack.ms=5", f"bucket.grace.ms={YEARS_50}", "journals.per.node=1")
        self.create("wide", WIDE, TIERED)
        self.cluster("journals.per.node=2")
        self.create("events", 2, TIERED)
        self.create("tiered-and-deleted", 1, TIERED | {"retention.ms": str(YEARS_50)})
        self.create("spacer", 2, {})
        self.create("secrets", 1, {"cleanup.policy": "compact", "max.compaction.lag.ms": str(DAY), "delete.retention.ms": str(YEARS_50)})
        self.moving.start()
        self.moving.tool("cluster", "config", "set", "hutong.retention.hold=true", f"offsets.retention.minutes={YEARS_50 // 60000}")
        self.moving.tool("acl", "enable")
        self.moving.tool("topic", "create", "held", "--partitions=1", "--config=retention.ms=1000")
        self.moving.tool("produce", "held", lines="1\n2\n3\n4\n5\n")

    def kept_segments(self) -> None:
        self.news(1)
        self.nodes.tool("produce", "tiered-and-deleted", lines="soon gone\n")
        # The spacer shares the segments of the tiered records, so their files go with it.
        producer = self.producer("none")
        for i in range(90):
            producer.produce("spacer", bytes(900_000), partition=i % 2)
            assert producer.flush(60) == 0
        super().kept_segments()

    def is_only_in_bucket(self, topic: str) -> bool:
        return self.nodes.metric("hutong_topic_bucket_bytes", topic) > 0 == self.nodes.metric("hutong_topic_bytes", topic)

    def push_out(self) -> None:
        super().push_out()
        done(self.admin.delete_topics(["spacer"]))
        objects = "bucket/*/[0-9]*/*"
        wait("the packs", lambda: all(map(self.is_only_in_bucket, ("events", "wide", "tiered-and-deleted"))))
        wait("an index", lambda: any(content(path).startswith(b"HTPI") for path in self.files(objects)))
        before = len(self.files(objects))
        self.nodes.tool("topic", "trim", "events", "-p", "1", "--before", "12", "--execute")
        self.cluster("bucket.erase.ms=1000")
        wait("a pack that is written anew", lambda: len(self.files(objects)) > before)
        time.sleep(6)
        self.cluster(f"bucket.erase.ms={YEARS_50}")

    def has_only_needed_files(self) -> bool:
        return not (self.is_on_disk(b"event 1-0-", "dense-*") or self.is_on_disk(b"wide 1-", "dense-*"))

    def second_part(self) -> None:
        self.secrets("new")
        self.configure("secrets", {"max.compaction.lag.ms": "1000"})
        super().second_part()
        wait("compaction", lambda: len(records(self.nodes, "secrets", 0, "read_committed")) == 20)
        wait("the old values to be erased", lambda: not self.is_on_disk(b"old-secret", "*"), pause=4)
        self.configure("secrets", dict.fromkeys(("min.compaction.lag.ms", "max.compaction.lag.ms", "segment.ms"), str(YEARS_50)))

    def third_part(self) -> Producer:
        # A journal with a deadline closes its segment after a start, which makes a checkpoint.
        time.sleep(20)
        self.cluster("backup.enable=true", "backup.interval.ms=10000")
        wait("an automatic backup", lambda: self.files("bucket/claims/*-automatic-*"))
        self.cluster(f"backup.interval.ms={DAY}")
        self.last_checkpoints = self.checkpoints()
        done(self.admin.delete_topics(["tiered-and-deleted"]))
        self.news(3)
        unfinished = super().third_part()
        # A start must place these partitions again as they are placed now.
        self.cluster("journals.per.node=3")
        self.create("placed", 3, {})
        for number in range(3):
            self.nodes.tool("produce", "placed", "-p", str(number), lines=f"in partition {number}\n")
        # No mirror has seen this yet.
        for part in level_4.PARTS:
            for group in ("set-back-there", "workers-reset"):
                reset(self.moving, group, part, 1)
                self.later["places"][f"{group}-{part}"] = 1
        return unfinished

    def finish(self, into: Path) -> dict[str, Any]:
        nodes, work, wanted = self.nodes, self.nodes.work, level_4.everything(self.nodes)
        tool_as(nodes, "keeper", "cluster", "backup", nodes.bucket)
        offline("backup", work / "d", work / "copy")
        # With ACLs on, a backup takes a login, and the source has no users.
        self.moving.tool("acl", "disable")
        self.moving.tool("cluster", "backup", str(work / "source"))
        dense = self.files("d/group-*/dense-*")
        facts = {
            "jobs in flight": nodes.ask("group", "describe", "workers-ordered-3")[0]["partitions"][0]["locked"] == 3,
            "no checkpoint in the third part": self.checkpoints() == self.last_checkpoints,
            "a segment erased in place": any(is_erased(content(path)) for path in dense),
            "a kept segment": any(content(path).startswith(b"HTJS") for path in dense),
            "an idle journal": 0 in wanted["journals"].values(),
        }
        assert all(facts.values()), facts
        (into / "mirror").mkdir(exist_ok=True)
        for name in ("bucket", "copy", "mirror/source"):
            pack(work, [Path(name).name], into / f"{name}.tar.zst")
        return wanted | {"later": self.later | {"backups": level_4.backups(nodes)}}

    def kill(self) -> None:
        super().kill()
        self.moving.stop(signal.SIGKILL)


if __name__ == "__main__":
    main(WithBucket)
