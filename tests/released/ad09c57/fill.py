"""What ../write stores with release 0.3.0: also queues, settings of groups and a mirrored topic.

Only the lone node gets kept segments and a backup. With them, three nodes would unpack to over a gigabyte.
"""

import signal
import subprocess
from pathlib import Path
from typing import Any

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from confluent_kafka.admin import AclOperation, NewTopic, ResourceType, ScramMechanism
from filler import DAYS_23, FOREVER, LITERAL, YEARS_50, Filler, done, main, pack
from nodes import HUTONG, Nodes, now, wait
from stored import QUEUES, client, everything, queue, records, tool_as

VERDICTS = {b"accepted": AcknowledgeType.ACCEPT, b"rejected": AcknowledgeType.REJECT}


class Worker:
    """A job's first word says what becomes of it."""

    def __init__(self, nodes: Nodes, group: str, topic: str) -> None:
        self.nodes, self.group = nodes, group
        self.consumer = ShareConsumer(client(nodes, {"group.id": group, "share.acknowledgement.mode": "explicit"}))
        self.consumer.subscribe([topic])

    def work(self, deliveries: int, pauses: bool = False) -> None:
        while deliveries:
            jobs = wait("jobs", lambda: self.consumer.poll(1))
            deliveries -= len(jobs)
            assert deliveries >= 0
            if pauses and not deliveries:
                alter(self.nodes, self.group, "hutong.paused=true")
            for job in jobs:
                self.consumer.acknowledge(job, VERDICTS.get(job.value().split()[0], AcknowledgeType.RELEASE))
            assert not any(self.consumer.commit_sync(60).values())


def alter(nodes: Nodes, group: str, *settings: str) -> None:
    nodes.tool("group", "alter", group, *(f"--config={it}" for it in settings))


