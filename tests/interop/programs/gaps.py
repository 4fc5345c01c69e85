"""Makes compacted topics with gaps of each shape, and has a client's pipe read them.

../compacted runs this as `make PROPERTIES`, and then as `read PROPERTIES CLIENT PIPE...`.
"""

import subprocess
import sys
import time

from confluent_kafka import Producer
from kafka import KafkaProducer
from pipe import Login
from plan import CODECS, check, wait_until
from topics import COMPACT_SOON, SECONDS, Topics

# A word is a batch, and a letter a record. Each x is replaced by the next x, and each K is kept.
# Batches lose their start, their end, their middle, everything and nothing. The last one is there
# because the newest batch need not be compacted.
BATCHES = "xxxx xxKK KKxx KxxK xxxx xxxx xKxKx KKKK xxKxx Kxxx xxx K".split()
LETTERS = "".join(BATCHES)
KEPT = [at for at, letter in enumerate(LETTERS) if letter == "K" or at == LETTERS.rindex("x")]
# A partition for each codec. librdkafka writes snappy bare, and others in Java's frames. kafkajs
# has only gzip built in.
TOPICS = {"all-codecs": [*CODECS, "framed-snappy"], "gzip": ["none", "gzip"]}


def record(partition: int, offset: int) -> tuple[bytes, bytes]:
    """Values repeat themselves, since a producer compresses only what gets smaller by it."""
    key = b"x" if LETTERS[offset] == "x" else b"K%d" % offset
    return key, b"%d-%d," % (partition, offset) * 5000


def expected(topic: str) -> list[tuple[int, int, bytes, bytes]]:
    return [(part, at, *record(part, at)) for part in range(len(TOPICS[topic])) for at in KEPT]


def fill(login: Login, topic: str, partition: int, codec: str) -> None:
    # The producers linger so long that only a flush ends a batch.
    if codec == "framed-snappy":
        settings = {"compression_type": "snappy", "linger_ms": 60_000, "batch_size": 1_000_000}
        producer = KafkaProducer(**login.as_keywords(), **settings)
        send = producer.send
    else:
        settings = {"compression.type": codec, "linger.ms": 60_000, "enable.idempotence": True}
        producer = Producer(login.for_librdkafka() | settings)
        producer.list_topics(topic)
        send = producer.produce
    offset = 0
    for batch in BATCHES:
        for _ in batch:
            key, value = record(partition, offset)
            send(topic, value, key, partition=partition)
            offset += 1
        producer.flush()
        # Kafka only compacts a segment once a later batch has begun the next one.
        time.sleep(0.005)
    producer.close()


def make(login: Login, topics: Topics, segment_ms: int = 1000) -> None:
    settings = COMPACT_SOON | {"cleanup.policy": "compact", "segment.ms": str(segment_ms)}
    for topic, codecs in TOPICS.items():
        topics.create(topic, len(codecs), settings)
        for partition, codec in enumerate(codecs):
            fill(login, topic, partition, codec)
    what = "the topics have only the last record of each key"
    wait_until(what, lambda: all(topics.read(it) == expected(it) for it in TOPICS), SECONDS)


def read(login: Login, topics: Topics, client: str, *pipe: str) -> None:
    topic = "gzip" if client == "kafkajs" else "all-codecs"
    starts = {
        "from-the-start": 0,
        "from-a-lost-start": len(BATCHES[0]) + 1,
        "from-a-lost-end": len("".join(BATCHES[:3])) - 1,
        "from-a-lost-batch": len("".join(BATCHES[:4])) + 1,
    }
    for step, start in starts.items():
        group, partitions = f"{client}-{step}", topics.partitions(topic)
        for partition in partitions:
            partition.offset = start
        if start:
            topics.consumer(group).commit(offsets=partitions, asynchronous=False)
        wanted = [b"%d\t%d\t%s\t%s" % it for it in expected(topic) if it[1] >= start]
        command = [*pipe, "consume", str(login.file), topic, group, str(len(wanted))]
        done = subprocess.run(command, capture_output=True, timeout=SECONDS)
        check(done.returncode == 0, f"{step}: {done.stderr.decode()[-2000:]}")
        lines = sorted(done.stdout.splitlines(), key=lambda line: line.split(b"\t")[0])
        check(lines == wanted, f"{step}: it has read {[line[:12] for line in lines]}")
        at_end = {it.partition: len(LETTERS) for it in partitions}
        check(topics.committed(group, topic) == at_end, f"{step}: it has not committed the end")
    print("PASS", client, *TOPICS[topic], *starts)


def main(action: str, properties: str, *arguments: str) -> None:
    login = Login(properties)
    topics = Topics(login.bootstrap, 1, login.for_librdkafka())
    {"make": make, "read": read}[action](login, topics, *arguments)


if __name__ == "__main__":
    main(*sys.argv[1:])
