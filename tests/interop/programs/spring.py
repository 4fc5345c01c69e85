"""A listener of Spring Kafka copies a topic in transactions, while it fails and is killed."""

from plan import check
from stage import Stage, main
from topics import ends

VALUES = [b"%05d" % n for n in range(600)]


def scenario(stage: Stage) -> None:
    topics = stage.cluster("broker")
    topics.create("in", 3)
    topics.create("out", 3)
    topics.write("in", ((value, value) for value in VALUES[:400]))
    stage.java("first", "Copy", topics.bootstrap)
    stage.until("the listener is at work", lambda: len(topics.read("out")) > 100)
    stage.kill("first")
    stage.done("killed")

    topics.write("in", ((value, value) for value in VALUES[400:]))
    stage.java("second", "Copy", topics.bootstrap)
    end = ends(topics.read("in"))
    stage.until("all offsets are committed", lambda: topics.committed("copy", "in") == end)
    stage.until("all transactions have ended", lambda: topics.is_stable("out"))
    check(sorted(it.value for it in topics.read("out")) == VALUES, "a record is lost or doubled")
    stage.done("exactly-once")

    aborted = len(topics.read("out", committed=False)) - len(VALUES)
    check(aborted >= len(VALUES) // 100, f"only {aborted} records were rolled back")
    stage.done("rolled-back")


if __name__ == "__main__":
    main(scenario)
