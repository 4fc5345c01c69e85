"""Distributed Kafka Connect copies a file through a topic, and goes on when a worker is killed."""

from plan import check
from stage import Stage, http, main
from topics import COMPACT_SOON, Topics, has_gaps

LINES = 500


def start_worker(stage: Stage, topics: Topics, more: dict[str, object] | None = None) -> str:
    """Returns the worker's address, which is its name as well."""
    worker = stage.address()
    settings = {
        "bootstrap.servers": topics.bootstrap,
        "group.id": "workers",
        "listeners": f"http://{worker}",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        # The rest only shortens waits.
        "plugin.discovery": "service_load",
        "offset.flush.interval.ms": 500,
        "scheduled.rebalance.max.delay.ms": 0,
    }
    for prefix in ("", "consumer."):
        settings |= {f"{prefix}session.timeout.ms": 6000, f"{prefix}heartbeat.interval.ms": 500}
    for kind in ("config", "offset", "status"):
        topic = {"topic": kind, "replication.factor": stage.nodes} | COMPACT_SOON
        settings |= {f"{kind}.storage.{name}": value for name, value in topic.items()}
    file = stage.properties(worker, settings | (more or {}))
    stage.java(worker, "org.apache.kafka.connect.cli.ConnectDistributed", file)
    stage.until("a worker is up", lambda: http("GET", f"http://{worker}/health")[0] == 200)
    return worker


class Copy:
    """A file source and a file sink."""

    def __init__(self, stage: Stage, topics: Topics) -> None:
        self.stage = stage
        self.topics = topics
        self.source, self.sink = stage.folder / "source.txt", stage.folder / "sink.txt"
        self.lines: list[str] = []
        self.source.touch()
        self.sink.touch()
        self.topics.create("lines", 1)

    def add_connector(self, worker: str, name: str, config: dict[str, str]) -> None:
        url = f"http://{worker}/connectors/{name}/config"
        config = config | {"connector.class": f"FileStream{name.title()}"}
        # A worker refuses changes during a rebalance.
        self.stage.until(f"the {name} is added", lambda: http("PUT", url, config)[0] in (200, 201))

    def add_lines(self) -> None:
        more = [f"line {len(self.lines) + n}" for n in range(LINES)]
        self.lines += more
        with self.source.open("a") as file:
            file.write("".join(f"{line}\n" for line in more))

    def append(self, worker: str) -> None:
        """Adds lines, and waits until the sink has them and the source has stored its position."""
        self.add_lines()
        last = self.lines[-1]
        self.stage.until(f"the sink has {last}", lambda: f"{last}\n" in self.sink.read_text())
        size = self.source.stat().st_size
        self.stage.until("the source's position is stored", lambda: position(worker) == size)
        # Connect promises each line at least once.
        copied = list(dict.fromkeys(self.sink.read_text().splitlines()))
        check(copied == self.lines, "the sink's lines differ from the source's")


def position(worker: str) -> int | None:
    offsets = http("GET", f"http://{worker}/connectors/source/offsets")[1].get("offsets")
    return offsets[0]["offset"]["position"] if offsets else None


def owner(worker: str, connector: str) -> str | None:
    """The worker that runs the connector's task, as far as `worker` knows."""
    tasks = http("GET", f"http://{worker}/connectors/{connector}/status")[1].get("tasks")
    return tasks[0]["worker_id"] if tasks and tasks[0]["state"] == "RUNNING" else None


def scenario(stage: Stage) -> None:
    copy = Copy(stage, stage.cluster("broker"))
    first = start_worker(stage, copy.topics)
    copy.add_connector(first, "source", {"file": str(copy.source), "topic": "lines"})
    copy.add_connector(first, "sink", {"file": str(copy.sink), "topics": "lines"})
    for _ in range(3):
        copy.append(first)
    stage.done("copied")

    stage.until("old positions are compacted away", lambda: has_gaps(copy.topics.read("offset")))
    stage.done("compacted")

    before = len(copy.topics.read("lines"))
    second = start_worker(stage, copy.topics)

    def owners() -> set[str | None]:
        return {owner(second, "source"), owner(second, "sink")}

    stage.until("each worker has a task", lambda: owners() == {first, second})
    stage.done("shared")

    # The first worker leads. The second one knows only what the compacted topics have told it.
    stage.kill(first)
    stage.until("the second worker has both tasks", lambda: owners() == {second})
    copy.append(second)
    since = {record.value.decode() for record in copy.topics.read("lines")[before:]}
    check(since == set(copy.lines[-LINES:]), "the source did not go on from its stored position")
    stage.done("worker-killed")


if __name__ == "__main__":
    main(scenario)
