import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Writes or reads records for agreement.py: {@code Lines write|read BROKER TOPIC}. A line has a key, a value, and the
 * names and values of headers. Each is "x" and its bytes in hex, or "null". A line that is read begins with the partition.
 */
public class Lines {
    public static void main(String[] args) throws Exception {
        if (args[0].equals("write")) write(args[1], args[2]);
        else read(args[1], args[2]);
    }

    static void write(String broker, String topic) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", broker, "compression.type", "gzip");
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            List<Future<?>> sent = new ArrayList<>();
            for (String line : new BufferedReader(new InputStreamReader(System.in)).lines().toList()) {
                String[] fields = line.split(" ");
                var record = new ProducerRecord<>(topic, bytes(fields[0]), bytes(fields[1]));
                for (int at = 2; at < fields.length; at += 2) {
                    record.headers().add(new String(bytes(fields[at]), "UTF-8"), bytes(fields[at + 1]));
                }
                sent.add(producer.send(record));
            }
            for (Future<?> each : sent) each.get();
        }
    }

    static void read(String broker, String topic) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", broker, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partitions = consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
            consumer.assign(partitions);
            var ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    var line = new StringBuilder(record.partition() + " " + text(record.key()) + " " + text(record.value()));
                    for (var header : record.headers()) {
                        line.append(" " + text(header.key().getBytes("UTF-8")) + " " + text(header.value()));
                    }
                    System.out.println(line);
                }
            }
        }
    }

    static byte[] bytes(String text) {
        return text.equals("null") ? null : HexFormat.of().parseHex(text.substring(1));
    }

    static String text(byte[] bytes) {
        return bytes == null ? "null" : "x" + HexFormat.of().formatHex(bytes);
    }
}
