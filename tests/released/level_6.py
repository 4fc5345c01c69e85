"""Reads and uses what release 0.6.0 has stored: the trash, dead letters, times of arrival, the origins of settings, and schemas.

The shape `lone` was killed, and `backup` is its backup. `three` was formed at level 5 and raised. `logins` has a dead letter that only
the readers of its job's topic may read. The broker's clock is set to six days after the data was written. Release 0.6.0 counts none of
so long a stop. So the trash, and records with a retention of an hour, must still be there.
"""

import json
import os
import signal
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from confluent_kafka import ConsumerGroupTopicPartitions, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from level_5 import DAY, Described, described, patiently, records, split, succeeds
from nodes import HUTONG, SECONDS, Nodes, now, offline, wait
from stored import Stored, client, differences

# How far a node's port for the registry lies behind its first port.
REGISTRY_PORT = 6


class RegistryNodes(Nodes):
    """Nodes with two shards and a schema registry, and without logins."""

    def folders(self) -> list[str]:
        return ["d"] if self.is_lone else [f"cluster/{node}" for node in self.ids]

    def options_of(self, node: int) -> list[str]:
        common = ["--shards", "2", "--registry", self.address(node, REGISTRY_PORT)]
        if self.is_lone:
            return [*common, "--listen", self.address(node), "--bucket", self.bucket]
        return [*common, "--node-id", str(node), "--cluster-id", "old", "--peers", self.peers()]

    def has_placed_leaders(self) -> bool:
        return set(self.leaders()) == set(self.ids)


class LoginNode(Nodes):
    """A lone node that only takes clients with a login."""

    def folders(self) -> list[str]:
        return ["logins"]

    def options_of(self, node: int) -> list[str]:
        return ["--listeners", f"SASL_PLAINTEXT://{self.address(node)}", "--shards", "1"]


def differ(what: str, wanted: dict[str, Any], found: dict[str, Any]) -> Iterator[str]:
    return differences({what: wanted}, {what: found})


def attempt(nodes: Nodes, *command: str) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail."""
    return subprocess.run([HUTONG, *command, "--bootstrap", nodes.at], input="", capture_output=True, text=True, timeout=SECONDS)


def clock(nodes: Nodes) -> int:
    """The time that the nodes' clocks show."""
    return now() + 1000 * nodes.seconds_ahead


