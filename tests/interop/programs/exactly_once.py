"""Kafka Streams and a source of Connect give exact results, though they and a broker are killed."""

import random
from collections import Counter

import connect
import streams
from brokers import Brokers
from plan import check
from stage import Stage, main


class WordCount:
    """Each word of the text gives one result: how often it has occurred so far."""

    name, topic = "streams", "counts"

    def __init__(self, brokers: Brokers) -> None:
        self.topics = brokers.topics
        self.words: list[str] = []
        self.topics.create("text", 3)
        self.topics.create("counts", 3)
        settings = {"processing.guarantee": "exactly_once_v2", "commit.interval.ms": 1000}
        streams.start(brokers.stage, self.topics, self.name, settings)

    def feed(self) -> int:
        more = random.Random(len(self.words)).choices(streams.WORDS, k=300)
        self.words += more
        self.topics.write("text", ((b"%d" % n, word.encode()) for n, word in enumerate(more)))
        return len(self.words)

    def verify(self) -> None:
        streams.check_each_count(self.topics, Counter(self.words))


class FileSource:
    """Each line of a file gives one record."""

    topic = "lines"

    def __init__(self, brokers: Brokers) -> None:
        self.copy = connect.Copy(brokers.stage, brokers.topics)
        settings = {"exactly.once.source.support": "enabled"}
        self.name = connect.start_worker(brokers.stage, brokers.topics, settings)
        config = {
            "file": str(self.copy.source),
            "topic": "lines",
            "exactly.once.support": "required",
            "transaction.boundary": "interval",
            "transaction.boundary.interval.ms": "2000",
        }
        self.copy.add_connector(self.name, "source", config)

    def feed(self) -> int:
        self.copy.add_lines()
        return len(self.copy.lines)

    def verify(self) -> None:
        copied = [it.value.decode() for it in self.copy.topics.read("lines")]
        check(copied == self.copy.lines, "the topic's lines differ from the file's")


def scenario(stage: Stage) -> None:
    brokers = Brokers(stage)
    topics = brokers.topics
    program = {"streams": WordCount, "connect": FileSource}[stage.folder.name](brokers)

    def catch_up() -> int:
        """Checks all results, and returns how many more were aborted."""
        fed = program.feed()
        stage.until("all results are there", lambda: len(topics.read(program.topic)) >= fed)
        stage.until("no transaction is open", lambda: topics.is_stable(program.topic))
        program.verify()
        return len(topics.read(program.topic, committed=False)) - fed

    def is_midway() -> bool:
        program.feed()
        return not topics.is_stable(program.topic)

    def kill_program() -> int:
        stage.until("a transaction is open", is_midway)
        stage.start(program.name, *stage.kill(program.name))
        return catch_up()

    aborted = catch_up()
    stage.done("exact")
    # The transaction may commit just before the kill. Then the program is killed again.
    stage.until("a kill has aborted results", lambda: kill_program() > aborted)
    stage.done("program-killed")

    leader = brokers.leader(program.topic)
    stage.until("a transaction is open", is_midway)
    with brokers.killed(leader):
        catch_up()
    stage.done("leader-killed")


main(scenario)
