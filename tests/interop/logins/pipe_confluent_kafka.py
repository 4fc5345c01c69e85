"""The pipe of confluent-kafka."""

import sys
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from pipe import Login, key_and_value, main, show


def settings(login: Login) -> dict[str, object]:
    token = {"oauth_cb": lambda _: (login.token, time.time() + 3600)} if login.token else {}
    return login.for_librdkafka() | token | {"error_cb": lambda error: print(error, file=sys.stderr)}


def delivered(error: KafkaError | None, _: Message) -> None:
    if error:
        raise KafkaException(error)


def produce(login: Login, topic: str) -> None:
    producer = Producer(settings(login) | {"enable.idempotence": True})
    for key, value in map(key_and_value, sys.stdin.buffer):
        producer.produce(topic, value, key, on_delivery=delivered)
        producer.poll(0)
    producer.flush()


def consume(login: Login, topic: str, group: str, count: int) -> None:
    consumer = Consumer(settings(login) | {"group.id": group, "group.protocol": "consumer", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    for _ in range(count):
        message = consumer.poll()
        delivered(message.error(), message)
        show(message.partition(), message.offset(), message.key(), message.value())
    consumer.close()


main(produce, consume)
