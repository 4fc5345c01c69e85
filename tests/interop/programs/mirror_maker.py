"""MirrorMaker 2 copies a compacted topic, its settings and a group's offsets to another cluster."""

from confluent_kafka import TopicPartition
from plan import check
from stage import Stage, main
from topics import COMPACT_SOON, Record, Topics, ends

KEYS = [b"key %d" % n for n in range(300)]
RETENTION_MS = "123456789"


def start(stage: Stage, east: Topics, west: Topics) -> None:
    settings = {
        "clusters": "east, west",
        "east.bootstrap.servers": east.bootstrap,
        "west.bootstrap.servers": west.bootstrap,
        "east->west.enabled": "true",
        "sync.group.offsets.enabled": "true",
        # Translate offsets exactly, not to within 100 records.
        "offset.lag.max": 0,
        # The rest only shortens waits.
        "plugin.discovery": "service_load",
        "west.offset.flush.interval.ms": 500,
        "emit.checkpoints.interval.seconds": 1,
        "sync.group.offsets.interval.seconds": 1,
        "refresh.groups.interval.seconds": 5,
        "refresh.topics.interval.seconds": 5,
    }
    prefixes = [f"{kind}.topic." for kind in ("checkpoints", "heartbeats", "offset-syncs")]
    prefixes += [f"{kind}.storage." for kind in ("config", "offset", "status")]
    settings |= {f"{prefix}replication.factor": stage.nodes for prefix in ["", *prefixes]}
    file = stage.properties("mirror", settings)
    stage.java("mirror", "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "west")


def content(records: list[Record]) -> list[tuple[int, bytes | None, bytes | None]]:
    """Without offsets and repeats, since MirrorMaker promises each record at least once."""
    return list(dict.fromkeys((it.partition, it.key, it.value) for it in records))


def table(records: list[Record]) -> dict[bytes | None, bytes | None]:
    return {it.key: it.value for it in records}


def commit_all(east: Topics) -> None:
    offsets = [TopicPartition("prices", *end) for end in ends(east.read("prices")).items()]
    east.consumer("readers").commit(offsets=offsets, asynchronous=False)


def scenario(stage: Stage) -> None:
    east, west = stage.cluster("east"), stage.cluster("west")
    east.create("orders", 3, {"retention.ms": RETENTION_MS})
    east.create("prices", 2, {"cleanup.policy": "compact"} | COMPACT_SOON)
    prices = [(key, b"%d" % n) for n, key in enumerate(KEYS * 5)]
    tombstones = [(key, None) for key in KEYS[:20]]
    east.write("prices", prices)
    east.write("prices", tombstones)
    east.write("orders", ((key, b"before") for key in KEYS))
    commit_all(east)
    # With gaps in the source, a record has another offset in each cluster.
    most = len(KEYS) + len(tombstones)
    stage.until("the source is compacted", lambda: len(east.read("prices")) <= most)

    def has_orders() -> bool:
        return content(west.read("east.orders")) == content(east.read("orders"))

    start(stage, east, west)
    stage.until("old orders are mirrored", has_orders)
    east.write("orders", ((key, b"after") for key in KEYS))
    stage.until("new orders are mirrored", has_orders)
    stage.done("records")

    expected = dict(prices + tombstones)
    stage.until("prices are mirrored", lambda: table(west.read("east.prices")) == expected)
    stage.done("compacted-topic")

    check(west.setting("east.prices", "cleanup.policy") == "compact", "the policy isn't mirrored")
    check(west.setting("east.orders", "retention.ms") == RETENTION_MS, "retention isn't mirrored")
    stage.done("settings")

    def is_translated() -> bool:
        return west.committed("readers", "east.prices") == ends(west.read("east.prices"))

    stage.until("the group is at the end of the copy, too", is_translated)
    stage.done("group-offsets")
    stage.until("there are heartbeats", lambda: west.read("heartbeats"))
    stage.done("heartbeats")


main(scenario)
