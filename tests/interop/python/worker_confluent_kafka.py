"""The worker of confluent-kafka, for ../queues. ../README.md says what a worker does."""

import os
import sys

from confluent_kafka import AcknowledgeType, ShareConsumer


def work(bootstrap: str, group: str, topic: str) -> None:
    settings = {"bootstrap.servers": bootstrap, "group.id": group, "log_level": 2}
    consumer = ShareConsumer(settings | {"share.acknowledgement.mode": "explicit"})
    consumer.subscribe([topic])
    while True:
        for record in consumer.poll(1):
            number, failures = map(int, record.value().split())
            delivery = record.delivery_count()
            os.write(1, f"got {number} {delivery}\n".encode())
            done = AcknowledgeType.ACCEPT if delivery > failures else AcknowledgeType.RELEASE
            consumer.acknowledge(record, AcknowledgeType.REJECT if failures < 0 else done)


work(*sys.argv[1:])
