"""Reads all that a cluster has stored, as clients see it. Needs confluent-kafka."""

import hashlib
import json
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, ShareConsumer, TopicPartition
from confluent_kafka.admin import (
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ConfigResource,
    ConfigSource,
    ResourcePatternType,
    ResourceType,
)
from nodes import SECONDS, Nodes, T, wait

PASSWORDS = {name: f"test-password-of-{name}" for name in ("alice", "bob", "keeper")}
GROUPS = ("classic-group", "new-group", "in-transactions")
QUEUES = ("workers-1", "workers-3", "no-letters-1", "no-letters-3", "from-4")
LOGINS = (("alice", "SCRAM-SHA-256"), ("alice", "SCRAM-SHA-512"), ("bob", "SCRAM-SHA-512"), ("bob", "SCRAM-SHA-256"))

# Each part of what is stored, by the names of its items.
Stored = dict[str, dict[str, Any]]


def differences(wanted: Stored, found: Stored) -> Iterator[str]:
    for part, items in wanted.items():
        for name in sorted(items.keys() | found[part].keys()):
            right, seen = items.get(name), found[part].get(name)
            if right != seen and isinstance(right, list) and isinstance(seen, list):
                first = next((pair for pair in zip(seen, right, strict=False) if pair[0] != pair[1]), None)
                yield f"{part} of {name}: {len(seen)} for {len(right)}, first difference {first}"
            elif right != seen:
                yield f"{part} of {name}: {seen}, not {right}"


def client(nodes: Nodes, more: dict[str, Any] | None = None) -> dict[str, Any]:
    return {"bootstrap.servers": nodes.at, "log_level": 0} | (more or {})


def tool_as(nodes: Nodes, user: str, *command: str) -> None:
    password = nodes.work / "password"
    password.write_text(PASSWORDS[user])
    nodes.tool(*command, "--user", user, "--password-file", str(password), at=nodes.with_login)


def from_leader(ask: Callable[..., T], *arguments: object) -> T:
    """Follows a leader that moves, where librdkafka doesn't. A busy machine causes elections."""

    def answer() -> list[T]:
        try:
            return [ask(*arguments, SECONDS)]
        except KafkaException as error:
            if error.args[0].code() in (KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError.LEADER_NOT_AVAILABLE, KafkaError.NOT_COORDINATOR):
                return []
            raise

    return wait("a leader", answer)[0]


def text(data: bytes | None) -> str | None:
    """Long values are known by their hash."""
    if data is None:
        return None
    return data.decode("latin1") if len(data) < 1000 else f"{len(data)} bytes {hashlib.sha256(data).hexdigest()[:16]}"


def records(nodes: Nodes, topic: str, partition: int, isolation: str) -> list[list[Any]]:
    """Offset, key, value, kind of time, time and headers of each record."""
    settings = {"group.id": "check", "enable.auto.commit": False, "enable.partition.eof": True, "isolation.level": isolation}
    reader = Consumer(client(nodes, settings | {"check.crcs": True, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 20}))
    reader.assign([TopicPartition(topic, partition, -2)])
    found = []
    while (it := reader.poll(SECONDS)) is not None and not it.error():
        headers = [[name, text(value)] for name, value in it.headers() or []]
        found.append([it.offset(), text(it.key()), text(it.value()), *it.timestamp(), headers])
    if it is None or it.error().code() != KafkaError._PARTITION_EOF:
        found.append(["no end", it and it.error().name(), None])
    reader.close()
    return found


def messages(nodes: Nodes, partitions: Iterable[tuple[str, int]], isolation: str) -> list[Message]:
    """Reads many partitions to their ends with one consumer."""
    settings = {"group.id": "check", "enable.auto.commit": False, "enable.partition.eof": True, "isolation.level": isolation}
    reader = Consumer(client(nodes, settings | {"check.crcs": True, "fetch.wait.max.ms": 20}))
    found, unfinished = [], set(partitions)
    reader.assign([TopicPartition(topic, number, -2) for topic, number in unfinished])
    while unfinished:
        message = reader.poll(SECONDS)
        assert message is not None, f"{len(unfinished)} partitions have no end, such as {min(unfinished)}"
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            unfinished.discard((message.topic(), message.partition()))
        else:
            found.append(message)
    reader.close()
    return found


def delivered(nodes: Nodes, group: str, topic: str, count: int, ignored: Collection[str] = ()) -> list[list[Any]]:
    """The jobs that a share group still gets, each with the number of its delivery. It waits for `count` jobs."""
    worker = ShareConsumer(client(nodes, {"group.id": group}))
    worker.subscribe([topic])
    found, seen, until = [], set(), time.monotonic() + SECONDS
    while time.monotonic() < until:
        for job in worker.poll(0.5):
            # A new leader may repeat deliveries.
            if text(job.value()) not in ignored and (nodes.is_lone or job.offset() not in seen):
                found.append([text(job.value()), job.delivery_count()])
            seen.add(job.offset())
        if len(found) >= count:
            # A job too many gets a moment to show up.
            until = min(until, time.monotonic() + 2)
    worker.close()
    return sorted(found)