class WithQueues(Filler):
    settled = (*Filler.settled, "copied", "dlq.jobs")

    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        self.source = Nodes(nodes.work / "original", nodes.first_port + 40, "lone", "--segment-bytes", "32MiB")
        # What the queues still owe: dead letters, and each job with its next delivery and when that is due.
        self.later: dict[str, Any] = {"jobs": {}, "letters": []}

    def bulk(self, part: int, count: int) -> None:
        """Large batches, so that their segments are kept."""
        producer = self.producer("none")
        for i in range(count):
            producer.produce("bulk", f"{part}-{i:04} ".encode() * 30_000, f"{part}-{i}", partition=i % 2)
            assert i % 8 < 7 or producer.flush(60) == 0
        assert producer.flush(60) == 0

    def mirrored(self, part: int, times: int) -> None:
        """The source's aborted transactions leave gaps in the copy: before, between and behind its records."""
        producer = Producer(client(self.source, {"transactional.id": "at-source"}))
        producer.init_transactions(120)
        for turn in range(9):
            producer.begin_transaction()
            for i in range(10):
                producer.produce("copied", f"{part}-{turn}-{i} " * times, f"c{i}", partition=i % 2)
            assert producer.flush(120) == 0
            (producer.commit_transaction if turn % 2 else producer.abort_transaction)(120)

        def content(nodes: Nodes) -> list[Any]:
            ends = [it["latest"] for it in nodes.ask("topic", "describe", "copied")[0]["partitions"]]
            return [ends, *(records(nodes, "copied", number, "read_committed") for number in (0, 1))]

        sides = ["--from", self.source.at, "--bootstrap", self.nodes.at]
        with subprocess.Popen([HUTONG, "mirror", "run", *sides, "--no-acls", "--no-quotas", "--no-groups"]) as mirror:
            try:
                wait("the copy", lambda: "copied" in self.admin.list_topics(timeout=30).topics)
                wait("its records", lambda: content(self.nodes) == content(self.source))
            finally:
                mirror.kill()

    def jobs(self, part: int) -> None:
        """Leaves a paused queue with jobs in each state."""
        nodes, topic, group, producer, owed = self.nodes, f"jobs-{part}", f"workers-{part}", self.producer("none"), []
        settings = FOREVER | {"hutong.priorities": "2", "hutong.delay.max.ms": str(YEARS_50)}
        done(self.admin.create_topics([NewTopic(topic, 1, config=settings)]))
        alter(nodes, group, "share.auto.offset.reset=earliest", "share.delivery.count.limit=5", f"hutong.backoff.max.ms={DAYS_23}")
        alter(nodes, group, "errors.deadletterqueue.topic.name=dlq.jobs", "errors.deadletterqueue.copy.record.enable=true")

        def add(kind: str, count: int, at: int = 0, delivery: int = 0, due: int = 0) -> None:
            for i in range(count):
                headers = [("hutong.priority", str(i % 2)), ("kind", kind)] + ([("hutong.deliver.at", str(at))] if at else [])
                producer.produce(topic, f"{kind} {i}", headers=headers)
                if delivery:
                    owed.append([f"{kind} {i}", delivery, due])
            assert producer.flush(60) == 0

        worker, far = Worker(nodes, group, topic), now() + YEARS_50 - 60_000
        add("accepted", 6)
        add("rejected", 2)
        add("delayed", 3, at=far, delivery=1, due=far)
        add("failing", 2)
        add("accepted", 4)
        worker.work(6 + 2 + 2 * 5 + 4)
        alter(nodes, group, f"hutong.backoff.ms={DAYS_23}")
        add("in-backoff", 2, delivery=2, due=now() + DAYS_23)
        add("accepted", 3)
        worker.work(5)
        alter(nodes, group, "hutong.backoff.ms=0")
        soon = now() + 15_000
        add("delayed-briefly", 2, at=soon, delivery=1)
        add("retried", 1, delivery=3)
        worker.work(2, pauses=True)
        add("fresh", 4, delivery=1)
        worker.consumer.close()
        self.later["jobs"][group] = [topic, owed]
        self.dying_jobs(f"no-letters-{part}", topic)
        wait("the brief delay", lambda: now() > soon)
        assert queue(nodes, group) == [[topic, 8, len(owed), 0]]

    def dying_jobs(self, group: str, topic: str) -> None:
        """This group's topic for letters is missing, so the jobs that it rejects are dying."""
        alter(self.nodes, group, "share.auto.offset.reset=earliest", "errors.deadletterqueue.topic.name=dlq.late")
        alter(self.nodes, group, "hutong.filter=kind=rejected")
        worker = Worker(self.nodes, group, topic)
        worker.work(2)
        worker.consumer.close()
        self.later["letters"] += [[group, 6], [group, 7]]
        wait("dying jobs", lambda: queue(self.nodes, group)[0][3] == 2)

    def set_up(self) -> None:
        super().set_up()
        self.configure(None, {"producer.id.expiration.ms": str(DAYS_23)})
        done(self.admin.create_topics([NewTopic("dlq.jobs", 1, config=FOREVER | {"errors.deadletterqueue.group.enable": "true"})]))
        self.source.work.mkdir()
        self.source.start()
        self.source.tool("topic", "create", "copied", "--partitions", "2", "--config", "retention.ms=-1")

    def first_part(self) -> None:
        super().first_part()
        self.jobs(1)
        self.mirrored(1, 1)
        alter(self.nodes, "new-group", "consumer.session.timeout.ms=50000", "consumer.heartbeat.interval.ms=6000")
        alter(self.nodes, "from-4", "hutong.filter=kind=accepted", "hutong.delay.ms=1000", "share.isolation.level=read_committed")
        self.nodes.tool("group", "reset-offsets", "from-4", "--queue", "--topic", "jobs-1", "--to-offset", "4", "--execute")
        self.later["jobs"]["from-4"] = ["jobs-1", [[f"accepted {i}", 1, 0] for i in (4, 5, *range(4), *range(3))]]
        if self.nodes.is_lone:
            done(self.admin.create_topics([NewTopic("bulk", 2, config=FOREVER)]))
            self.settled += ("bulk",)
            self.kept_segments()

    def kept_segments(self) -> None:
        """The second segment of each journal has only large runs, among them some of the copy."""
        self.bulk(1, 340)
        self.mirrored(2, 5000)
        self.bulk(2, 300)

    def third_part(self) -> Producer:
        self.user("keeper", ScramMechanism.SCRAM_SHA_256, 4096)
        for operation in (AclOperation.CLUSTER_ACTION, AclOperation.DESCRIBE):
            self.allow("keeper", operation, ResourceType.BROKER, "kafka-cluster", LITERAL)
        self.jobs(3)
        self.mirrored(3, 1)
        if self.nodes.is_lone:
            self.bulk(3, 2)
        alter(self.nodes, "not-yet", "share.record.lock.duration.ms=45000", "consumer.session.timeout.ms=55000")
        return super().third_part()

    def finish(self, into: Path) -> dict[str, Any]:
        wanted = everything(self.nodes, QUEUES) | {"later": self.later}
        assert sum(len(it) for name, it in wanted["records"].items() if name.startswith("dlq.jobs/")) == 8
        if self.nodes.is_lone:
            work = self.nodes.work
            files = (it.read_bytes() for it in work.glob("d/group-*/dense-*"))
            kept = (it for it in files if it.startswith(b"HTJS"))
            assert sum(b"2-1-0 2-1-0 " in it or b"2-1-1 2-1-1 " in it for it in kept) == 2, "the copy isn't in kept segments"
            tool_as(self.nodes, "keeper", "cluster", "backup", str(work / "backup"))
            pack(work, ["backup"], into / "backup.tar.zst")
        return wanted

    def kill(self) -> None:
        super().kill()
        self.source.stop(signal.SIGKILL)


if __name__ == "__main__":
    main(WithQueues)
