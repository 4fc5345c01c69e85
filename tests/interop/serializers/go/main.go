// Takes Confluent's serializers for Go through the plan of tests/interop/schemas: check BOOTSTRAP REGISTRY.
package main

import (
	"fmt"
	"log"
	"os"
	"reflect"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	_ "google.golang.org/protobuf/types/known/timestamppb"
)

type Money struct {
	Cents int64 `avro:"cents" json:"cents"`
}

type Order struct {
	ID    string `avro:"id" json:"id"`
	Total Money  `avro:"total" json:"total"`
}

// A format prepares a topic's subject. It returns a serializer, a deserializer, a value, and an empty one of its type.
type format func(topic string) (serde.Serializer, serde.Deserializer, any, any)

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// A client that has nothing in its caches.
func client() schemaregistry.Client {
	return must(schemaregistry.NewClient(schemaregistry.NewConfigWithBasicAuthentication(os.Args[2], "app", "secret")))
}

// Registers a schema for a topic, after the one that it refers to.
func register(topic, kind, name, subject, part, whole string) {
	must(client().Register(subject, schemaregistry.SchemaInfo{Schema: part, SchemaType: kind}, false))
	references := []schemaregistry.Reference{{Name: name, Subject: subject, Version: 1}}
	must(client().Register(topic+"-value", schemaregistry.SchemaInfo{Schema: whole, SchemaType: kind, References: references}, false))
}

func avro(topic string) (serde.Serializer, serde.Deserializer, any, any) {
	register(topic, "AVRO", "Money", "shop-avro-money",
		`{"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "long"}]}`,
		`{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "string"}, {"name": "total", "type": "Money"}]}`)
	config := avrov2.NewSerializerConfig()
	config.AutoRegisterSchemas, config.UseLatestVersion = false, true
	return must(avrov2.NewSerializer(client(), serde.ValueSerde, config)),
		must(avrov2.NewDeserializer(client(), serde.ValueSerde, avrov2.NewDeserializerConfig())),
		&Order{"a-1", Money{1250}}, &Order{}
}

func json(topic string) (serde.Serializer, serde.Deserializer, any, any) {
	register(topic, "JSON", "money.json", "shop-json-money",
		`{"type": "object", "properties": {"cents": {"type": "integer"}}, "required": ["cents"]}`,
		`{"title": "Order", "type": "object", "properties": {"id": {"type": "string"}, "total": {"$ref": "money.json"}}}`)
	config, reading := jsonschema.NewSerializerConfig(), jsonschema.NewDeserializerConfig()
	config.AutoRegisterSchemas, config.UseLatestVersion, config.EnableValidation, reading.EnableValidation = false, true, true, true
	return must(jsonschema.NewSerializer(client(), serde.ValueSerde, config)),
		must(jsonschema.NewDeserializer(client(), serde.ValueSerde, reading)),
		&Order{"a-1", Money{1250}}, &Order{}
}

// The files are those of the check for Python, which sends descriptors where Go sends text.
func orderType() protoreflect.MessageDescriptor {
	var file protoreflect.FileDescriptor
	for _, text := range []string{
		`name: "shop/money.proto" package: "shop" syntax: "proto3"
		message_type { name: "Money" field { name: "cents" number: 1 type: TYPE_INT64 label: LABEL_OPTIONAL } }`,
		`name: "shop/order.proto" package: "shop" syntax: "proto3" dependency: ["shop/money.proto", "google/protobuf/timestamp.proto"]
		message_type { name: "Note" }
		message_type {
			name: "Order"
			field { name: "id" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
			field { name: "total" number: 2 type: TYPE_MESSAGE type_name: ".shop.Money" label: LABEL_OPTIONAL }
			field { name: "at" number: 3 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" label: LABEL_OPTIONAL }
		}`,
	} {
		var descriptor descriptorpb.FileDescriptorProto
		check(prototext.Unmarshal([]byte(text), &descriptor))
		file = must(protodesc.NewFile(&descriptor, protoregistry.GlobalFiles))
		check(protoregistry.GlobalFiles.RegisterFile(file))
	}
	return file.Messages().ByName("Order")
}

// The serializer registers the message's file and its import by itself.
func protobufOf(order protoreflect.MessageDescriptor) format {
	return func(string) (serde.Serializer, serde.Deserializer, any, any) {
		value := dynamicpb.NewMessage(order)
		check(prototext.Unmarshal([]byte(`id: "a-1" total { cents: 1250 } at { seconds: 1 }`), value))
		return must(protobuf.NewSerializer(client(), serde.ValueSerde, protobuf.NewSerializerConfig())),
			must(protobuf.NewDeserializer(client(), serde.ValueSerde, protobuf.NewDeserializerConfig())),
			value, dynamicpb.NewMessage(order)
	}
}

func settings() *kafka.ConfigMap {
	return &kafka.ConfigMap{"bootstrap.servers": os.Args[1], "security.protocol": "SASL_PLAINTEXT",
		"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "app", "sasl.password": "secret"}
}

func roundTrip(topic string, prepare format, isInHeader bool) {
	serializer, deserializer, value, read := prepare(topic)
	if isInHeader {
		switch own := serializer.(type) {
		case *avrov2.Serializer:
			own.SchemaIDSerializer = serde.HeaderSchemaIDSerializer
		case *jsonschema.Serializer:
			own.SchemaIDSerializer = serde.HeaderSchemaIDSerializer
		case *protobuf.Serializer:
			own.SchemaIDSerializer = serde.HeaderSchemaIDSerializer
		}
	}
	headers, content, err := serializer.SerializeWithHeaders(topic, value)
	check(err)
	if (len(headers) > 0) != isInHeader {
		log.Panicf("%s: the headers are %v", topic, headers)
	}
	producer, delivered := must(kafka.NewProducer(settings())), make(chan kafka.Event, 1)
	defer producer.Close()
	place := kafka.TopicPartition{Topic: &topic}
	check(producer.Produce(&kafka.Message{TopicPartition: place, Value: content, Headers: headers}, delivered))
	check((<-delivered).(*kafka.Message).TopicPartition.Error)

	reading := settings()
	check(reading.Set("group.id=readers"))
	consumer := must(kafka.NewConsumer(reading))
	defer consumer.Close()
	check(consumer.Assign([]kafka.TopicPartition{place}))
	message := must(consumer.ReadMessage(2 * time.Minute))
	check(deserializer.DeserializeWithHeadersInto(topic, message.Headers, message.Value, read))
	if own, isProtobuf := value.(proto.Message); isProtobuf && !proto.Equal(own, read.(proto.Message)) || !isProtobuf && !reflect.DeepEqual(value, read) {
		log.Panicf("%s: %v was read as %v", topic, value, read)
	}
}

func main() {
	for name, prepare := range map[string]format{"avro": avro, "json": json, "protobuf": protobufOf(orderType())} {
		for _, place := range []string{"prefix", "header"} {
			topic := "orders-go-" + name + "-" + place
			roundTrip(topic, prepare, place == "header")
			// Equal schemas have one id, also if the check for Python has run before.
			own := must(client().GetLatestSchemaMetadata(topic + "-value"))
			if other, err := client().GetLatestSchemaMetadata("orders-python-" + name + "-prefix-value"); err == nil && other.ID != own.ID {
				log.Panicf("%s has the id %d, and Python's schema has %d", topic, own.ID, other.ID)
			}
		}
	}
	fmt.Println("PASS confluent-kafka-go: three formats with references, ids in prefixes and headers")
}
