"""Three producers of one client keep running through all steps. The topics must hold what the client has reported.

A sleep only makes it likely that a fault meets a batch. No check depends on it.
"""

import os
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import AbstractContextManager

from audit import Contents, breaches
from confluent_kafka import Producer
from plan import check
from stage import Stage, main
from testbed import DATA_GROUPS, NODES, Testbed
from topics import SECONDS, Record, Topics
from writer import PARTITIONS, HastyWriter, Sent, TransactionalWriter, Writer, each, load


def others(node: int) -> list[int]:
    return [other for other in NODES if other != node]


class Run:
    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.bed = Testbed(stage)
        self.patient = Writer(stage, "patient", self.bed.for_writers)
        self.hasty = HastyWriter(stage, "hasty", self.bed.for_writers)
        self.transactional = TransactionalWriter(stage, "transactional", self.bed.for_writers)
        self.writers = [self.patient, self.hasty, self.transactional]
        # These have several batches in flight.
        self.pipelining = [self.patient, self.transactional]
        # The topics of the steps so far. Each has the present names of the other topics that have had its name.
        self.topics: dict[str, list[str]] = {}
        self.found: set[tuple[str, str]] = set()
        self.failed_steps: list[str] = []
        self.step = ""

    # --- What all steps share

    def run(self, topic: str, step: Callable[[str], None]) -> None:
        """Runs a step with a topic of its name. Goes on after a breach, so that one run shows all."""
        self.step = topic
        began = time.monotonic()
        self.topics[topic] = []
        self.create(topic)
        step(topic)
        self.go_on(topic)
        self.audit(topic)
        reports = Counter(sent.report for writer in self.writers for sent in self.sent_to(topic, writer))
        print(f"{topic}: {time.monotonic() - began:.0f} s,", ", ".join(f"{count} {word}" for word, count in reports.items()), flush=True)
        if topic not in self.failed_steps:
            self.stage.done(topic)

    def fail(self, why: str) -> None:
        print(f"BREACH in {self.step}: {why}", flush=True)
        if self.step not in self.failed_steps:
            self.failed_steps.append(self.step)

    def create(self, topic: str) -> None:
        self.bed.hutong(f"topic create {topic} --partitions {PARTITIONS}")

    def load(self, topic: str) -> AbstractContextManager[None]:
        return load(self.writers, topic)

    def go_on(self, topic: str) -> None:
        """Each producer must still be alive, and get its next record into each partition."""
        each(self.writers, lambda writer: writer.goes_on(topic))
        for writer in self.writers:
            if writer.fatal:
                self.fail(f"{writer.name} has ended: {writer.fatal}")
                writer.restart()

    def write_for_a_while(self, topic: str) -> None:
        with self.load(topic):
            time.sleep(1)

    def write_what_gets_lost(self, topic: str) -> None:
        """The producers use up sequence numbers for records that a purge, a restore or a failover will take."""
        earlier = {sent.value for writer in self.writers for sent in self.sent_to(topic, writer)}
        self.write_for_a_while(topic)
        self.go_on(topic)
        for writer in self.writers:
            for sent in self.sent_to(topic, writer):
                sent.may_be_gone |= sent.value not in earlier

    def send_batches(self, topic: str, count: int) -> None:
        """Sends so many batches to each partition, and doesn't wait for their answers."""
        for _ in range(count):
            for writer in self.pipelining:
                writer.send_to_all(topic)
            time.sleep(0.05)

    def finish(self) -> None:
        each(self.writers, lambda writer: writer.finish())

    def sent_to(self, topic: str, writer: Writer) -> list[Sent]:
        return [sent for sent in writer.ledger.values() if sent.topic == topic]

    def write_as_stranger(self, topic: str, value: bytes) -> None:
        """Another producer writes a record to each partition."""
        self.bed.leaders(topic)
        producer = Producer({"bootstrap.servers": self.bed.bootstrap, "log_level": 2})
        errors = []
        for partition in range(PARTITIONS):
            producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
        check(producer.flush(SECONDS) == 0 and not any(errors), f"{topic} refuses the records of a new producer: {errors}")

    def read(self, topic: str, committed: bool, last: bytes, bootstrap: str = "") -> list[Record]:
        """All records, once each partition shows the record `last`."""
        # A new client knows nothing of an earlier topic or cluster.
        topics = Topics(bootstrap or self.bed.bootstrap, len(NODES))

        def read_all() -> list[Record] | None:
            records = topics.read(topic, committed)
            return records if len({record.partition for record in records if record.value == last}) == PARTITIONS else None

        records = self.stage.until(f"{topic} can be read to its end", read_all)
        topics.consumer(committed=committed).close()
        return records

    def audit(self, topic: str) -> None:
        names = [topic, *self.topics[topic]]
        last = f"end of {self.step}".encode()
        for name in names:
            self.write_as_stranger(name, last)
        contents = Contents.of(
            everything={name: self.read(name, False, last) for name in names},
            committed={name: self.read(name, True, last) for name in names},
        )
        values_by_rule = defaultdict(list)
        for writer in self.writers:
            for rule, sent in breaches(self.sent_to(topic, writer), contents):
                if (rule, sent.value) not in self.found:
                    self.found.add((rule, sent.value))
                    values_by_rule[rule].append(f"{sent.value} (partition {sent.partition}, {sent.report} {sent.detail[:100]})")
        for rule, values in values_by_rule.items():
            self.fail(f"{len(values)} records of {topic} are {rule}: {', '.join(values[:4])}")

    # --- Faults

    def kills(self, topic: str) -> None:
        with self.load(topic):
            for node in NODES:
                time.sleep(0.5)
                with self.bed.brokers.killed(node * 1000):
                    time.sleep(1.5)
            with self.bed.all_killed():
                time.sleep(0.5)

    def cut_links(self, topic: str) -> None:
        with self.load(topic):
            time.sleep(0.5)
            leader = self.bed.leaders(topic)[0]
            for cut_off_from in (others(leader), others(leader)[:1]):
                with self.bed.cut(leader, cut_off_from):
                    time.sleep(4)
                self.bed.wait_until_ready()

    def lost_answers(self, topic: str) -> None:
        """Stored batches are sent again, the second time to another leader."""
        with self.load(topic):
            time.sleep(0.5)
            with self.bed.answers_held():
                time.sleep(0.7)
                self.bed.break_connections()
            time.sleep(1)
            with self.bed.answers_held():
                time.sleep(0.7)
                self.bed.hutong("cluster drain 1")
                self.bed.break_connections()
            time.sleep(1)
            self.bed.hutong("cluster drain 1 --undo")

    def silent_leader(self, topic: str) -> None:
        """The first batch of a producer never reaches the leader, and its second one goes to the next leader."""
        self.write_as_stranger(topic, b"older")
        leader = self.bed.leaders(topic)[0]
        # The writers know the topic, but not yet its partition 0.
        for writer in self.pipelining:
            writer.send(topic, PARTITIONS - 1)
        self.finish()
        self.bed.relays[leader].requests.clear()
        self.send_batches(topic, 1)
        self.bed.hutong(f"cluster drain {leader}")
        time.sleep(5)
        self.send_batches(topic, 1)
        time.sleep(1)
        self.bed.relays[leader].break_connections()
        self.finish()
        self.bed.hutong(f"cluster drain {leader} --undo")

    def frozen_followers(self, topic: str) -> None:
        """The leader resigns with batches that commit later. Meanwhile the hasty producer gives its record up."""
        self.go_on(topic)
        leader = self.bed.leaders(topic)[0]
        with self.bed.frozen(others(leader)):
            self.hasty.send(topic, 0)
            self.send_batches(topic, 3)
            time.sleep(self.hasty.timeout_ms / 1000 + 3)
        self.bed.wait_until_ready()
        self.finish()

    def full_disks(self, topic: str) -> None:
        self.create("filler")
        for partition in range(PARTITIONS):
            self.bed.hutong(f"topic move filler --partition {partition} --to-group {DATA_GROUPS[partition % len(DATA_GROUPS)]}")
        with self.load(topic), self.bed.disks_full("filler"):
            time.sleep(self.hasty.timeout_ms / 1000 + 2)
        self.bed.hutong("topic delete filler --purge")

    # --- An operator's changes

    def moves(self, topic: str) -> None:
        with self.load(topic):
            for group in DATA_GROUPS:
                time.sleep(0.5)
                self.bed.hutong(f"topic move {topic} --to-group {group}")

    def drains(self, topic: str) -> None:
        with self.load(topic):
            for node in NODES:
                time.sleep(0.5)
                self.bed.hutong(f"cluster drain {node}")
                time.sleep(0.5)
                self.bed.hutong(f"cluster drain {node} --undo")

    def expiry(self, topic: str) -> None:
        """All partitions so far forget the producers. Their leaders may still remember batches that they have refused."""
        self.write_for_a_while(topic)
        self.bed.hutong("cluster config set producer.id.expiration.ms=1000")
        for name in self.topics:
            self.stage.until(f"{name} has forgotten its producers", lambda name=name: not self.bed.knows_producers(name))
        # A producer that is forgotten while it repeats a batch may write it twice.
        self.bed.hutong("cluster config unset producer.id.expiration.ms")
        for name in self.topics:
            self.send_batches(name, 10)
            self.finish()
            if name != topic:
                self.go_on(name)
                self.audit(name)

    # --- Deletions

    def keep_deleted(self, topic: str) -> None:
        """Takes a predecessor of the topic out of the trash, for the audit."""
        name = f"{topic}.{len(self.topics[topic]) + 1}"
        self.bed.hutong(f"topic undelete {topic} --as {name}")
        self.topics[topic].append(name)

    def between_two_batches(self, topic: str, bring_back: Callable[[], object]) -> None:
        """One batch finds no topic, and the next one finds it again before the first has its answer."""
        with self.bed.answers_held():
            self.bed.hutong(f"topic delete {topic}")
            self.send_batches(topic, 1)
            bring_back()
            self.bed.leaders(topic)
            self.send_batches(topic, 1)
        self.finish()
        self.go_on(topic)

    def undelete(self, topic: str) -> None:
        def bring_back() -> None:
            self.bed.hutong(f"topic undelete {topic}")

        # Some partitions have records, but none of the writers.
        self.write_as_stranger(topic, b"older")
        for writer in self.pipelining:
            for partition in range(PARTITIONS // 2):
                writer.send(topic, partition)
        self.finish()
        self.between_two_batches(topic, bring_back)
        with self.load(topic):
            time.sleep(0.5)
            self.bed.hutong(f"topic delete {topic}")
            time.sleep(1)
            bring_back()
            time.sleep(0.5)

    def recreate(self, topic: str) -> None:
        self.go_on(topic)
        self.between_two_batches(topic, lambda: self.create(topic))
        self.keep_deleted(topic)
        with self.load(topic):
            time.sleep(0.5)
            self.bed.hutong(f"topic delete {topic}")
            time.sleep(1)
            self.create(topic)
            time.sleep(0.5)
        self.keep_deleted(topic)

    def replace(self, topic: str) -> None:
        """The producers use up sequence numbers in a new topic, and then the old one is back."""
        self.write_for_a_while(topic)
        self.bed.hutong(f"topic delete {topic}")
        self.create(topic)
        self.go_on(topic)
        with self.load(topic):
            time.sleep(1)
            self.bed.hutong(f"topic undelete {topic} --replace")
            time.sleep(1)
        self.topics[topic].append(f"{topic}.replaced")

    def recreate_and_restart(self, topic: str) -> None:
        """The producers are quiet meanwhile, and no node remembers that the name had another topic."""
        self.write_what_gets_lost(topic)
        self.bed.hutong(f"topic delete {topic} --purge")
        self.create(topic)
        for node in NODES:
            self.bed.restart(node)
        self.go_on(topic)
        self.write_for_a_while(topic)

    # --- Backups and a standby

    def raise_leader_epochs(self, topic: str) -> None:
        """Clients ignore a leader whose epoch is lower than one that they have seen."""
        self.bed.hutong("cluster drain 1")
        self.bed.hutong("cluster drain 1 --undo")
        self.bed.hutong(f"topic move {topic} --partition 0,1,2 --to-group {DATA_GROUPS[0]}")

    def go_on_in_another_cluster(self, topic: str) -> None:
        """Only the transactional producer may end, since the manual says that it has to start again."""
        self.transactional.goes_on(topic)
        if self.transactional.fatal:
            self.transactional.restart()
        self.go_on(topic)
        self.write_for_a_while(topic)

    def topic_restore(self, topic: str) -> None:
        backup = self.stage.folder / "backup-of-topic"
        self.write_for_a_while(topic)
        self.bed.hutong(f"cluster backup {backup}")
        self.write_what_gets_lost(topic)
        self.bed.hutong(f"topic delete {topic} --purge")
        self.bed.hutong(f"topic restore {backup} {topic}")
        self.go_on(topic)
        self.write_for_a_while(topic)

    def restore(self, topic: str) -> None:
        backup = self.stage.folder / "backup-of-cluster"
        self.write_for_a_while(topic)
        self.bed.hutong(f"cluster backup {backup}")
        self.raise_leader_epochs(topic)
        self.write_what_gets_lost(topic)
        with self.bed.all_killed():
            self.patient.burst(topic)
            self.bed.restore(backup)
        self.go_on_in_another_cluster(topic)

    def fail_over(self, topic: str, standby: str) -> None:
        mirror = ["mirror", "run", "--topics", topic, "--from", self.bed.bootstrap, "--bootstrap", standby]
        self.stage.start("mirror", self.stage.hutong, *mirror)
        self.write_for_a_while(topic)
        self.write_as_stranger(topic, b"copied")
        self.read(topic, True, b"copied", standby)
        self.stage.kill("mirror")
        self.write_what_gets_lost(topic)
        self.bed.switch_to(standby)
        self.go_on_in_another_cluster(topic)

    def promotion(self, topic: str) -> None:
        self.raise_leader_epochs(topic)
        self.fail_over(topic, self.bed.start_standby())


def name_of(step: Callable[[str], None]) -> str:
    return step.__name__.replace("_", "-")


def scenario(stage: Stage) -> None:
    # Nodes then look for silent producers this often.
    os.environ["HUTONG_TEST_TIMINGS"] = "retention=500"
    run = Run(stage)
    # The kills come first, so that the expiry meets all that the other faults have left in the nodes' memory.
    steps = [run.kills, run.cut_links, run.lost_answers, run.silent_leader, run.frozen_followers, run.full_disks]
    steps += [run.moves, run.drains, run.expiry, run.undelete, run.recreate, run.replace, run.recreate_and_restart]
    steps += [run.topic_restore, run.restore, run.promotion]
    by_name = {name_of(step): step for step in steps}
    chosen = os.environ.get("HUTONG_STEPS", "").split() or list(by_name)
    check(set(chosen) <= set(by_name), f"HUTONG_STEPS may only have: {' '.join(by_name)}")
    for name, step in by_name.items():
        if name in chosen:
            run.run(name, step)
    check(not run.failed_steps, f"breaches in {' '.join(run.failed_steps)}")


main(scenario)
