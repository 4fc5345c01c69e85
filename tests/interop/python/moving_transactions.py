"""Transactional producers write to partitions that move all the time. None may have to abort.

usage: moving_transactions.py HUTONG BOOTSTRAP MOVES
"""

import itertools
import json
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer

HUTONG, BOOTSTRAP, MOVES = sys.argv[1], sys.argv[2], int(sys.argv[3])
TOPIC, PARTITIONS, PRODUCERS = "moving", 2, 8
TIMEOUT_SECONDS = 120


def hutong(*words: str) -> str:
    command = [HUTONG, *words, "--bootstrap", BOOTSTRAP]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def produce(name: str, stop: threading.Event) -> list[int]:
    """Returns the committed numbers. Each partition gets all of them."""
    # Each record is a batch, so that several batches are under way when a partition arrives.
    producer = Producer(
        {
            "bootstrap.servers": BOOTSTRAP,
            "transactional.id": name,
            "linger.ms": 0,
            "batch.num.messages": 1,
            "retry.backoff.ms": 10,
            "topic.metadata.refresh.fast.interval.ms": 10,
        }
    )
    producer.init_transactions(TIMEOUT_SECONDS)
    committed: list[int] = []
    for transaction in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
        numbers = range(8 * transaction, 8 * transaction + 8)
        producer.begin_transaction()
        for number, partition in itertools.product(numbers, range(PARTITIONS)):
            producer.produce(TOPIC, f"{name} {number}", partition=partition)
            time.sleep(0.001)
        if transaction % 5 == 4:
            producer.flush(TIMEOUT_SECONDS)
            producer.abort_transaction(TIMEOUT_SECONDS)
        else:
            producer.commit_transaction(TIMEOUT_SECONDS)
            committed.extend(numbers)
    return committed


def move(partition: int) -> None:
    groups = [group["group"] for group in json.loads(hutong("cluster", "status", "--json"))["groups"][1:]]
    for group in itertools.islice(itertools.cycle(groups), MOVES // PARTITIONS):
        hutong("topic", "move", TOPIC, "-p", str(partition), "--to-group", str(group))


def read_committed() -> dict[tuple[int, str], list[int]]:
    found: dict[tuple[int, str], list[int]] = {}
    for line in hutong("consume", TOPIC, "--from", "beginning", "--until-end", "--format", r"%p %v\n").splitlines():
        partition, name, number = line.split()
        found.setdefault((int(partition), name), []).append(int(number))
    return found


def main() -> None:
    hutong("topic", "create", TOPIC, "--partitions", str(PARTITIONS))
    stop, names = threading.Event(), [f"writer-{number}" for number in range(PRODUCERS)]
    with ThreadPoolExecutor(PRODUCERS + PARTITIONS) as pool:
        producers = {name: pool.submit(produce, name, stop) for name in names}
        try:
            list(pool.map(move, range(PARTITIONS)))
        finally:
            stop.set()
    wanted = {(partition, name): producers[name].result() for partition in range(PARTITIONS) for name in names}
    # The last markers are written after their commits have returned.
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while read_committed() != wanted:
        if time.monotonic() > deadline:
            sys.exit("the partitions don't have each committed record once and in order")
        time.sleep(1)
    print(f"PASS confluent-kafka committed {sum(map(len, wanted.values()))} records through {MOVES} moves")


main()
