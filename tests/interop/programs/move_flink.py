"""An exactly-once job of Flink stops at Kafka with a savepoint, and goes on from it at Hutong."""

import flink
from confluent_kafka import Producer
from plan import check
from source import Kafka, run
from stage import Stage, main
from topics import SECONDS, Topics


def scenario(stage: Stage) -> None:
    old, new = Kafka(stage).topics, flink.start_cluster(stage)
    old.create("in", 3)
    old.create("out", 3)
    mirror = [stage.hutong, "mirror", "--from", old.bootstrap, "--bootstrap", new.bootstrap]
    checkpoints = stage.folder / "checkpoints"
    values: list[bytes] = []

    def write(topics: Topics) -> None:
        # Markers take offsets, so the savepoint wouldn't fit a copy that numbers the records anew.
        producer = Producer(topics.settings | {"transactional.id": "feed"})
        producer.init_transactions(SECONDS)
        for _ in range(10):
            producer.begin_transaction()
            for _ in range(20):
                values.append(b"%05d" % len(values))
                producer.produce("in", values[-1], values[-1])
            producer.commit_transaction(SECONDS)

    def copy(topics: Topics) -> None:
        write(topics)
        stage.until("the records are copied", lambda: {it.value for it in topics.read("out")} == set(values))
        check(len(topics.read("out")) == len(values), "a record was copied twice")

    stage.start("mirror", *mirror, "run")
    stage.java("there", "Copy", old.bootstrap, str(checkpoints), "1")
    copy(old)
    (checkpoints / "stop").touch()
    stage.wait_for_end("there")
    (savepoint,) = checkpoints.glob("savepoint-*")
    stage.done("savepoint")

    write(old)
    run(*mirror, "promote", "--all")
    stage.wait_for_end("mirror")
    stage.java("here", "-Dmoved=true", "Copy", new.bootstrap, str(checkpoints), "1", str(savepoint))
    copy(new)
    stage.done("exactly-once")


main(scenario)
