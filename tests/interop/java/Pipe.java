import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The pipe of the Apache client, for ../security. ../README.md says what a pipe does. */
public final class Pipe {
    public static void main(String[] args) throws Exception {
        var properties = new Properties();
        try (var file = Files.newBufferedReader(Path.of(args[1]))) {
            properties.load(file);
        }
        // The client reads tokens only from places that the application has listed.
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls",
                properties.getProperty("sasl.oauthbearer.token.endpoint.url", ""));
        if (args[0].equals("produce")) produce(properties, args[2]);
        else consume(properties, args[2], args[3], Integer.parseInt(args[4]));
    }

    private static void produce(Properties properties, String topic) throws Exception {
        try (var producer = new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer())) {
            var answers = new BufferedReader(new InputStreamReader(System.in)).lines()
                    .map(line -> line.split("\t"))
                    .map(parts -> producer.send(new ProducerRecord<>(topic, parts[0], parts[1])))
                    .toList();
            for (var answer : answers) answer.get();
        }
    }

    private static void consume(Properties properties, String topic, String group, int count) {
        properties.put("group.id", group);
        properties.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (count > 0) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(record.partition() + "\t" + record.offset() + "\t" + record.key() + "\t" + record.value());
                    count--;
                }
            }
            consumer.commitSync();
        }
    }
}
