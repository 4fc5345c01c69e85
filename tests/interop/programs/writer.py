"""Drives a writer: a small program with one producer. Keeps the ledger of what its client has reported."""

import random
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import IO

from plan import Failed, check
from stage import Stage
from topics import SECONDS

PARTITIONS = 6


@dataclass
class Transaction:
    records: list["Sent"] = field(default_factory=list)
    # `committed`, `aborted` or `undecided`, once the client has told.
    outcome: str = ""

    def has_failure(self) -> bool:
        return any(sent.report in ("refused", "doubtful") for sent in self.records)


@dataclass
class Sent:
    """A record in the ledger."""

    topic: str
    partition: int
    value: str
    transaction: Transaction | None
    # `delivered`, `refused` or `doubtful`, once the client has told.
    report: str = ""
    # The offset of a delivered record, and the error of any other.
    detail: str = ""
    # A purge, a restore or a failover may have taken the record.
    may_be_gone: bool = False

    def counts(self) -> bool:
        """Whether the application takes the record for written."""
        return self.report == "delivered" and (not self.transaction or self.transaction.outcome == "committed")


class Writer:
    """An idempotent producer that never gives a record up for its age."""

    timeout_ms = 600_000

    def __init__(self, stage: Stage, name: str, bootstrap: str) -> None:
        self.stage = stage
        self.name = name
        self.bootstrap = bootstrap
        # All records by their values, in the order of sending.
        self.ledger: dict[str, Sent] = {}
        self.unreported: set[str] = set()
        self.transaction: Transaction | None = None
        self.changed = threading.Condition()
        self.random = random.Random(name)
        self.start()

    def arguments(self) -> list[str]:
        return [self.bootstrap, str(self.timeout_ms)]

    def start(self) -> None:
        self.is_ready = False
        # The error that has ended the producer.
        self.fatal = ""
        self.stage.start(self.name, *self.stage.puppet, *self.arguments(), talks=True)
        self.process = self.stage.running[self.name]
        self.listener = threading.Thread(target=self.listen, args=(self.process.stdout,), daemon=True)
        self.listener.start()
        self.wait("is ready", lambda: self.is_ready)
        check(self.is_ready, f"{self.name} doesn't start: {self.fatal}")

    def restart(self) -> None:
        """Replaces the producer. What the old one hasn't reported stays in doubt."""
        self.stage.kill(self.name)
        self.listener.join()
        for value in self.unreported:
            self.ledger[value].report = "doubtful"
        self.unreported.clear()
        if self.transaction and not self.transaction.outcome:
            self.transaction.outcome = "undecided"
        self.transaction = None
        self.start()

    def listen(self, lines: IO[bytes]) -> None:
        with self.stage.log(f"{self.name}-reports").open("ab", buffering=0) as log:
            for line in lines:
                log.write(line)
                word, _, rest = line.decode().strip().partition(" ")
                self.note(word, rest)
        self.note("fatal", "the process has ended")

    def note(self, word: str, rest: str) -> None:
        with self.changed:
            if word == "ready":
                self.is_ready = True
            elif word in ("delivered", "refused", "doubtful"):
                value, _, detail = rest.partition(" ")
                self.ledger[value].report = word
                self.ledger[value].detail = detail
                self.unreported.discard(value)
            elif word in ("committed", "aborted", "undecided"):
                self.transaction.outcome = word
            else:
                self.fatal = self.fatal or rest
            self.changed.notify_all()

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        """Also returns if the producer has ended. One that hangs counts as ended."""
        with self.changed:
            if not self.changed.wait_for(lambda: self.fatal or holds(), SECONDS):
                waiting = [f"{value} (partition {self.ledger[value].partition})" for value in sorted(self.unreported)[:4]]
                self.fatal = f"not so after {SECONDS} s: it {what}. These records have no report: {waiting}"

    def tell(self, line: str) -> None:
        self.process.stdin.write(f"{line}\n".encode())
        self.process.stdin.flush()

    def send(self, topic: str, partition: int) -> Sent:
        """Doesn't wait for the report."""
        sent = Sent(topic, partition, f"{self.name}-{len(self.ledger)}", self.transaction)
        with self.changed:
            self.ledger[sent.value] = sent
            self.unreported.add(sent.value)
        self.tell(f"send {topic} {partition} {sent.value}")
        return sent

    def send_to_all(self, topic: str) -> list[Sent]:
        return [self.send(topic, partition) for partition in range(PARTITIONS)]

    def finish(self) -> None:
        """Waits until the fate of all records is known."""
        self.wait("has reported all records", lambda: not self.unreported)

    def burst(self, topic: str) -> None:
        """Sends a few batches to each partition, without waiting for their answers."""
        for _ in range(self.random.randint(2, 8)):
            self.send_to_all(topic)
            time.sleep(self.random.choice([0, 0.007, 0.02]))

    def write(self, topic: str) -> None:
        """One turn of the load, between two pauses."""
        self.burst(topic)
        self.wait("has few open records", lambda: len(self.unreported) < 500)

    def goes_on(self, topic: str) -> None:
        """Sends records until each partition has got one."""
        deadline = time.monotonic() + SECONDS
        while not self.fatal:
            records = self.send_to_all(topic)
            self.finish()
            failed = [sent for sent in records if not sent.counts()]
            if not failed:
                return
            if time.monotonic() > deadline:
                self.fatal = self.fatal or f"it can't write to {topic} any more: {failed[0].report} {failed[0].detail}"
            time.sleep(0.2)


