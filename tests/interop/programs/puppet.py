"""Drives a puppet: a small program that calls one client library as it is told."""

import re
import select
import time
from collections.abc import Iterator
from contextlib import contextmanager

from plan import Failed, check
from stage import Stage
from topics import SECONDS, Record

# Longer than any wait, so that a time-out can't do the work of an abort or of fencing.
TIMEOUT_MS = 600_000


class Refused(Failed):
    """The client has reported an error to its application."""


class Puppet:
    def __init__(self, stage: Stage, bootstrap: str, name: str = "puppet") -> None:
        self.stage, self.name = stage, name
        self.asked = ""
        stage.start(name, *stage.puppet, bootstrap, talks=True)
        self.process = stage.running[name]

    def tell(self, *words: object) -> None:
        line = " ".join(map(str, words))
        self.asked = line[:80]
        self.process.stdin.write(f"{line}\n".encode())
        self.process.stdin.flush()

    def answer(self) -> list[str]:
        deadline = time.monotonic() + SECONDS
        while not select.select([self.process.stdout], [], [], 1)[0]:
            self.stage.check_alive()
            check(time.monotonic() < deadline, f"no answer to `{self.asked}`")
        line = self.process.stdout.readline().decode().strip()
        if line.startswith("error "):
            raise Refused(f"`{self.asked}`: {line}")
        check(line.startswith("ok"), f"`{self.asked}` has ended the puppet: {line}")
        return line.split()[1:]

    def do(self, *words: object) -> list[str]:
        self.tell(*words)
        return self.answer()

    def open(self, producer: str, transactional_id: str = "") -> None:
        self.do("open", producer, transactional_id or producer, TIMEOUT_MS)

    def send(self, producer: str, topic: str, partition: int, value: str) -> Record:
        [offset] = self.do("send", producer, topic, partition, value)
        return Record(partition, int(offset), None, value.encode())

    def records(self, *words: object) -> list[Record]:
        fields = (word.split(":") for word in self.do(*words))
        return [Record(int(part), int(at), None, value.encode()) for part, at, value in fields]

    def kill(self) -> None:
        self.stage.kill(self.name)


@contextmanager
def refused(pattern: str) -> Iterator[None]:
    """The client must report an error that matches `pattern`."""
    try:
        yield
    except Refused as error:
        check(re.search(pattern, str(error)), f"{error}, instead of {pattern}")
    else:
        raise Failed(f"the client reports success instead of {pattern}")
