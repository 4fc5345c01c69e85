"""Consume, transform, produce: a puppet copies a topic in capitals, exactly once, through kills."""

import signal
from collections.abc import Callable
from itertools import count

from brokers import GROUP, TRANSACTION, Brokers
from plan import check
from puppet import TIMEOUT_MS, Puppet, Refused, refused
from topics import Record, ends

RECORDS = 80
RESTARTS_MAX = 6


class Copier:
    """The application. After any error it starts again, under the same transactional id."""

    def __init__(self, brokers: Brokers, protocol: str) -> None:
        self.brokers, self.stage, self.topics = brokers, brokers.stage, brokers.topics
        self.protocol = protocol
        self.source, self.sink = f"{protocol}-in", f"{protocol}-out"
        self.group = f"{protocol}-group"
        # With two coordinators, the outcome must travel from one to the other.
        self.id = next(
            name
            for name in (f"{protocol}-copier-{n}" for n in count())
            if brokers.coordinator(TRANSACTION, name) != brokers.coordinator(GROUP, self.group)
        )
        self.restarts = 0
        self.puppet: Puppet | None = None
        # Where this process goes on in each partition.
        self.positions: dict[int, int] = {}
        self.topics.create(self.source, 3)
        self.topics.create(self.sink, 3)
        self.topics.write(self.source, ((b"%d" % n, b"word%d" % n) for n in range(RECORDS)))

    def poll(self) -> list[Record]:
        if not self.puppet:
            self.puppet, self.positions = Puppet(self.stage, self.brokers.bootstrap, self.id), {}
            self.puppet.do("join", "p", self.id, TIMEOUT_MS, self.group, self.protocol, self.source)
        records = self.puppet.records("poll", "p")
        for it in records:
            if it.offset < self.positions.get(it.partition, 0):
                raise Refused("the consumer has gone back after a rebalance")
            self.positions[it.partition] = it.offset + 1
        return records

    def produce(self, records: list[Record] | None = None) -> None:
        records = records or self.stage.until("the copier gets records", self.poll)
        self.puppet.do("begin", "p")
        for it in records:
            self.puppet.send("p", self.sink, it.partition, it.value.decode().upper())

    def prepare(self, records: list[Record] | None = None) -> None:
        self.produce(records)
        self.puppet.do("offsets", "p")

    def copy(self, records: list[Record] | None = None) -> None:
        self.prepare(records)
        self.puppet.do("commit", "p")

    def copy_all(self) -> None:
        while records := self.poll():
            self.copy(records)

    def kill(self) -> None:
        self.puppet.kill()
        self.puppet = None

    def attempt(self, work: Callable[[], object]) -> bool:
        try:
            work()
        except Refused as error:
            print(f"     {self.id} starts again after {str(error)[:200]}", flush=True)
            self.restarts += 1
            check(self.restarts <= RESTARTS_MAX, f"too many errors, the last one: {error}")
            self.kill()
            return False
        return True

    def insist(self, work: Callable[[], object]) -> None:
        while not self.attempt(work):
            pass

    def lose_coordinator(self, kind: int, key: str) -> None:
        """Kills a coordinator while a commit is on its way."""
        self.insist(self.prepare)
        broker = self.brokers.coordinator(kind, key)
        self.puppet.tell("commit", "p")
        with self.brokers.killed(broker):
            self.attempt(self.puppet.answer)
            self.insist(self.copy)

    def replace_zombie(self, error: str) -> None:
        """A member with another transactional id takes over, so only the group can refuse."""
        self.insist(self.produce)
        zombie, zombie_id = self.puppet, self.id
        zombie.process.send_signal(signal.SIGSTOP)
        self.puppet, self.id = None, f"{self.protocol}-heir"
        self.insist(self.copy)
        self.finish()
        zombie.process.send_signal(signal.SIGCONT)
        with refused(error):
            zombie.do("offsets", "p")
            zombie.do("commit", "p")
        zombie.kill()
        self.puppet.open("undertaker", zombie_id)

    def finish(self) -> None:
        end = ends(self.topics.read(self.source))
        self.stage.until(
            "the group has committed the end",
            lambda: self.attempt(self.copy_all)
            and self.topics.committed(self.group, self.source) == end,
        )

    def verify(self) -> None:
        self.stage.until("no transaction is open", lambda: self.topics.is_stable(self.sink))
        source = self.topics.read(self.source)
        copied = [(it.partition, it.value) for it in self.topics.read(self.sink)]
        check(copied == [(it.partition, it.value.upper()) for it in source], f"copied: {copied}")
        check(len(self.topics.read(self.sink, committed=False)) > RECORDS, "nothing was aborted")
        check(self.topics.committed(self.group, self.source) == ends(source), "offsets went back")


def copy(brokers: Brokers, protocol: str, zombie_error: str | None) -> None:
    copier = Copier(brokers, protocol)
    copier.insist(copier.copy)
    group = brokers.topics.admin.describe_consumer_groups([copier.group])[copier.group].result()
    check(group.type.name.lower() == protocol, f"the group's protocol is {group.type}")
    copier.insist(copier.prepare)
    copier.kill()
    copier.lose_coordinator(TRANSACTION, copier.id)
    if brokers.stage.nodes > 1:
        copier.lose_coordinator(GROUP, copier.group)
    if zombie_error:
        copier.replace_zombie(zombie_error)
    else:
        copier.finish()
    copier.verify()
    copier.kill()
