"""The application of confluent-kafka, for ../undelete. ../README.md says what it does."""

import itertools
import os
import sys
import time

from confluent_kafka import Consumer, KafkaError, Message, Producer


def say(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def on_delivery(error: KafkaError | None, record: Message) -> None:
    number = record.value().decode()
    say(f"failed {number} {error}" if error else f"acked {number}")


def run(bootstrap: str, group: str, topic: str) -> None:
    settings = {"bootstrap.servers": bootstrap}
    producer = Producer(settings | {"enable.idempotence": True})
    consumer = Consumer(settings | {"group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    for number in map(str, itertools.count()):
        producer.produce(topic, number, number, on_delivery=on_delivery)
        producer.poll(0)
        for record in consumer.consume(1000, 0):
            # The client goes on by itself after an error, such as that the topic is missing.
            say(f"error {record.error()}" if record.error() else f"got {record.value().decode()}")
        time.sleep(0.005)


run(*sys.argv[1:])
