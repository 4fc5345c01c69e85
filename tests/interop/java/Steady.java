import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The application of the Apache client, for ../undelete. ../README.md says what it does. */
public final class Steady {
    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        new Thread(() -> consume(args[0], args[1], args[2])).start();
        var settings = Map.<String, Object>of("bootstrap.servers", args[0], "enable.idempotence", true);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (int count = 0; ; count++) {
            String number = String.valueOf(count);
            producer.send(new ProducerRecord<>(args[2], number, number), (where, error) ->
                    System.out.println(error == null ? "acked " + number : "failed " + number + " " + error));
            Thread.sleep(5);
        }
    }

    private static void consume(String bootstrap, String group, String topic) {
        var settings = Map.<String, Object>of(
                "bootstrap.servers", bootstrap, "group.id", group, "auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) System.out.println("got " + record.value());
        }
    }
}
