"""A word count in Kafka Streams is killed, and gets its state back from a compacted changelog."""

import random
import re
from collections import Counter

from plan import check
from stage import Stage, main
from topics import COMPACT_SOON, Topics, ends

WORDS = [f"word{n}" for n in range(200)]
CHANGELOG = "count-store-changelog"
REPARTITION = "count-words-repartition"


def start(stage: Stage, topics: Topics, name: str, more: dict[str, object] | None = None) -> None:
    settings = {
        "bootstrap.servers": topics.bootstrap,
        "application.id": "count",
        "state.dir": stage.folder / name,
        # Without a cache, each word that is counted is a record in the changelog.
        "statestore.cache.max.bytes": 0,
        # The second process takes the place of the first without waiting for its session to end.
        "group.instance.id": "only",
        "commit.interval.ms": 200,
        "repartition.purge.interval.ms": 200,
    }
    settings |= {f"topic.{key}": value for key, value in COMPACT_SOON.items()}
    stage.java(name, "WordCount", stage.properties(name, settings | (more or {})))


def last_counts(topics: Topics, topic: str) -> dict[str, int]:
    return {it.key.decode(): int.from_bytes(it.value, "big") for it in topics.read(topic)}


def check_each_count(topics: Topics, words: Counter[str]) -> None:
    """Each word must have given exactly one result."""
    seen: Counter[str] = Counter()
    for it in topics.read("counts"):
        word, count = it.key.decode(), int.from_bytes(it.value, "big")
        seen[word] += 1
        check(count == seen[word], f"result {seen[word]} for {word} is {count}")
    check(seen == words, "the counts are wrong")


def scenario(stage: Stage) -> None:
    topics = stage.cluster("broker")
    topics.create("text", 3)
    topics.create("counts", 3)
    expected: Counter[str] = Counter()

    def count(words: list[str]) -> None:
        expected.update(words)
        starts = range(0, len(words), 10)
        topics.write(
            "text", ((b"%d" % at, " ".join(words[at : at + 10]).encode()) for at in starts)
        )
        stage.until("all words are counted", lambda: len(topics.read("counts")) >= expected.total())
        check(last_counts(topics, "counts") == expected, "the counts are wrong")

    def is_committed() -> bool:
        counted = sum(topics.committed("count", REPARTITION).values())
        return counted == expected.total() and topics.committed("count", "text") == ends(
            topics.read("text")
        )

    start(stage, topics, "first")
    count(WORDS + random.Random(1).choices(WORDS, k=5000))
    # The newest batches need not be compacted, so they must be small. The other words' last counts
    # stay in the middle of old batches.
    count(WORDS[:50])
    stage.done("counted")

    # Without transactions, Streams counts again what it hasn't committed.
    stage.until("all words are committed", is_committed)
    stage.kill("first")
    most = len(WORDS) + 50
    stage.until("the changelog is compacted", lambda: len(topics.read(CHANGELOG)) <= most)
    check(last_counts(topics, CHANGELOG) == expected, "the changelog has lost a last count")
    stage.done("compacted")

    start(stage, topics, "second")
    count(WORDS)
    restored = sum(map(int, re.findall(r"^restored (\d+)$", stage.log("second").read_text(), re.M)))
    check(
        len(WORDS) <= restored <= most, f"{restored} records were restored for {len(WORDS)} words"
    )
    stage.done("restored")

    stage.until(
        "Streams has deleted used records", lambda: len(topics.read(REPARTITION)) < expected.total()
    )
    stage.done("purged")


if __name__ == "__main__":
    main(scenario)
