"""Flink copies a topic exactly once, and is killed with open transactions."""

from plan import check
from source import run
from stage import Stage, main
from topics import Topics

RECORDS = 500
NEVER_SECONDS = "1000000"


def start_cluster(stage: Stage) -> Topics:
    """A cluster that takes the transactions of Flink's default sink."""
    topics = stage.cluster("broker")
    run(stage.hutong, "cluster", "config", "set", "transaction.max.timeout.ms=1h", "--bootstrap", topics.bootstrap)
    return topics


def scenario(stage: Stage) -> None:
    topics = start_cluster(stage)
    topics.create("in", 3)
    topics.create("out", 3)
    checkpoints = stage.folder / "checkpoints"
    values: list[bytes] = []

    def copy(committed: bool) -> None:
        more = [b"%05d" % (len(values) + n) for n in range(RECORDS)]
        values.extend(more)
        topics.write("in", ((value, value) for value in more))
        stage.until(
            "the records are copied",
            lambda: {it.value for it in topics.read("out", committed)} == set(values),
        )

    def start(name: str, *arguments: str) -> None:
        stage.java(name, "Copy", topics.bootstrap, str(checkpoints), *arguments)

    start("first", "1")
    copy(committed=True)
    stage.done("copied")

    # The next job commits the checkpoint's transactions again, though it did not begin them.
    stage.kill("first")
    newest = max(checkpoints.glob("*/chk-*/_metadata"), key=lambda it: it.stat().st_mtime_ns)
    start("second", NEVER_SECONDS, str(newest.parent))
    copy(committed=False)
    stage.kill("second")
    check(len(topics.read("out")) == RECORDS, "records were committed without a checkpoint")
    stage.done("left-open")

    # The open transactions have an hour left, so only this job can end them in time.
    start("third", "1", str(newest.parent))
    copy(committed=True)
    check(sorted(it.value for it in topics.read("out")) == values, "a record was copied twice")
    stage.done("exactly-once")


if __name__ == "__main__":
    main(scenario)
