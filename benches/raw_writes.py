"""Prints the MB/s of direct writes to a file, up to their sync.

Usage: raw_writes.py FILE BYTES new|again|durable
  new      makes the file anew
  again    writes over its blocks
  durable  the same as a journal does it: four writes of 1 MiB at a time, each with O_DSYNC
"""

import mmap
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

# The flags, the bytes of a write, and how many are under way.
WAYS = {
    "new": (os.O_CREAT | os.O_TRUNC, 8 << 20, 1),
    "again": (0, 8 << 20, 1),
    "durable": (os.O_DSYNC, 1 << 20, 4),
}


def measure(path: str, size: int, way: str) -> float:
    flags, piece_bytes, threads = WAYS[way]
    # From huge pages, as the broker writes: dd gets half as much out of some disks.
    memory = mmap.mmap(-1, 8 << 20, flags=mmap.MAP_PRIVATE)
    memory.madvise(mmap.MADV_HUGEPAGE)
    memory.write(os.urandom(len(memory)))
    piece = memoryview(memory)[:piece_bytes]
    file = os.open(path, os.O_WRONLY | os.O_DIRECT | flags)
    os.fsync(file)

    def write(thread: int) -> int:
        places = range(thread * piece_bytes, size, threads * piece_bytes)
        return sum(os.pwrite(file, piece, at) for at in places)

    began = time.monotonic()
    with ThreadPoolExecutor(threads) as pool:
        written = sum(pool.map(write, range(threads)))
    os.fdatasync(file)
    return written / 1e6 / (time.monotonic() - began)


if __name__ == "__main__":
    if len(sys.argv) != 4 or not sys.argv[2].isdigit() or sys.argv[3] not in WAYS:
        sys.exit(__doc__)
    print(measure(sys.argv[1], int(sys.argv[2]), sys.argv[3]))
