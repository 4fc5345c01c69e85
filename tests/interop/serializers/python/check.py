"""Takes Confluent's serializers for Python through the plan of tests/interop/schemas: check.py BOOTSTRAP REGISTRY."""

import json
import sys
from collections.abc import Callable
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2

BOOTSTRAP, URL = sys.argv[1:]
KAFKA = {
    "bootstrap.servers": BOOTSTRAP,
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "SCRAM-SHA-512",
    "sasl.username": "app",
    "sasl.password": "secret",
}
ORDER = {"id": "a-1", "total": {"cents": 1250}}
Settings = dict[str, Any]
# A serializer, a deserializer with a client of its own, and a value.
Pair = tuple[Any, Any, Any]


def client(user: str = "app") -> SchemaRegistryClient:
    """A client that has nothing in its caches."""
    return SchemaRegistryClient({"url": URL, "basic.auth.user.info": f"{user}:secret"})


def record(name: str, **fields: object) -> str:
    """An Avro record. The name of a field with a default ends with an underscore."""
    listed = [{"name": key.rstrip("_"), "type": kind} | ({"default": 0} if key.endswith("_") else {}) for key, kind in fields.items()]
    return json.dumps({"type": "record", "name": name, "fields": listed}, indent=2)


def avro(settings: Settings) -> Pair:
    client().register_schema("shop-avro-money", Schema(record("Money", cents="long")))
    schema = Schema(record("Order", id="string", total="Money"), references=[SchemaReference("Money", "shop-avro-money", 1)])
    return AvroSerializer(client(), schema, conf=settings), AvroDeserializer(client()), ORDER


def json_schema(settings: Settings) -> Pair:
    money = {"type": "object", "properties": {"cents": {"type": "integer"}}, "required": ["cents"]}
    client().register_schema("shop-json-money", Schema(json.dumps(money), "JSON"))
    order = {"title": "Order", "type": "object", "properties": {"id": {"type": "string"}, "total": {"$ref": "money.json"}}}
    schema = Schema(json.dumps(order), "JSON", [SchemaReference("money.json", "shop-json-money", 1)])
    return JSONSerializer(schema, client(), conf=settings), JSONDeserializer(None, schema_registry_client=client()), ORDER


def protobuf(settings: Settings) -> Pair:
    """The serializer registers the imported file by itself. The order isn't its file's first message."""
    files = [
        """name: "shop/money.proto" package: "shop" syntax: "proto3"
        message_type { name: "Money" field { name: "cents" number: 1 type: TYPE_INT64 label: LABEL_OPTIONAL } }""",
        """name: "shop/order.proto" package: "shop" syntax: "proto3" dependency: ["shop/money.proto", "google/protobuf/timestamp.proto"]
        message_type { name: "Note" }
        message_type {
            name: "Order"
            field { name: "id" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
            field { name: "total" number: 2 type: TYPE_MESSAGE type_name: ".shop.Money" label: LABEL_OPTIONAL }
            field { name: "at" number: 3 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" label: LABEL_OPTIONAL }
        }""",
    ]
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    for text in files:
        pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    order = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))
    return ProtobufSerializer(order, client(), settings), ProtobufDeserializer(order, {}, client()), order(**ORDER, at={"seconds": 1})


def round_trip(topic: str, make: Callable[[Settings], Pair], is_in_header: bool) -> None:
    """Writes a record with each way to find its schema, and reads them."""
    ways = [{}, {"auto.register.schemas": False}, {"auto.register.schemas": False, "use.latest.version": True}]
    producer, failures = Producer(KAFKA), []
    for settings in ways:
        serialize, deserialize, value = make(settings | ({"schema.id.serializer": header_schema_id_serializer} if is_in_header else {}))
        context = SerializationContext(topic, MessageField.VALUE, [])
        content = serialize(value, context)
        assert bool(context.headers) == is_in_header
        producer.produce(topic, content, headers=context.headers, on_delivery=lambda error, _: failures.append(error))
    assert producer.flush(120) == 0 and failures == [None] * len(ways), failures
    assert client().get_versions(f"{topic}-value") == [1]
    consumer = Consumer(KAFKA | {"group.id": "readers", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    for _ in ways:
        message = consumer.poll(120)
        read = deserialize(message.value(), SerializationContext(topic, MessageField.VALUE, message.headers()))
        assert read == value, (read, value)
    consumer.close()


def refusal(act: Callable[..., object], *arguments: object) -> tuple[int, str]:
    try:
        act(*arguments)
    except SchemaRegistryError as error:
        return error.error_code, error.error_message
    return 0, ""


def administer() -> None:
    """Levels, deletions and modes, with the client's own calls."""
    first, second, third = (Schema(record("R", **fields)) for fields in [{"x": "int"}, {"x": "int", "y_": "int"}, {"x": "int", "y": "int"}])
    for level in ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"]:
        admin = client("admin")
        admin.set_compatibility(level, level)
        assert admin.get_compatibility(level) == level
        admin.register_schema(level, first)
        admin.register_schema(level, second)
        is_taken = level not in ["BACKWARD_TRANSITIVE", "FULL_TRANSITIVE"]
        assert admin.test_compatibility_all_versions(level, third) == is_taken
        code, why = refusal(admin.register_schema, level, third)
        assert code == 0 if is_taken else code == 409 and "version 1" in why and "READER_FIELD_MISSING_DEFAULT_VALUE" in why, why

    deleted = client("admin").register_schema("deleted", Schema(record("Deleted")))
    assert refusal(client().get_schema, deleted)[0] == 40301
    assert refusal(client("admin").delete_subject, "deleted", True)[0] == 40405
    assert client("admin").delete_subject("deleted") == [1]
    assert "Deleted" in client("admin").get_schema(deleted).schema_str
    assert client("admin").delete_subject("deleted", permanent=True) == [1]
    assert refusal(client("admin").get_schema, deleted)[0] == 40403
    assert client("admin").register_schema("deleted", Schema(record("Deleted"))) > deleted
    assert refusal(client("admin").delete_subject, "shop-avro-money")[0] == 42206

    assert client("admin").update_mode("NONE", "READONLY") == "READONLY"
    assert refusal(client("admin").register_schema, "NONE", Schema('"int"'))[0] == 42205
    assert client("admin").delete_mode("NONE") == "READONLY"
    client("admin").register_schema("NONE", Schema('"int"'))


for name, make in [("avro", avro), ("protobuf", protobuf), ("json", json_schema)]:
    for place in ["prefix", "header"]:
        round_trip(f"orders-python-{name}-{place}", make, place == "header")
administer()
print("PASS confluent-kafka: three formats with references, ids in prefixes and headers; levels, deletions, modes")
