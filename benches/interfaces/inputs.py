"""Names and records of several kinds. Each run has new ones, so that no code is tuned to them."""

import base64
import json
import string
from collections.abc import Callable
from random import Random

# A file repeats a block of this size. That is larger than a batch, so compression gains nothing from it.
BLOCK_BYTES = 4_000_000


def words(random: Random, letters: str = string.ascii_lowercase) -> list[str]:
    return ["".join(random.choices(letters, k=random.randint(2, 11))) for _ in range(5000)]


def names(random: Random, count: int) -> list[str]:
    """Names as teams choose them: of different lengths, with common prefixes, and in no order."""
    some = words(random)
    return [f"{random.choice(some[:12])}.{'-'.join(random.choices(some, k=random.randint(1, 4)))}.{at}" for at in range(count)]


def documents(random: Random) -> Callable[[], str]:
    """JSON documents of about 200 bytes."""
    some = words(random)

    def line() -> str:
        user, items, at = random.choice(some), random.choices(some, k=random.randint(1, 15)), 1795336200000 + random.randrange(10**9)
        return json.dumps({"id": random.randrange(10**7), "user": user, "cents": random.randrange(99999), "items": items, "at": at})

    return line


def texts(random: Random) -> Callable[[], str]:
    """Prose of up to 30 kB in several scripts, with tabs, quotes and backslashes."""
    some = words(random) + words(random, "aäeéiñoößu")[:900] + words(random, "胡同北京路口")[:500] + ['"so"', "C:\\dir", "\t", "🙂"] * 40
    return lambda: " ".join(random.choices(some, k=random.randint(10, random.choice([100, 500, 4000]))))


def tiny(random: Random) -> Callable[[], str]:
    """Readings of a sensor."""
    return lambda: f"{random.gauss(1000, 300):.6f}"


def binary(random: Random) -> Callable[[], str]:
    """Objects for `produce --json`: binary values with keys and headers."""
    some = words(random)

    def line() -> str:
        value = base64.b64encode(b"\0" + random.randbytes(random.randint(20, 1000))).decode()
        headers = {"traceparent": random.randbytes(24).hex(), "source": random.choice(some)}
        return json.dumps({"key": random.choice(some), "value_base64": value, "headers": headers})

    return line


def write(path: str, line: Callable[[], str], megabytes: int) -> None:
    block = bytearray()
    while len(block) < min(BLOCK_BYTES, megabytes * 10**6):
        block += f"{line()}\n".encode()
    with open(path, "wb") as file:
        for _ in range(max(1, megabytes * 10**6 // BLOCK_BYTES)):
            file.write(block)
