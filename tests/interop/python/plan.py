"""What each Python client produces and must read back. ../README.md has the whole plan."""

import time

PARTITIONS = 4
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
SIZES = [1, 17, 100, 1_000, 5_000, 40_000, 200_000]
COUNT = 14  # records of one phase in one partition: each size twice, once repetitive and once noise


def make_noise(length):
    out, x = bytearray(), 12345
    for _ in range(length):
        x = (x * 1103515245 + 12345) & 0xFFFFFFFF
        out.append(x >> 16 & 0xFF)
    return bytes(out)


NOISE = make_noise(256 * 1024)


def record(client, phase, partition, seq):
    """The key and value of a record. Both follow from its client, phase, partition and number."""
    key = f"{client}|{phase}|{partition}|{seq}|".encode()
    size = SIZES[seq % len(SIZES)]
    body = NOISE[seq : seq + size] if seq % 2 else key * (size // len(key) + 1)
    return key, (key + body)[:size]


class Plan:
    """Keeps every record sent to each partition, so that the offset of the next one is known."""

    def __init__(self, client, topic):
        self.client, self.topic = client, topic
        self.steps = []
        self.sent = {p: [] for p in range(PARTITIONS)}
        # The record with offset n has the timestamp first_timestamp + n, in milliseconds.
        self.first_timestamp = int(time.time() * 1000) - 60_000

    def phase(self, name):
        """Yields the records of a phase, one for each partition in turn.

        Each is (partition, expected offset, key, value, timestamp).
        """
        for seq in range(COUNT):
            for partition, sent in self.sent.items():
                key, value = record(self.client, name, partition, seq)
                offset = len(sent)
                sent.append((key, value))
                yield partition, offset, key, value, self.first_timestamp + offset

    def end(self, partition):
        return len(self.sent[partition])

    def compare(self, partition, got, start=0):
        """Checks that `got` has every record of the partition from `start` on, once and in order.

        Each item of `got` is (offset, key, value).
        """
        sent = self.sent[partition]
        for i, (offset, key, value) in enumerate(got):
            want = start + i
            check(offset == want, f"partition {partition}: read offset {offset} where {want} belongs")
            check(want < len(sent), f"partition {partition}: offset {want} was never sent, key {key!r}")
            check(
                (key, value) == sent[want],
                f"partition {partition} offset {want}: read key {key!r} and {len(value or b'')} bytes, "
                f"sent key {sent[want][0]!r} and {len(sent[want][1])} bytes; they differ",
            )
        check(
            start + len(got) == len(sent),
            f"partition {partition}: read {len(got)} records from offset {start}, {len(sent) - start} were sent",
        )

    def seen_all(self, seen):
        """Whether a consumer group has read all records.

        `seen` has a set of offsets for each partition, since a group may read records again after a
        rebalance.
        """
        return all(seen[p] == set(range(self.end(p))) for p in self.sent)

    def done(self, step):
        self.steps.append(step)

    def passed(self):
        print(f"PASS {self.client} {' '.join(self.steps)}", flush=True)


class Failed(Exception):
    pass


def check(holds, message):
    if not holds:
        raise Failed(message)


def wait_until(what, condition, seconds=120):
    """Waits for a change that a client may see a moment later. Fails if it doesn't come in time."""
    deadline = time.monotonic() + seconds
    while not condition():
        check(time.monotonic() < deadline, f"not so after {seconds} s: {what}")
        time.sleep(0.1)


def main(client, run):
    """Runs run(plan, bootstrap) as a program with the arguments HOST:PORT TOPIC.

    It prints one PASS or FAIL line, and says the same with its exit code.
    """
    import sys
    import traceback

    plan = Plan(client, sys.argv[2])
    try:
        run(plan, sys.argv[1])
    except BaseException as error:  # also KeyboardInterrupt: say how far the test got
        if not isinstance(error, Failed):
            traceback.print_exc()
        print(f"FAIL {client} after [{' '.join(plan.steps)}]: {type(error).__name__}: {error}", flush=True)
        sys.exit(1)
    plan.passed()
