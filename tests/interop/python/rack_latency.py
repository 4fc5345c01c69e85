"""Measures the time from a producer to a consumer, through the leader and through each rack.

Arguments: PROPERTIES TOPIC RACK...
"""

import statistics
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from pipe import Login

ROUNDS, RECORDS = 3, 100
# A librdkafka that was sent to a follower waits this long at most before it asks there.
WARM_UP_SECONDS = 1.5


def times(settings: dict[str, object], producer: Producer, topic: str, rack: str) -> list[float]:
    own = {"group.id": "latency", "client.rack": rack, "enable.auto.commit": False}
    consumer = Consumer(settings | own)
    # A slow consumer that looks for the end by itself may find it behind the first record.
    _, end = consumer.get_watermark_offsets(TopicPartition(topic, 0), 30)
    consumer.assign([TopicPartition(topic, 0, end)])
    consumer.poll(WARM_UP_SECONDS)
    taken = []
    for _ in range(RECORDS):
        time.sleep(0.007)
        began = time.perf_counter()
        producer.produce(topic, b"x")
        message = consumer.poll(30)
        taken.append(time.perf_counter() - began)
        assert message is not None and not message.error(), f"no record in rack '{rack}'"
    consumer.close()
    return taken


def main(properties: str, topic: str, *racks: str) -> None:
    settings = Login(properties).for_librdkafka()
    producer = Producer(settings | {"linger.ms": 0})
    producer.produce(topic, b"the topic has a leader")
    producer.flush(30)
    taken: dict[str, list[float]] = {rack: [] for rack in ("", *racks)}
    for _ in range(ROUNDS):
        for rack, own in taken.items():
            own += times(settings, producer, topic, rack)
    producer.flush()
    leader = statistics.median(taken.pop(""))
    ratios = (f"{statistics.median(own) / leader:.2f} in {rack}" for rack, own in taken.items())
    print(f"     median through the leader {1000 * leader:.2f} ms; times that:", ", ".join(ratios))


main(*sys.argv[1:])
