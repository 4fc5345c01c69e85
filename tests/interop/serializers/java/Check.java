// Takes Confluent's Avro serializer for Java through the plan of tests/interop/schemas: Check BOOTSTRAP REGISTRY.

import io.confluent.kafka.schemaregistry.avro.AvroSchema;
import io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import io.confluent.kafka.schemaregistry.client.SchemaRegistryClient;
import io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import io.confluent.kafka.serializers.KafkaAvroDeserializer;
import io.confluent.kafka.serializers.KafkaAvroSerializer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaBuilder;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.generic.GenericRecordBuilder;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

public class Check {
    static final String TOPIC = "orders-java";
    static final String SUBJECT = TOPIC + "-value";
    static final Schema MONEY = SchemaBuilder.record("Money").fields().requiredLong("cents").endRecord();
    static final Map<String, Object> settings = new HashMap<>();

    static SchemaBuilder.FieldAssembler<Schema> order() {
        return SchemaBuilder.record("Order").fields().requiredString("id").name("total").type(MONEY).noDefault();
    }

    static GenericRecordBuilder value(Schema schema) {
        GenericRecord total = new GenericRecordBuilder(MONEY).set("cents", 1250L).build();
        return new GenericRecordBuilder(schema).set("id", "a-1").set("total", total);
    }

    static GenericRecord send(GenericRecordBuilder builder, Map<String, Object> more) throws Exception {
        Map<String, Object> all = new HashMap<>(settings);
        all.putAll(more);
        GenericRecord value = builder.build();
        try (KafkaProducer<Object, Object> producer = new KafkaProducer<>(all)) {
            producer.send(new ProducerRecord<>(TOPIC, "key", value)).get();
        }
        return value;
    }

    static void require(boolean holds, Object what) {
        if (!holds) throw new AssertionError(what);
    }

    public static void main(String[] args) throws Exception {
        settings.putAll(Map.of(
            "bootstrap.servers", args[0],
            "security.protocol", "SASL_PLAINTEXT",
            "sasl.mechanism", "SCRAM-SHA-512",
            "sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"app\" password=\"secret\";",
            "schema.registry.url", args[1],
            "basic.auth.credentials.source", "SASL_INHERIT",
            "key.serializer", KafkaAvroSerializer.class,
            "value.serializer", KafkaAvroSerializer.class,
            "key.deserializer", KafkaAvroDeserializer.class,
            "value.deserializer", KafkaAvroDeserializer.class));
        SchemaRegistryClient client = new CachedSchemaRegistryClient(args[1], 100, settings);

        // The first version refers to another subject. The serializer takes it as the latest one.
        client.register("shop-avro-money", new AvroSchema(MONEY));
        Schema first = order().endRecord();
        List<SchemaReference> references = List.of(new SchemaReference("Money", "shop-avro-money", 1));
        client.register(SUBJECT, new AvroSchema(first.toString(List.of(MONEY), false), references, Map.of("Money", MONEY.toString()), null));
        // The key's serializer has the same settings, so it needs a latest version, too.
        client.register(TOPIC + "-key", new AvroSchema(Schema.create(Schema.Type.STRING)));
        List<GenericRecord> sent = new ArrayList<>();
        sent.add(send(value(first), Map.of("auto.register.schemas", false, "use.latest.version", true)));

        Schema second = order().optionalString("note").endRecord();
        sent.add(send(value(second), Map.of()));
        sent.add(send(value(second), Map.of("auto.register.schemas", false)));
        sent.add(send(value(second), Map.of("normalize.schemas", true)));
        require(client.getAllVersions(SUBJECT).equals(List.of(1, 2)), client.getAllVersions(SUBJECT));

        Schema incompatible = order().requiredInt("items").endRecord();
        List<String> differences = client.testCompatibilityVerbose(SUBJECT, new AvroSchema(incompatible));
        require(differences.size() == 1 && differences.get(0).contains("items"), differences);
        try {
            send(value(incompatible).set("items", 1), Map.of());
            require(false, "an incompatible schema was taken");
        } catch (ExecutionException refusal) {
            require(refusal.getCause().getMessage().contains("READER_FIELD_MISSING_DEFAULT_VALUE"), refusal);
        }

        List<String> read = new ArrayList<>();
        try (KafkaConsumer<Object, Object> consumer = new KafkaConsumer<>(settings)) {
            TopicPartition partition = new TopicPartition(TOPIC, 0);
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            while (read.size() < sent.size()) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> read.add(record.key() + " " + record.value()));
            }
        }
        require(read.equals(sent.stream().map(value -> "key " + value).toList()), read);
        System.out.println("PASS java: Avro keys and values, with a reference, a new version and a refused one");
    }
}
