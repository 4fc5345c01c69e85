"""The pipe of kafka-python."""

import itertools
import logging
import sys

from kafka import KafkaConsumer, KafkaProducer
from kafka.net.sasl.oauth import AbstractTokenProvider
from pipe import Login, key_and_value, main, show


def settings(login: Login) -> dict[str, object]:
    class Tokens(AbstractTokenProvider):
        def token(self) -> str:
            return login.token

    return login.as_keywords() | {"sasl_oauth_token_provider": Tokens()}


def produce(login: Login, topic: str) -> None:
    producer = KafkaProducer(**settings(login), enable_idempotence=True)
    answers = [producer.send(topic, value, key) for key, value in map(key_and_value, sys.stdin.buffer)]
    for answer in answers:
        answer.get()
    producer.close()


def consume(login: Login, topic: str, group: str, count: int) -> None:
    consumer = KafkaConsumer(topic, **settings(login), group_id=group, auto_offset_reset="earliest")
    # If this client joins before it knows the partitions, it assigns none, and stays without.
    consumer.partitions_for_topic(topic)
    for message in itertools.islice(consumer, count):
        show(message.partition, message.offset, message.key, message.value)
    consumer.commit()
    consumer.close()


logging.basicConfig(level=logging.ERROR)
main(produce, consume)