def registry(method: str, path: str, body: object = None) -> Any:  # noqa: ANN401
    """The answer of the schema registry, or the code of its error."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
    request = urllib.request.Request(os.environ["HUTONG_REGISTRY_URL"] + path, data, headers, method=method)

    def ask() -> tuple[int, Any]:
        try:
            return 200, json.load(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=SECONDS))
        except urllib.error.HTTPError as error:
            return error.code, error.read()

    def answer() -> object:
        status, content = ask()
        assert status < 500, (path, content)
        return content if status == 200 else json.loads(content)["error_code"]

    return patiently(answer)


def like(wanted: object, found: object) -> Any:  # noqa: ANN401
    """Leaves out the fields that a later release has added."""
    if isinstance(wanted, dict) and isinstance(found, dict):
        return {key: like(value, found.get(key)) for key, value in wanted.items()}
    if isinstance(wanted, list) and isinstance(found, list) and len(wanted) == len(found):
        return [like(*pair) for pair in zip(wanted, found, strict=True)]
    return found


def offsets(admin: AdminClient, group: str, partitions: Described) -> dict[tuple[str, int], list[Any]]:
    """Offset and metadata, by partition. Each partition is named, since a group has no commit in an added one."""
    asked = ConsumerGroupTopicPartitions(group, [TopicPartition(*split(name)) for name in partitions])
    found = admin.list_consumer_group_offsets([asked], request_timeout=SECONDS)[group].result().topic_partitions
    return {(part.topic, part.partition): [part.offset, part.metadata or ""] for part in found if part.offset >= 0}


def queues(nodes: Nodes, groups: list[str]) -> dict[str, list[dict[str, Any]]]:
    """The queues of each share group, which must all be served."""
    found = {group["group"]: group["partitions"] for group in nodes.ask("group", "describe", *groups)} if groups else {}
    assert all(queue["dead"] is not None for own in found.values() for queue in own), "a queue isn't served"
    return found


def look_at(nodes: Nodes, wanted: Stored) -> Stored:
    """What topics hold, and where their groups are. `wanted` only says which topics, settings and groups to look at."""
    topics, partitions = described(nodes, *wanted)
    admin = AdminClient(client(nodes))
    held = records(nodes, partitions, "read_uncommitted")
    groups = {group for topic in wanted.values() for group in topic["offsets"]}
    committed = {group: offsets(admin, group, partitions) for group in groups}
    shares = patiently(partial(queues, nodes, sorted({group for topic in wanted.values() for group in topic["queues"]})))
    found = {}
    for name, topic in topics.items():
        own = topic["partitions"]
        found[name] = {
            "id": topic["id"],
            "ends": [[part["earliest"], part["latest"]] for part in own],
            "settings": {key: topic["configs_in_effect"].get(key, {}).get("value") for key in wanted[name]["settings"]},
            "records": [[part["partition"], *record] for part in own for record in held[f"{name}/{part['partition']}"]],
            "brokers": [part["replicas"] for part in own] if wanted[name]["brokers"] else None,
            "copies": [len(part["replicas"]) for part in own] if wanted[name]["copies"] else None,
            "offsets": {group: [committed[group].get((name, part["partition"])) for part in own] for group in wanted[name]["offsets"]},
            "queues": {
                group: [[queue[key] for key in ("partition", "start", "lag", "dead")] for queue in shares[group] if queue["topic"] == name]
                for group in wanted[name]["queues"]
            },
        }
    return found


def letters(nodes: Nodes, group: str) -> dict[str, list[Any]]:
    """Where a share group's dead letters go, and those that weren't sent back."""
    jobs = nodes.ask("group", "jobs", group, "--count", "100")
    unsent = sorted([letter["topic"], letter["partition"], letter["offset"]] for letter in jobs["letters"])
    return {"topics": sorted(jobs["letter_topics"]), "unsent": unsent}


def the_rest(nodes: Nodes, wanted: Stored) -> Stored:
    """All that doesn't belong to one topic."""
    settings = nodes.ask("cluster", "config", "list")
    deleted = nodes.ask("topic", "list", "--deleted")
    names = [topic["name"] for topic in nodes.ask("topic", "list")]
    return {
        "names": {"topics": sorted(name for name in names if not name.startswith(("_", "witness")))},
        "trash": {topic["id"]: [topic[key] for key in ("name", "partitions", "records", "deleted_at_ms")] for topic in deleted},
        "settings": {key: settings[key]["value"] for key in wanted["settings"]},
        "letters": {group: letters(nodes, group) for group in wanted["letters"]},
        "schemas": {path: like(answer, registry("GET", path)) for path, answer in wanted["schemas"].items()},
        "decoded": {
            topic: sorted(map(json.loads, nodes.tool("consume", topic, "--until-end", "--decode=value").splitlines()), key=str)
            for topic in wanted["decoded"]
        },
    }


def compare(nodes: Nodes, topics: Stored, rest: Stored) -> Iterator[str]:
    found = the_rest(nodes, rest)
    yield from differences(rest, found)
    existing = {name: topic for name, topic in topics.items() if name in found["names"]["topics"]}
    for name, topic in look_at(nodes, existing).items():
        # A topic that gets another name gets another id. One for dead letters may get more partitions by itself.
        topic["id"] = topics[name]["id"] and topic["id"]
        if name.startswith("dlq."):
            del topic["ends"][len(topics[name]["ends"]) :]
        for what, value in topic.items():
            yield from differ(what, {name: topics[name][what]}, {name: value})


