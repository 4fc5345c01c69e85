"""Follows the manual's steps from Kafka to Hutong under load, while all three are killed."""

import itertools
import os
import random
import re
import threading
import time
from collections import Counter
from pathlib import Path

import kafka
import streams
from brokers import Brokers
from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import NewPartitions
from plan import CODECS, check
from source import Kafka, run
from stage import Stage, main
from topics import COMPACT_SOON, SECONDS, Topics

PAGE = Path(__file__).parents[3] / "docs/start/coming-from-kafka.md"
COMPACTED = COMPACT_SOON | {"cleanup.policy": "compact", "segment.ms": "100"}
STREAMS = {"processing.guarantee": "exactly_once_v2", "commit.interval.ms": 500, "counts.minutes": "true"}
FIRST_MINUTE = int(time.time()) // 60 - 10


def whole(it: Message) -> tuple:
    return it.partition(), it.offset(), it.key(), it.value(), it.timestamp(), it.headers()


def commits_of_streams(topics: Topics) -> list[tuple[int, str]]:
    """confluent-kafka returns the metadata with stray bytes behind it, so kafka-python asks."""
    consumer = kafka.KafkaConsumer(bootstrap_servers=topics.bootstrap, group_id="count", enable_auto_commit=False)
    found = [consumer.committed(kafka.TopicPartition("text", n), metadata=True) for n in range(3)]
    consumer.close()
    return [(it.offset, it.metadata) for it in found if it]


def tick(topics: Topics, minutes: list[int]) -> None:
    producer = Producer(topics.settings | {"enable.idempotence": True})
    for minute in minutes:
        producer.produce("ticks", b"", b"clock", timestamp=(FIRST_MINUTE + minute) * 60_000)
    check(producer.flush(SECONDS) == 0, "the ticks are not acknowledged")


def ticks_by_minute(topics: Topics) -> list[int]:
    return [int(it.value) for it in topics.read("minutes")]


class Load(threading.Thread):
    """Transactions in each codec. Some are aborted."""

    def __init__(self, topics: Topics) -> None:
        super().__init__(daemon=True)
        self.topics, self.goes_on, self.commits = topics, True, 0
        self.dice = random.Random(1)
        self.start()

    def run(self) -> None:
        for codec in itertools.cycle(CODECS):
            settings = {"transactional.id": "shop", "compression.type": codec}
            producer = Producer(self.topics.settings | settings)
            try:
                # This also aborts what a kill has left open.
                producer.init_transactions(SECONDS)
                if not self.goes_on:
                    return
                for _ in range(5):
                    self.transact(producer)
            except KafkaException:
                time.sleep(0.1)

    def transact(self, producer: Producer) -> None:
        producer.begin_transaction()
        for _ in range(20):
            key, value = b"%d" % self.dice.randrange(200), self.dice.randbytes(8) * 20
            producer.produce("orders", value, key, headers=[("h", key), ("none", None)])
            producer.produce("prices", value if self.dice.random() < 0.9 else None, key)
        producer.produce("text", self.dice.choice(streams.WORDS[:20]), key)
        producer.flush(SECONDS)
        if self.dice.random() < 0.3:
            producer.abort_transaction(SECONDS)
        else:
            producer.commit_transaction(SECONDS)
            self.commits += 1
        time.sleep(0.05)

    def go_on(self, stage: Stage, commits: int) -> None:
        goal = self.commits + commits
        stage.until("the load goes on", lambda: self.commits >= goal)

    def stop(self) -> None:
        self.goes_on = False
        self.join()


