"""A topic that a puppet writes to in transactions, and what its readers must get."""

from collections import defaultdict

from brokers import Brokers
from plan import check
from puppet import Puppet
from topics import Record


def same(what: str, found: list[Record], expected: list[Record]) -> None:
    def short(records: list[Record]) -> str:
        return " ".join(f"{it.partition}:{it.offset}:{it.value[:20].decode()}" for it in records)

    check(found == expected, f"{what}: got [{short(found)}] instead of [{short(expected)}]")


class Ledger:
    def __init__(self, brokers: Brokers, puppet: Puppet, topic: str, partitions: int) -> None:
        self.stage, self.topics = brokers.stage, brokers.topics
        self.puppet, self.topic, self.partitions = puppet, topic, partitions
        self.sent: list[Record] = []
        self.committed: list[Record] = []
        self.open: dict[str, list[Record]] = defaultdict(list)
        self.topics.create(topic, partitions)

    def write(self, producer: str, value: str = "") -> None:
        """Sends a record to each partition. Begins a transaction if the producer has none."""
        if producer not in self.open:
            self.puppet.do("begin", producer)
        for partition in range(self.partitions):
            text = value or f"{producer}-{len(self.sent)}"
            self.sent.append(self.puppet.send(producer, self.topic, partition, text))
            self.open[producer].append(self.sent[-1])

    def end(self, producer: str, how: str) -> None:
        self.puppet.do(how, producer)
        records = self.open.pop(producer)
        if how == "commit":
            self.committed += records

    def commit_one(self, producer: str) -> None:
        self.write(producer)
        self.end(producer, "commit")

    def verify(self) -> None:
        """Markers may arrive after a commit is answered, so this waits for the last records."""
        self.stage.until(
            f"the committed records of {self.topic} can be read",
            lambda: set(self.topics.read(self.topic)) >= set(self.committed),
        )
        same("committed records", self.topics.read(self.topic), sorted(self.committed))
        same("all records", self.topics.read(self.topic, committed=False), sorted(self.sent))