def let_retention_run(nodes: Nodes, name: str) -> None:
    """Returns when retention has deleted records on all shards, so it had its chance to delete too much."""
    nodes.tool("topic", "create", name, "--partitions", "12", "--config", "retention.ms=1", "--config", "hutong.trash.ms=0")
    producer = Producer(client(nodes))
    for number in range(12):
        producer.produce(name, "record", partition=number, timestamp=clock(nodes))
    producer.flush(SECONDS)
    wait("retention", lambda: all(part["earliest"] > 0 for part in described(nodes, name)[1].values()))
    time.sleep(1)


def undelete(nodes: Nodes, topics: Stored, rest: Stored, trash: list[dict[str, Any]]) -> None:
    """Brings back all of the trash, and changes what is expected."""
    for deleted in trash:
        name = deleted["as"] or deleted["name"]
        options = ["--as", name] if deleted["as"] else []
        if deleted["replace"]:
            options.append("--replace")
            topics[f"{name}.replaced"] = topics[name] | {"id": None}
        nodes.tool("topic", "undelete", deleted["name"], "--id", deleted["trash id"], *options)
        topics[name] = deleted["held"] | ({"id": None} if deleted["as"] else {})
    rest["trash"] = {}
    rest["names"] = {"topics": sorted(topics)}


def reject_jobs(nodes: Nodes, topics: Stored, jobs: list[list[str]]) -> Iterator[str]:
    """The fresh jobs die, and no others. Their dead letters go where the earlier ones went, and the counts continue."""
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda job: nodes.tool("consume", job[1], "--queue", job[0], "--until-end", "--exec", "exit 65"), jobs))
    found = look_at(nodes, {name: topics[name] for job in jobs for name in job[1:]})
    for group, topic, letter_topic in jobs:
        number, start, lag, dead = topics[topic]["queues"][group][0]
        new = [record for record in found[letter_topic]["records"] if record not in topics[letter_topic]["records"]]
        wanted = {
            "queue": [[number, topics[topic]["ends"][0][1], 0, dead + lag]],
            "new letters": sorted(record[3] for record in topics[topic]["records"] if record[1] >= start),
        }
        values = sorted(record[3] for record in new if dict(record[5])["__dlq.errors.topic"] == topic)
        yield from differ(f"{group} at {topic}", wanted, {"queue": found[topic]["queues"][group], "new letters": values})


def write(nodes: Nodes, topics: Stored, checked: dict[str, list[list[Any]]]) -> Iterator[str]:
    """Writes to each partition. The topics that check their records get good and bad ones."""
    wanted: dict[str, Any] = {}
    found: dict[str, Any] = {}

    def note(what: str, error: KafkaError | None, message: Message) -> None:
        found[what] = error.name() if error else message.offset()

    producer = Producer(client(nodes, {"enable.idempotence": True}))
    for name, topic in topics.items():
        if name.startswith("dlq.") or name in checked:
            continue
        for number, (_, end) in enumerate(topic["ends"]):
            wanted[f"{name}/{number}"] = end
            producer.produce(name, "new", "new", number, on_delivery=partial(note, f"{name}/{number}"), timestamp=clock(nodes))
    producer.flush(SECONDS)
    producer = Producer(client(nodes))
    for name, examples in checked.items():
        for what, key, value, outcome in examples:
            wanted[f"{name}, {what}"] = outcome
            on_delivery = partial(note, f"{name}, {what}")
            producer.produce(name, bytes.fromhex(value), bytes.fromhex(key), 0, on_delivery=on_delivery, timestamp=clock(nodes))
            producer.flush(SECONDS)
    yield from differ("the next offset", wanted, found)


def register(later: dict[str, Any]) -> Iterator[str]:
    wanted = {what: outcome for what, *_, outcome in later["registrations"]}
    found = {what: registry(*request) for what, *request, _ in later["registrations"]}
    yield from differ("the registry's answer", wanted, like(wanted, found))
    new = registry("POST", "/subjects/new-in-the-check/versions", {"schema": '{"type":"fixed","name":"New","size":3}'})
    if not isinstance(new, dict) or new["id"] in later["ids"]:
        yield f"a new schema gets no unused id: {new}"


