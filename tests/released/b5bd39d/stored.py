"""Reads all that a cluster has stored, as clients see it. Needs confluent-kafka."""

import json
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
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
from nodes import Nodes

PASSWORDS = {name: f"test-password-of-{name}" for name in ("alice", "bob")}
GROUPS = ("classic-group", "new-group", "in-transactions")
LOGINS = (("alice", "SCRAM-SHA-256"), ("alice", "SCRAM-SHA-512"), ("bob", "SCRAM-SHA-512"), ("bob", "SCRAM-SHA-256"))

# Each part of what is stored, by the names of its items.
Stored = dict[str, dict[str, Any]]


def client(nodes: Nodes, more: dict[str, Any] | None = None) -> dict[str, Any]:
    return {"bootstrap.servers": nodes.at, "log_level": 0} | (more or {})


def text(data: bytes | None) -> str | None:
    return None if data is None else data.decode("latin1")


def records(nodes: Nodes, topic: str, partition: int, isolation: str) -> list[list[Any]]:
    """Offset, key, value, kind of time, time and headers of each record."""
    settings = {"group.id": "check", "enable.auto.commit": False, "enable.partition.eof": True, "isolation.level": isolation}
    reader = Consumer(client(nodes, settings | {"check.crcs": True, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 20}))
    reader.assign([TopicPartition(topic, partition, -2)])
    found = []
    while (it := reader.poll(60)) is not None and not it.error():
        headers = [[name, text(value)] for name, value in it.headers() or []]
        found.append([it.offset(), text(it.key()), text(it.value()), *it.timestamp(), headers])
    if it is None or it.error().code() != KafkaError._PARTITION_EOF:
        found.append(["no end", it and it.error().name(), None])
    reader.close()
    return found


def offsets(nodes: Nodes, group: str) -> list[list[Any]]:
    member = Consumer(client(nodes, {"group.id": group, "enable.auto.commit": False, "isolation.level": "read_uncommitted"}))
    found = [[it.offset, it.metadata or ""] for it in member.committed([TopicPartition("orders", number) for number in range(4)], 30)]
    member.close()
    return found


def topics_seen(nodes: Nodes, user: str, mechanism: str) -> list[str] | str:
    errors: list[KafkaError] = []
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": PASSWORDS[user]}
    admin = AdminClient(client(nodes, login | {"bootstrap.servers": nodes.with_login, "error_cb": errors.append}))
    for _ in range(30):
        try:
            return sorted(admin.list_topics(timeout=3).topics)
        except KafkaException:
            admin.poll(0)
            if any(it.code() == KafkaError._AUTHENTICATION and "Disconnected" not in it.str() for it in errors):
                return "refused"
    return "no answer"


def settings_of(admin: AdminClient, kind: ResourceType, name: str, *sources: ConfigSource) -> dict[str, str]:
    (described,) = admin.describe_configs([ConfigResource(kind, name)]).values()
    return {key: it.value for key, it in sorted(described.result(30).items()) if ConfigSource(it.source) in sources}


def of_topics(nodes: Nodes, admin: AdminClient) -> Stored:
    found: Stored = {part: {} for part in ("records", "committed", "ends", "settings")}
    reader = Consumer(client(nodes, {"group.id": "check", "isolation.level": "read_uncommitted"}))
    for topic, about in sorted(admin.list_topics(timeout=30).topics.items()):
        found["settings"][topic] = settings_of(admin, ResourceType.TOPIC, topic, ConfigSource.DYNAMIC_TOPIC_CONFIG)
        for number in sorted(about.partitions):
            name = f"{topic}/{number}"
            found["records"][name] = records(nodes, topic, number, "read_uncommitted")
            found["ends"][name] = list(reader.get_watermark_offsets(TopicPartition(topic, number), 30))
            if topic in ("payments", "prices"):
                found["committed"][name] = records(nodes, topic, number, "read_committed")
    reader.close()
    return found


def of_access(nodes: Nodes, admin: AdminClient) -> Stored:
    users = admin.describe_user_scram_credentials().result(30).items()
    every = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY)
    acls = [
        [it.restype.name, it.name, it.resource_pattern_type.name, it.principal, it.host, it.operation.name, it.permission_type.name]
        for it in admin.describe_acls(every).result(30)
    ]
    quotas = json.loads(nodes.tool("quota", "list", "--json"))
    return {
        "users": {name: sorted([it.mechanism.name, it.iterations] for it in user.scram_credential_infos) for name, user in users},
        "acls": {"all": sorted(acls)},
        "quotas": {"all": sorted(quotas, key=lambda it: json.dumps(it, sort_keys=True))},
        "sees": {f"{user} {mechanism}": topics_seen(nodes, user, mechanism) for user, mechanism in LOGINS},
    }


def everything(nodes: Nodes) -> Stored:
    admin = AdminClient(client(nodes))
    found = of_topics(nodes, admin) | of_access(nodes, admin)
    sources = (ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG, ConfigSource.DYNAMIC_BROKER_CONFIG)
    found["settings"]["(broker)"] = settings_of(admin, ResourceType.BROKER, str(nodes.ids[0] * 1000), *sources)
    found["offsets"] = {group: offsets(nodes, group) for group in GROUPS}
    groups = admin.list_consumer_groups(request_timeout=30).result().valid
    found["groups"] = {it.group_id: it.type.name for it in groups if it.group_id in GROUPS}
    ids = json.loads(nodes.tool("transaction", "list", "--json"))
    found["ids"] = {it["transactional_id"]: [it["state"], it["producer_id"]] for it in ids}
    return found
