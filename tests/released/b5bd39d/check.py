"""Starts a broker on the data directories beside this file, and looks for all that was stored.

    check.py path/to/hutong lone|three

It compares, aborts the open transaction, raises the level, restarts and compares again. A transaction's timeout has 31 bits, so the
open one has 23 days. After them it is found aborted, and only the second comparison is made.
"""

import copy
import gzip
import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import Producer
from nodes import Nodes
from stored import PASSWORDS, Stored, client, everything


def differences(wanted: Stored, found: Stored) -> Iterator[str]:
    for part, items in wanted.items():
        for name in sorted(items.keys() | found[part].keys()):
            right, seen = items.get(name), found[part].get(name)
            if right != seen and isinstance(right, list) and isinstance(seen, list):
                first = next((pair for pair in zip(seen, right, strict=False) if pair[0] != pair[1]), None)
                yield f"{part} of {name}: {len(seen)} for {len(right)}, first difference {first}"
            elif right != seen:
                yield f"{part} of {name}: {seen}, not {right}"


def aborted(wanted: Stored) -> Stored:
    """After the abort there is one more marker, and the records behind the open transaction can be read."""
    after = copy.deepcopy(wanted)
    del after["ids"]
    for name in ("payments/0", "payments/1"):
        after["ends"][name][1] += 1
        after["committed"][name].append(wanted["records"][name][-1])
    return after


def raise_level(nodes: Nodes) -> None:
    """With ACLs on, that takes a login. So a stored user gets the right for a moment."""
    password = nodes.work / "password"
    password.write_text(PASSWORDS["alice"])
    nodes.tool("acl", "allow", "alice", "alter", "--cluster")
    nodes.tool("cluster", "upgrade", "--user", "alice", "--password-file", str(password), at=nodes.with_login)
    nodes.tool("acl", "remove", "alice", "--cluster")


def main(hutong: str, shape: str) -> None:
    here = Path(__file__).parent
    wanted = json.loads(gzip.decompress((here / f"{shape}.json.gz").read_bytes()))
    unfinished = wanted.pop("open")
    is_young = time.time() * 1000 < unfinished["ends"]
    with tempfile.TemporaryDirectory() as work:
        subprocess.run(["tar", "--zstd", "--no-same-owner", "-xf", here / f"{shape}.tar.zst", "-C", work], check=True)
        nodes = Nodes(str(Path(hutong).resolve()), Path(work), shape)
        try:
            nodes.start()
            wrong = list(differences(wanted, everything(nodes))) if is_young else []
            # A new producer of its id aborts the open transaction, unless its timeout has done that.
            Producer(client(nodes, {"transactional.id": unfinished["id"]})).init_transactions(120)
            raise_level(nodes)
            time.sleep(2)
            nodes.restart()
            wrong += [f"after the abort, {it}" for it in differences(aborted(wanted), everything(nodes))]
        finally:
            nodes.stop(signal.SIGKILL)
    if wrong:
        sys.exit("\n".join(wrong))
    count, state = sum(map(len, wanted["records"].values())), "open" if is_young else "past its timeout"
    print(f"{shape}: all {count} records, the groups, users, ACLs, quotas and settings are there; the last transaction was {state}")


main(*sys.argv[1:])