def use(nodes: Nodes, topics: Stored, later: dict[str, Any]) -> Iterator[str]:
    """Using the data shows what no description has."""
    yield from reject_jobs(nodes, topics, later["jobs"])
    yield from write(nodes, topics, later["checked"])
    deletions = {name: attempt(nodes, "topic", "delete", name).returncode for name in later["protected"]}
    yield from differ("a deletion", dict.fromkeys(deletions, 1), deletions)
    yield from register(later)
    # A topic that takes a purged one's name begins empty, and above its leader epochs.
    for name in later["purged"]:
        nodes.tool("topic", "create", name, "--partitions", "1")
    for name, part in described(nodes, *later["purged"])[1].items():
        if part["latest"] != 0 or part["leader_epoch"] <= later["purged"][split(name)[0]]:
            yield f"{name} begins at offset {part['latest']} with leader epoch {part['leader_epoch']}"


def check_data(nodes: Nodes, is_backup: bool, expected: dict[str, Any]) -> Iterator[str]:
    topics = expected["topics"]
    rest = expected["rest"]
    later = expected["later"]
    if is_backup:
        # The backup's place has copies of the packs, and becomes the bucket.
        (nodes.work / "backup").rename(nodes.work / "bucket")
        nodes.restore(nodes.bucket)
    else:
        # Only the stored origins say that a shorter option replaces an option's value, and that a longer one doesn't replace a
        # command's. A restore forgets which values were options.
        rest["settings"] |= {key: later["options"][key] for key in later["from options"]}
    nodes.options = tuple(word for key, value in later["options"].items() for word in ("--set", f"{key}={value}"))
    nodes.start()
    let_retention_run(nodes, "witness-1")
    yield from (f"at the first start, {line}" for line in compare(nodes, topics, rest))
    undelete(nodes, topics, rest, later["trash"])
    patiently(partial(nodes.tool, "cluster", "upgrade"))
    for other in nodes.ids[1:]:
        words = ("journal", "verify", "--node", nodes.address(1), "--against", nodes.address(other))
        wait(f"equal journals of the nodes 1 and {other}", partial(succeeds, *words))
    nodes.stop(signal.SIGTERM)
    for folder in nodes.folders():
        offline("journal", "verify", nodes.work / folder)
    nodes.start()
    let_retention_run(nodes, "witness-2")
    yield from (f"after undeleting and a restart, {line}" for line in compare(nodes, topics, rest))
    yield from use(nodes, topics, later)


def check_logins(nodes: Nodes, wanted: dict[str, Any]) -> Iterator[str]:
    """Compares what each user gets of the dead letters."""
    nodes.start()
    found: dict[str, Any] = {}
    password = nodes.work / "password"
    for user in wanted:
        password.write_text(f"test-password-of-{user}")
        done = attempt(nodes, "consume", "dlq.workers", "--until-end", "--user", user, "--password-file", str(password))
        failure = "refused" if "AUTHORIZATION" in done.stderr else done.stderr
        found[user] = failure if done.returncode else done.stdout.split()
    yield from differ("the letters", wanted, found)


def check(work: Path, first_port: int, folder: Path, shape: str, expected: dict[str, Any]) -> Iterator[str]:
    nodes = (LoginNode if shape == "logins" else RegistryNodes)(work, first_port, shape)
    nodes.unpack(folder, *(("lone", "lone/bucket") if shape == "lone" else (shape,)))
    nodes.set_clock(expected["written"] + 6 * DAY)
    os.environ["HUTONG_TEST_TIMINGS"] = "retention=500"
    os.environ["HUTONG_REGISTRY_URL"] = f"http://{nodes.address(nodes.ids[0], REGISTRY_PORT)}"
    try:
        if shape == "logins":
            yield from check_logins(nodes, expected["letters by user"])
        else:
            yield from check_data(nodes, shape == "backup", expected)
    finally:
        nodes.stop(signal.SIGKILL)