def offsets(nodes: Nodes, group: str) -> list[list[Any]]:
    member = Consumer(client(nodes, {"group.id": group, "enable.auto.commit": False, "isolation.level": "read_uncommitted"}))
    found = from_leader(member.committed, [TopicPartition("orders", number) for number in range(4)])
    member.close()
    return [[it.offset, it.metadata or ""] for it in found]


def queue(nodes: Nodes, group: str) -> list[list[Any]]:
    """Topic, start, and how many records are unfinished and dying. With a filter, the first count depends on what the broker has seen."""
    partitions = nodes.ask("group", "describe", group)[0]["partitions"]
    return [[it["topic"], it["start"], it["lag"] if group.startswith("workers") else None, it["dying"]] for it in partitions]


def topics_seen(nodes: Nodes, user: str, mechanism: str) -> list[str] | str:
    errors: list[KafkaError] = []
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": PASSWORDS[user]}
    admin = AdminClient(client(nodes, login | {"bootstrap.servers": nodes.with_login, "error_cb": errors.append}))

    def answer() -> list[list[str] | str]:
        try:
            return [sorted(admin.list_topics(timeout=3).topics)]
        except KafkaException:
            admin.poll(0)
            return ["refused" for it in errors if it.code() == KafkaError._AUTHENTICATION and "Disconnected" not in it.str()]

    return wait(f"an answer to {user}", answer)[0]


def settings_of(admin: AdminClient, kind: ResourceType, name: str, *sources: ConfigSource) -> dict[str, str]:
    (described,) = admin.describe_configs([ConfigResource(kind, name)]).values()
    return {key: it.value for key, it in sorted(described.result(SECONDS).items()) if ConfigSource(it.source) in sources}


def of_topics(nodes: Nodes, admin: AdminClient, without: str) -> Stored:
    found: Stored = {part: {} for part in ("records", "committed", "ends", "settings")}
    reader = Consumer(client(nodes, {"group.id": "check", "isolation.level": "read_uncommitted"}))
    for topic, about in sorted(admin.list_topics(timeout=SECONDS).topics.items()):
        if topic == without:
            continue
        found["settings"][topic] = settings_of(admin, ResourceType.TOPIC, topic, ConfigSource.DYNAMIC_TOPIC_CONFIG)
        for number in sorted(about.partitions):
            name = f"{topic}/{number}"
            found["records"][name] = records(nodes, topic, number, "read_uncommitted")
            found["ends"][name] = list(from_leader(reader.get_watermark_offsets, TopicPartition(topic, number)))
            if topic in ("payments", "prices", "copied", "events"):
                found["committed"][name] = records(nodes, topic, number, "read_committed")
    reader.close()
    return found


def of_access(nodes: Nodes, admin: AdminClient) -> Stored:
    users = admin.describe_user_scram_credentials().result(SECONDS).items()
    every = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY)
    acls = [
        [it.restype.name, it.name, it.resource_pattern_type.name, it.principal, it.host, it.operation.name, it.permission_type.name]
        for it in admin.describe_acls(every).result(SECONDS)
    ]
    quotas = nodes.ask("quota", "list")
    return {
        "users": {name: sorted([it.mechanism.name, it.iterations] for it in user.scram_credential_infos) for name, user in users},
        "acls": {"all": sorted(acls)},
        "quotas": {"all": sorted(quotas, key=lambda it: json.dumps(it, sort_keys=True))},
        "sees": {f"{user} {mechanism}": topics_seen(nodes, user, mechanism) for user, mechanism in LOGINS},
    }


def everything(nodes: Nodes, queues: tuple[str, ...] = (), without: str = "") -> Stored:
    """`without` names a topic that is left out."""
    admin = AdminClient(client(nodes))
    found = of_topics(nodes, admin, without) | of_access(nodes, admin)
    sources = (ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG, ConfigSource.DYNAMIC_BROKER_CONFIG)
    found["settings"]["(broker)"] = settings_of(admin, ResourceType.BROKER, str(nodes.ids[0] * 1000), *sources)
    found["offsets"] = {group: offsets(nodes, group) for group in GROUPS}
    groups = admin.list_consumer_groups(request_timeout=SECONDS).result().valid
    found["groups"] = {it.group_id: it.type.name for it in groups if it.group_id in GROUPS}
    ids = nodes.ask("transaction", "list")
    found["ids"] = {it["transactional_id"]: [it["state"], it["producer_id"]] for it in ids}
    if queues:
        names = (*GROUPS, *queues, "not-yet")
        found["group settings"] = {name: settings_of(admin, ResourceType.GROUP, name, ConfigSource.GROUP_CONFIG) for name in names}
        found["queues"] = {group: queue(nodes, group) for group in queues}
    return found
