"""Starts a broker on a release's data directories, and looks for all that was stored. `open` runs it:

    check.py COMMIT lone|three|backup|bucket|copy|logins FIRST_PORT

The nodes rise to the floor by themselves at their first start. It compares, aborts the open transaction, raises the level to the newest,
restarts and compares again. Then it uses the queues and the mirrored topic, if there are any. A restore aborts the transaction itself, so a
backup is compared once. The shape `bucket` is restored from the bucket alone, and `copy` from what `hutong backup` made. The releases
0.5.0 and 0.6.0 have stored other things, which level_5.py and level_6.py check.

Timeouts of transactions and backoffs have 31 bits, so those here have 23 days. After them the transaction is found aborted, only the
second comparison is made, and the jobs that were in their backoff must be delivered. So must each reminder, from its day on.
"""

import copy
import gzip
import json
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import level_4
import level_5
import level_6
from confluent_kafka import Producer
from nodes import HUTONG, SECONDS, Nodes, now, offline, wait
from stored import QUEUES, Stored, client, delivered, differences, everything, records, tool_as

# What is due within this many milliseconds may happen during the check, or not.
MARGIN = 3600_000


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
    nodes.tool("acl", "allow", "alice", "alter", "--cluster")
    tool_as(nodes, "alice", "cluster", "upgrade")
    nodes.tool("acl", "remove", "alice", "--cluster")


def wait_for_abort(nodes: Nodes) -> None:
    def is_stable(number: int) -> bool:
        return records(nodes, "payments", number, "read_committed")[-1][2] == "behind the open transaction"

    wait("the records behind the aborted transaction", lambda: is_stable(0) and is_stable(1))


def work_off(nodes: Nodes, group: str, topic: str, jobs: list[list[Any]]) -> Iterator[str]:
    """The share group must get the jobs that are due, each with the right number of its delivery, and no others."""
    began = now()
    unsure = [job for job, _, due in jobs if abs(due - began) < MARGIN]
    wanted = sorted([job, delivery] for job, delivery, due in jobs if due < began and job not in unsure)
    nodes.tool("group", "alter", group, "--config", "hutong.paused=false")
    found = delivered(nodes, group, topic, len(wanted), unsure)
    if found != wanted:
        yield f"jobs of {group}: {found}, not {wanted}"


def letters(nodes: Nodes) -> list[list[Any]]:
    # The topic gets more partitions by itself.
    count = len(nodes.ask("topic", "describe", "dlq.late")[0]["partitions"])
    headers = [dict(it[5]) for number in range(count) for it in records(nodes, "dlq.late", number, "read_committed")]
    return sorted([it["__dlq.errors.group"], int(it["__dlq.errors.offset"])] for it in headers)


def write_to_copy(nodes: Nodes) -> str | int:
    """The error, or the record's offset."""
    producer, outcomes = Producer(client(nodes, {"enable.idempotence": True})), []
    producer.produce("copied", "own", partition=0, on_delivery=lambda error, it: outcomes.append(error.name() if error else it.offset()))
    producer.flush(SECONDS)
    return outcomes[0] if outcomes else "no answer"


def use(nodes: Nodes, later: dict[str, Any], end_of_copy: int) -> Iterator[str]:
    """Using the queues and the copy shows what no description has."""
    nodes.tool("topic", "create", "dlq.late", "--config", "errors.deadletterqueue.group.enable=true", "--partitions", "2")
    for group, (topic, jobs) in later["jobs"].items():
        yield from work_off(nodes, group, topic, jobs)
    wait("the letters of the dying jobs", lambda: len(letters(nodes)) >= len(later["letters"]))
    found = {"letters": letters(nodes), "the copy": write_to_copy(nodes)}
    nodes.tool("mirror", "promote", "--all", "--force")
    found["the promoted copy"] = write_to_copy(nodes)
    wanted = {"letters": later["letters"], "the copy": "POLICY_VIOLATION", "the promoted copy": end_of_copy}
    yield from differences({"use": wanted}, {"use": found})


def restore(nodes: Nodes, shape: str, later: dict[str, Any]) -> Iterator[str]:
    if shape == "bucket":
        names = level_4.backups(nodes)
        yield from differences({"backups": {"the bucket": later["backups"]}}, {"backups": {"the bucket": names}})
        for name in names:
            offline("cluster", "verify", nodes.bucket, "--backup", name)
    nodes.restore(nodes.bucket if shape == "bucket" else nodes.work / shape)
    if shape == "copy":
        # Only the list of checksums knows that this line end wasn't there.
        with (nodes.work / "copy/hutong.json").open("a") as file:
            file.write("\n")
        if subprocess.run([HUTONG, "cluster", "verify", nodes.work / "copy"], capture_output=True).returncode != 1:
            yield "the list of checksums isn't used"


def check(work: Path, first_port: int, folder: Path, shape: str, wanted: Stored) -> Iterator[str]:
    unfinished, later = wanted.pop("open"), wanted.pop("later", {})
    is_backup = shape not in ("lone", "three")
    has_level_4 = "journals" in wanted
    nodes, archives = Nodes(work, first_port, shape), {shape}

    def found() -> Stored:
        return level_4.everything(nodes) if has_level_4 else everything(nodes, QUEUES if later else ())

    if has_level_4:
        nodes.options = ("--bucket", nodes.bucket)
        archives |= {"bucket", "mirror/source"}
    nodes.unpack(folder, *archives)
    try:
        if is_backup:
            yield from restore(nodes, shape, later)
        nodes.start()
        if not is_backup:
            if now() < unfinished["ends"] - MARGIN:
                yield from differences(wanted, found())
            else:
                print("the last transaction has timed out, so the first comparison is left out")
            # A new producer of its id aborts the open transaction, unless its timeout has done that.
            Producer(client(nodes, {"transactional.id": unfinished["id"]})).init_transactions(SECONDS)
        wait_for_abort(nodes)
        if not is_backup:
            raise_level(nodes)
            nodes.restart()
        yield from (f"after the abort, {line}" for line in differences(aborted(wanted), found()))
        if has_level_4:
            yield from level_4.mirror_again(nodes, later["places"])
        if later:
            yield from use(nodes, later, wanted["ends"]["copied/0"][1])
        if has_level_4:
            yield from level_4.use(nodes, later["ordered"], wanted["journals"], is_backup)
    finally:
        nodes.stop(signal.SIGKILL)


def count_records(expected: dict[str, Any]) -> int:
    if "rest" in expected:
        return sum(len(topic["records"]) for topic in expected["topics"].values())
    if "letters by user" in expected:
        return len(expected["letters by user"]["keeper"])
    return sum(map(len, expected.get("wanted", expected)["records"].values()))


def main(release: str, shape: str, port: str) -> None:
    folder = Path(__file__).parent / release
    name = shape if shape in ("three", "logins") else "lone"
    expected = json.loads(gzip.decompress((folder / f"{name}.json.gz").read_bytes()))
    check_release = {"7c5deea": level_5.check, "2de45db": level_6.check}.get(release, check)
    count = count_records(expected)
    is_right = True
    with tempfile.TemporaryDirectory() as work:
        for line in check_release(Path(work), int(port), folder, shape, expected):
            print(f"FAIL {release} {shape}: {line}", flush=True)
            is_right = False
    if not is_right:
        sys.exit(1)
    print(f"PASS {release} {shape}: {count} records, and all else that was stored")


main(*sys.argv[1:])
