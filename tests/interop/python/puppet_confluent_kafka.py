"""The puppet of confluent-kafka. ../README.md has the commands."""

import sys

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition, libversion

SETTINGS = {"bootstrap.servers": sys.argv[1], "reconnect.backoff.max.ms": 500}
# When all brokers were down, librdkafka makes new handles for them, but would wait for the old one
# of the group's coordinator before it sends offsets.
if not libversion()[0].startswith("1."):
    SETTINGS["metadata.recovery.strategy"] = "none"
# With these, a producer notices if a topic is missing from the metadata only for a moment.
WATCHFUL = {"topic.metadata.refresh.interval.ms": 100, "topic.metadata.propagation.max.ms": 0}
WATCHFUL["metadata.max.age.ms"] = 900_000


def consumer(isolation: str, more: dict[str, object]) -> Consumer:
    settings = {"enable.auto.commit": False, "auto.offset.reset": "earliest"}
    settings |= {"isolation.level": isolation, "fetch.wait.max.ms": 100}
    return Consumer(SETTINGS | settings | more)


def show(message: Message) -> str:
    if message.error():
        raise KafkaException(message.error())
    return f"{message.partition()}:{message.offset()}:{message.value().decode()}"


class Puppet:
    def __init__(self) -> None:
        self.producers: dict[str, Producer] = {}

    def open(self, name: str, transactional_id: str, timeout: str) -> None:
        settings = {"transactional.id": transactional_id, "transaction.timeout.ms": timeout}
        settings |= WATCHFUL if name == "watchful" else {}
        self.producers[name] = Producer(SETTINGS | settings)
        self.producers[name].init_transactions()

    def join(self, name: str, id_: str, timeout: str, group: str, kind: str, topic: str) -> None:
        self.open(name, id_, timeout)
        classic = {"session.timeout.ms": 3000, "heartbeat.interval.ms": 300}
        settings = classic if kind == "classic" else {"group.protocol": kind}
        self.member = consumer("read_committed", {"group.id": group} | settings)
        self.member.subscribe([topic])

    def begin(self, name: str) -> None:
        self.producers[name].begin_transaction()

    def send(self, name: str, topic: str, partition: str, value: str) -> list[int]:
        reports = []
        producer = self.producers[name]
        producer.produce(topic, value, None, int(partition), lambda *it: reports.append(it))
        while not reports:
            producer.poll(0.1)
        error, message = reports[0]
        if error:
            raise KafkaException(error)
        return [message.offset()]

    def offsets(self, name: str) -> None:
        ends = {(it.topic(), it.partition()): it.offset() + 1 for it in self.polled}
        offsets = [TopicPartition(*partition, end) for partition, end in ends.items()]
        self.producers[name].send_offsets_to_transaction(offsets, self.polled_as)

    def commit(self, name: str) -> None:
        self.producers[name].commit_transaction()

    def abort(self, name: str) -> None:
        self.producers[name].abort_transaction()

    def poll(self, _name: str) -> list[str]:
        self.polled = self.member.consume(5, 0.2)
        self.polled_as = self.member.consumer_group_metadata()
        return [show(it) for it in self.polled]

    def read(self, topic: str, isolation: str, offset: str) -> list[str]:
        reader = consumer(isolation, {"group.id": "never-joined"})
        reader.assign([TopicPartition(topic, 0, int(offset))])
        shown = [show(reader.poll())]
        while not shown[-1].endswith(":end"):
            shown.append(show(reader.poll()))
        reader.close()
        return shown


puppet = Puppet()
for line in sys.stdin:
    command, *words = line.split()
    try:
        print("ok", *(getattr(puppet, command)(*words) or []), flush=True)
    except Exception as error:
        print("error", repr(error), repr(error.__cause__), flush=True)