class HastyWriter(Writer):
    """An idempotent producer that gives a record up after three seconds.

    It sends a record only when the last one has its report. A client renumbers its other open records after a timeout,
    and may then write them twice, whatever the broker does.
    """

    timeout_ms = 3000

    def send(self, topic: str, partition: int) -> Sent:
        self.finish()
        return super().send(topic, partition)

    def write(self, topic: str) -> None:
        self.send(topic, self.random.randrange(PARTITIONS))


class TransactionalWriter(Writer):
    def arguments(self) -> list[str]:
        return [*super().arguments(), self.name]

    def send(self, topic: str, partition: int) -> Sent:
        """Begins a transaction if none is open."""
        if not self.transaction:
            self.transaction = Transaction()
            self.tell("begin")
        sent = super().send(topic, partition)
        self.transaction.records.append(sent)
        return sent

    def finish(self) -> None:
        """Commits the open transaction if all its records are delivered, and aborts it otherwise."""
        if self.transaction:
            # After a failure, a client may hold the other records back until the abort.
            self.wait("has reported its transaction", lambda: not self.unreported or self.transaction.has_failure())
            self.end("abort" if self.transaction.has_failure() else "commit")

    def end(self, command: str) -> None:
        self.tell(command)
        self.wait(f"has done its {command}", lambda: self.transaction.outcome)
        super().finish()
        if not self.fatal:
            self.transaction = None

    def write(self, topic: str) -> None:
        self.burst(topic)
        choice = self.random.random()
        if choice < 0.2:
            self.end("abort")
        # Otherwise the transaction stays open through the pause.
        elif choice < 0.8:
            self.finish()


@contextmanager
def side_by_side(writers: list[Writer], work: Callable[[Writer], None]) -> Iterator[None]:
    """Each writer does this work on a thread of its own. The end of the block waits for all."""
    errors: list[Exception] = []

    def run(writer: Writer) -> None:
        try:
            work(writer)
        except Exception as error:
            errors.append(error)

    threads = [threading.Thread(target=run, args=(writer,), daemon=True) for writer in writers]
    for thread in threads:
        thread.start()
    yield
    for thread in threads:
        thread.join()
    if errors:
        raise Failed("; ".join(map(str, errors))) from errors[0]


def each(writers: list[Writer], work: Callable[[Writer], None]) -> None:
    with side_by_side(writers, work):
        pass


@contextmanager
def load(writers: list[Writer], topic: str) -> Iterator[None]:
    """The writers send in bursts and pauses during the block. Its end waits for the fate of all their records."""
    stop = threading.Event()

    def work(writer: Writer) -> None:
        while not writer.fatal:
            writer.write(topic)
            if stop.wait(writer.random.choice([0.02, 0.05, 0.1, 0.5])):
                break
        writer.finish()

    with side_by_side(writers, work):
        try:
            yield
        finally:
            stop.set()