class Move:
    def __init__(self, stage: Stage) -> None:
        self.stage, self.kafka, self.brokers = stage, Kafka(stage), Brokers(stage)
        self.old, self.new = self.kafka.topics, self.brokers.topics
        self.billed: list[tuple] = []
        steps = PAGE.read_text().split("\n## Migrate from Kafka\n")[1].split("\n### A way back\n")[0]
        steps = steps.replace("kafka:9092", self.old.bootstrap)
        steps = steps.replace("hutong:9092", self.new.bootstrap)
        self.exports, *self.manual = "".join(re.findall(r"```sh\n(.*?)```", steps, re.S)).splitlines()

    def shell(self, line: str) -> list[str]:
        path = f"PATH={Path(self.stage.hutong).parent}:$PATH"
        return ["bash", "-c", f"{path}; {self.exports}; exec {line}"]

    def next_step(self, command: str) -> list[str]:
        line = self.manual.pop(0)
        check(line.startswith(f"hutong mirror {command}"), f"the manual goes on with: {line}")
        return self.shell(line)

    def until_equal(self, topic: str) -> None:
        self.stage.until(f"{topic} is equal", lambda: self.is_equal(topic))

    def is_equal(self, topic: str) -> bool:
        copy = self.new.read(topic, committed=False, shape=whole)
        ends = [it.latest(topic, committed=True) for it in (self.old, self.new)]
        return bool(ends[0]) and copy == self.old.read(topic, shape=whole) and ends[0] == ends[1]

    def trim(self, topic: str, before: int) -> None:
        (done,) = self.old.admin.delete_records([TopicPartition(topic, 0, before)]).values()
        done.result()

    def until_compacted(self, topics: Topics, topic: str, pair: tuple) -> None:
        def is_gone() -> bool:
            topics.write(topic, [(b"filler", b"")])
            return pair not in [(it.key, it.value) for it in topics.read(topic)]

        self.stage.until(f"{pair} of {topic} is compacted", is_gone)

    def bill(self, topics: Topics, count: int) -> None:
        settings = {"group.id": "billing", "auto.offset.reset": "earliest"}
        consumer = Consumer(topics.settings | settings | {"enable.auto.commit": False})
        consumer.subscribe(["orders"])
        for _ in range(count):
            record = consumer.poll(SECONDS)
            check(record is not None and not record.error(), "billing lacks records")
            self.billed.append(whole(record))
        consumer.commit(asynchronous=False)
        consumer.close()

    def fill(self) -> Load:
        """Returns the load, which goes on."""
        for topic in ("first", "silent", "emptied"):
            self.old.create(topic, 1, {"message.timestamp.type": "LogAppendTime"})
            self.old.write(topic, [(b"k", b"old")] * 9)
        self.trim("emptied", 9)
        self.trim("silent", 2)
        late = [TopicPartition("first", 0, 5, leader_epoch=40)]
        consumer = self.old.consumer("epoch-40")

        def has_coordinator() -> bool:
            # Kafka makes its topic of offsets when the first group asks.
            try:
                return consumer.committed(late, timeout=SECONDS)[0].error is None
            except KafkaException:
                return False

        self.stage.until("Kafka has a coordinator", has_coordinator)
        consumer.commit(offsets=late, asynchronous=False)
        # Kafka puts the time at which it may drop the tombstone into the base timestamp.
        self.old.create("horizon", 1, COMPACTED)
        self.old.write("horizon", [(b"a", b"1"), (b"b", None), (b"c", b"1"), (b"filler", b"1")])
        self.until_compacted(self.old, "horizon", (b"filler", b"1"))
        self.old.create("brief", 1, COMPACTED | {"delete.retention.ms": "1000"})
        self.old.write("brief", [(b"deleted", b"1")])
        self.old.create("prices", 2, COMPACTED | {"segment.ms": "1000"})
        for topic in ("orders", "text", "counts"):
            self.old.create(topic, 3)
        for topic in ("ticks", "minutes"):
            self.old.create(topic, 1)
        tick(self.old, [0, 1, 1, 2, 2, 2])
        streams.start(self.stage, self.old, "count-there", STREAMS)
        load = Load(self.old)
        load.go_on(self.stage, 20)
        self.trim("orders", 7)
        return load

    def copy_through_kills(self, load: Load) -> None:
        stage = self.stage
        stage.start("mirror", *self.next_step("run"))
        self.old.create("later", 1, {"retention.bytes": "123456789"})
        stage.until("a new topic has a copy", lambda: self.new.partitions("later"))
        self.old.admin.create_partitions([NewPartitions("later", 3)])["later"].result()
        self.until_equal("silent")
        for _ in range(3):
            load.go_on(stage, 3)
            stage.start("mirror", *stage.kill("mirror"))
        stage.start("second", *stage.running["mirror"].args)
        load.go_on(stage, 10)
        with self.brokers.killed(self.brokers.leader("orders")):
            load.go_on(stage, 10)
        self.kafka.kill_and_start()
        load.go_on(stage, 10)
        stage.kill("second")
        self.old.write("later", ((b"%d" % n, b"v") for n in range(30)))
        self.until_equal("later")
        check(self.new.setting("later", "retention.bytes") == "123456789", "a setting is missing")
        check(self.new.setting("later", "retention.ms") == str(720 * 3_600_000), "so is a default")
        stage.done("kills new-topic settings")

    def miss_a_tombstone(self) -> None:
        stage = self.stage
        self.until_equal("brief")
        command = stage.kill("mirror")
        self.trim("silent", 4)
        self.old.write("brief", [(b"deleted", None)])
        self.until_compacted(self.old, "brief", (b"deleted", None))
        stage.start("mirror", *command)
        words = "deleted keys could live on"
        stage.until("the partition stops", lambda: words in stage.log("mirror").read_text())
        check(words in run(*self.shell("hutong mirror status"), status=1), "status doesn't say so")
        run(*self.shell(f"hutong topic alter brief --config delete.retention.ms=1d --bootstrap {self.old.bootstrap}"))
        run(*self.shell("hutong topic delete brief"))
        status = self.shell("hutong mirror status --topics brief")
        stage.until("it is copied anew", lambda: re.search("mirrored +1 +0 ", run(*status, status=None)))
        said = run(*self.shell("hutong consume brief --from beginning --until-end --json"))
        check("filler" in said and "deleted" not in said, f"the new copy has {said}")
        self.until_equal("silent")
        stage.done("missed-tombstone deleted-head")

    def move_consumers(self) -> None:
        self.bill(self.old, 100)
        run(*self.next_step("move-group"))
        self.bill(self.new, 100)
        self.stage.until("offsets come", lambda: self.new.committed("epoch-40", "first") == {0: 5})
        file = self.stage.properties("java", {"bootstrap.servers": self.new.bootstrap})
        said = run(*self.stage.puppet, "consume", file, "first", "epoch-40", "4")
        check(re.findall(r"^0\t(\d+)", said, re.M) == list("5678"), f"Java has read {said}")
        self.stage.done("groups-moved")

    def move_queue(self) -> None:
        """One job is slow, so Kafka's start offset stays in front of the finished ones."""
        there = f"--bootstrap {self.old.bootstrap}"
        self.old.create("jobs", 1)
        self.old.write("jobs", [(b"k", b"slow")])
        done = self.stage.folder / "jobs-done"
        done.touch()
        work = f"hutong consume jobs --queue workers --from beginning {there}"
        job = f"cat >{done}; while test -e {done}; do sleep 0.2; done"
        self.stage.start("worker", *self.shell(f"{work} --count 1 --exec '{job}'"))
        self.stage.until("the slow job has begun", done.read_text)
        self.old.write("jobs", [(b"k", b"quick")] * 5)
        run(*self.shell(f"{work} --count 5"))
        self.old.admin.create_partitions([NewPartitions("jobs", 2)])["jobs"].result()
        for partition in (0, 1):
            run(*self.shell(f"hutong produce jobs -p {partition} {there} <<<new-{partition}"))
        said = run(*self.shell("hutong mirror promote jobs"))
        self.stage.kill("worker")
        done.unlink()
        check("up to 5 finished jobs of topic jobs again" in said, said)
        said = run(*self.shell("hutong consume jobs --queue workers --until-end"))
        check({"slow", "new-0", "new-1"} <= set(said.split()), f"the queue has {said}")
        self.stage.done("queue-moved")

    def promote(self, load: Load) -> None:
        stage = self.stage
        slow = Producer(self.old.settings | {"transactional.id": "slow"})
        slow.init_transactions(SECONDS)
        slow.begin_transaction()
        slow.produce("later", b"late")
        slow.flush(SECONDS)
        said = run(*self.shell("hutong mirror promote later --wait 0"), status=1)
        check("nothing was promoted" in said and "a transaction that is open" in said, said)
        slow.commit_transaction(SECONDS)
        stage.until("Streams has results", lambda: self.old.read("counts"))
        stage.until("two minutes are counted", lambda: ticks_by_minute(self.old) == [1, 2])
        # Its transaction stays open, and its input goes on.
        stage.kill("count-there")
        load.go_on(stage, 5)
        load.stop()
        try:
            run(*self.next_step("promote"))
        finally:
            # A promotion rightly waits for such a transaction, so the failure must name Kafka.
            check(self.old.is_stable("count-store-changelog"), "Kafka has not aborted the transaction of Streams")
        stage.wait_for_end("mirror")
        for topic in ("first", "silent", "emptied", "later", "orders", "text", "counts"):
            self.until_equal(topic)
        tables = [{it[2]: it for it in side.read("prices", shape=whole)} for side in (self.old, self.new)]
        check(tables[0] == tables[1], "the last prices differ")
        times = [commits_of_streams(side) for side in (self.old, self.new)]
        check(times[0] == times[1] and times[0][0][1], f"Streams has other commits: {times}")
        stage.done(f"promoted equal({len(self.new.read('orders'))})")

    def go_on_here(self) -> None:
        stage, new = self.stage, self.new
        # The first producers of both clusters have the same id and sequence numbers.
        new.write("first", [(b"k", b"new")] * 9)
        check([it.offset for it in new.read("first")] == list(range(18)), "records are dropped")
        streams.start(stage, new, "count-here", STREAMS)
        load = Load(new)
        load.go_on(stage, 10)
        load.stop()
        stage.until("the load has ended", lambda: new.is_stable("orders") and new.is_stable("text"))
        orders = new.read("orders", shape=whole)
        self.bill(new, len(orders) - len(self.billed))
        check(sorted(self.billed) == orders, "billing has skipped records, or read some twice")
        words = Counter(it.value.decode() for it in new.read("text"))
        stage.until("all words are counted", lambda: len(new.read("counts")) >= words.total())
        streams.check_each_count(new, words)
        tick(new, [2, 3])
        stage.until("the open minute is counted", lambda: 4 in ticks_by_minute(new))
        check(ticks_by_minute(new) == [1, 2, 4], f"the minutes have {ticks_by_minute(new)} ticks")
        new.write("horizon", [(b"a", b"2")])
        self.until_compacted(new, "horizon", (b"a", b"1"))
        kept = new.read("horizon", shape=whole)[:2]
        check(kept == self.old.read("horizon", shape=whole)[1:3], f"compaction has left {kept}")
        stage.done("read-once counted-once windows timestamps")


def scenario(stage: Stage) -> None:
    move = Move(stage)
    load = move.fill()
    said = run(*move.next_step("check"))
    check(bool(re.search(r"^silent +1 +7 +\d+ B$", said, re.M)), said)
    check("(log.retention.hours=720)" in said, said)
    check(not move.new.partitions("orders"), "the check has created a topic")
    move.copy_through_kills(load)
    move.miss_a_tombstone()
    run(*move.next_step("status"))
    move.move_consumers()
    if "kafka-3." not in os.environ["KAFKA_LIBS"]:
        move.move_queue()
    move.promote(load)
    move.go_on_here()
    check(not move.manual, f"the manual has more steps: {move.manual}")


main(scenario)
