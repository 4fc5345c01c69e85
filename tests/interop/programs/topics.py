"""Writes and reads topics with confluent-kafka, to feed a program and to check what it did."""

import time
from collections.abc import Callable, Iterable
from typing import NamedTuple, TypeVar

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from plan import check, wait_until

# How long any one thing may take. Only a test that fails waits that long.
SECONDS = 240
# With Kafka's defaults, a small topic is first compacted after a week.
COMPACT_SOON = {"segment.ms": "1000", "min.cleanable.dirty.ratio": "0"}
# How long one question may take.
ASK_SECONDS = 10

T = TypeVar("T")


def patiently(ask: Callable[[int], T]) -> T:
    """Asks again if the broker that got the question was killed, or coordinates no more."""
    deadline = time.monotonic() + SECONDS
    while True:
        try:
            return ask(ASK_SECONDS)
        except KafkaException as error:
            passes = error.args[0].code() in (KafkaError._TIMED_OUT, KafkaError.NOT_COORDINATOR)
            if not passes or time.monotonic() > deadline:
                raise
            time.sleep(0.1)


class Record(NamedTuple):
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None


def record_of(it: Message) -> Record:
    return Record(it.partition(), it.offset(), it.key(), it.value())


class Topics:
    """The topics of one cluster."""

    def __init__(
        self, bootstrap: str, replicas: int, login: dict[str, object] | None = None
    ) -> None:
        self.bootstrap = bootstrap
        self.replicas = replicas
        self.settings = {"bootstrap.servers": bootstrap, "log_level": 2} | (login or {})
        self.settings["reconnect.backoff.max.ms"] = 500
        self.admin = AdminClient(self.settings)
        self.consumers: dict[tuple[str, bool], Consumer] = {}

    def consumer(self, group: str = "check", committed: bool = True) -> Consumer:
        if (group, committed) not in self.consumers:
            settings = {
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "check.crcs": True,
            }
            settings |= {
                "group.id": group,
                "fetch.wait.max.ms": 20,
                "auto.offset.reset": "earliest",
                "isolation.level": "read_committed" if committed else "read_uncommitted",
            }
            self.consumers[group, committed] = Consumer(self.settings | settings)
        return self.consumers[group, committed]

    def create(self, topic: str, partitions: int, config: dict[str, str] | None = None) -> None:
        new = NewTopic(topic, partitions, self.replicas, config=config or {})

        def is_created() -> bool:
            error = self.admin.create_topics([new])[topic].exception()
            code = error and error.args[0].code()
            # After a kill the controller moves, and an attempt that failed may have worked.
            if code in (KafkaError.NOT_CONTROLLER, KafkaError._TRANSPORT):
                return False
            check(code in (None, KafkaError.TOPIC_ALREADY_EXISTS), f"creating {topic}: {error}")
            return True

        wait_until(f"{topic} is created", is_created, SECONDS)
        wait_until(f"{topic} is listed", lambda: self.partitions(topic), SECONDS)

    def partitions(self, topic: str) -> list[TopicPartition]:
        # Asking for a topic by its name would create it.
        found = patiently(lambda seconds: self.admin.list_topics(timeout=seconds)).topics.get(topic)
        numbers = sorted(found.partitions) if found else []
        return [TopicPartition(topic, number, OFFSET_BEGINNING) for number in numbers]

    def setting(self, topic: str, name: str) -> str:
        resource = ConfigResource("topic", topic)
        return self.admin.describe_configs([resource])[resource].result()[name].value

    def write(self, topic: str, pairs: Iterable[tuple[bytes | None, bytes | None]]) -> None:
        producer = Producer(self.settings | {"enable.idempotence": True})
        errors = []
        for key, value in pairs:
            producer.produce(topic, value, key, on_delivery=lambda error, _: errors.append(error))
        check(producer.flush(SECONDS) == 0, f"records for {topic} are not acknowledged")
        check(not any(errors), f"{topic} refuses records: {set(map(str, errors))}")

    def read(
        self, topic: str, committed: bool = True, shape: Callable[[Message], T] = record_of
    ) -> list[T]:
        """All records, by partition and offset. A topic that isn't there yet has none."""
        consumer, partitions = self.consumer(committed=committed), self.partitions(topic)
        consumer.assign(partitions)
        records, unread = [], {it.partition for it in partitions}
        deadline = time.monotonic() + SECONDS
        while unread:
            check(time.monotonic() < deadline, f"partitions {unread} of {topic} have no end")
            if (it := consumer.poll(1)) is None:
                continue
            if not it.error():
                records.append(it)
            elif it.error().code() == KafkaError._PARTITION_EOF:
                unread.discard(it.partition())
            # One node may hear of a new topic later than another.
            elif it.error().code() != KafkaError.UNKNOWN_TOPIC_OR_PART:
                raise KafkaException(it.error())
        consumer.unassign()
        return [shape(it) for it in sorted(records, key=Message.partition)]

    def latest(self, topic: str, committed: bool) -> dict[int, int] | None:
        """The last stable offsets or the high watermarks. None while a leader is missing."""
        ask = self.consumer(committed=committed).get_watermark_offsets
        try:
            return {it.partition: ask(it, 5)[1] for it in self.partitions(topic)}
        except KafkaException:
            return None

    def is_stable(self, topic: str) -> bool:
        """Whether the topic is known to have no open transaction."""
        stable = self.latest(topic, committed=True)
        return bool(stable) and stable == self.latest(topic, committed=False)

    def committed(self, group: str, topic: str) -> dict[int, int]:
        consumer, partitions = self.consumer(group), self.partitions(topic)
        found = patiently(lambda seconds: consumer.committed(partitions, seconds))
        return {it.partition: it.offset for it in found if it.offset > 0}


def ends(records: list[Record]) -> dict[int, int]:
    """For each partition, the offset after its last record."""
    return {record.partition: record.offset + 1 for record in records}


def has_gaps(records: list[Record]) -> bool:
    return len(records) < sum(ends(records).values())
