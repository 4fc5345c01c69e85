import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The puppet of Kafka's own client, 3.x and 4.x. ../README.md has the commands. */
public final class Puppet {
    private final String bootstrap;
    private final Map<String, KafkaProducer<String, String>> producers = new HashMap<>();
    private final Map<TopicPartition, OffsetAndMetadata> polled = new HashMap<>();
    private KafkaConsumer<String, String> member;
    private ConsumerGroupMetadata polledAs;

    private Puppet(String bootstrap) {
        this.bootstrap = bootstrap;
    }

    public static void main(String[] args) throws Exception {
        var puppet = new Puppet(args[0]);
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            try {
                System.out.println("ok " + String.join(" ", puppet.obey(line.split(" "))));
            } catch (Exception error) {
                System.out.println(("error " + error + " " + error.getCause()).replace('\n', ' '));
            }
        }
    }

    private List<String> obey(String[] words) throws Exception {
        var producer = producers.get(words[1]);
        switch (words[0]) {
            case "open" -> open(words[1], words[2], words[3]);
            case "join" -> {
                open(words[1], words[2], words[3]);
                join(words[4], words[5], words[6]);
            }
            case "begin" -> producer.beginTransaction();
            case "send" -> {
                int partition = Integer.parseInt(words[3]);
                var sent = producer.send(new ProducerRecord<>(words[2], partition, null, words[4]));
                return List.of(Long.toString(sent.get().offset()));
            }
            case "offsets" -> producer.sendOffsetsToTransaction(polled, polledAs);
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "poll" -> {
                return poll();
            }
            case "read" -> {
                return read(words[1], words[2], Long.parseLong(words[3]));
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
        return List.of();
    }

    private void open(String name, String id, String timeout) {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", bootstrap,
                "transactional.id", id,
                "transaction.timeout.ms", timeout);
        var text = new StringSerializer();
        producers.put(name, new KafkaProducer<>(settings, text, text));
        producers.get(name).initTransactions();
    }

    private KafkaConsumer<String, String> consumer(String isolation, Map<String, Object> more) {
        var settings = new HashMap<>(more);
        settings.putAll(Map.of(
                "bootstrap.servers", bootstrap,
                "isolation.level", isolation,
                "enable.auto.commit", false,
                "auto.offset.reset", "earliest",
                "fetch.max.wait.ms", 100,
                "max.poll.records", 5));
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private void join(String group, String protocol, String topic) {
        member = consumer("read_committed", protocol.equals("consumer")
                ? Map.of("group.id", group, "group.protocol", protocol)
                : Map.of(
                        "group.id", group,
                        "session.timeout.ms", 3000,
                        "heartbeat.interval.ms", 300));
        member.subscribe(List.of(topic));
    }

    private List<String> poll() {
        var shown = new ArrayList<String>();
        polled.clear();
        for (var record : member.poll(Duration.ofMillis(200))) {
            var partition = new TopicPartition(record.topic(), record.partition());
            polled.put(partition, new OffsetAndMetadata(record.offset() + 1));
            shown.add(show(record));
        }
        polledAs = member.groupMetadata();
        return shown;
    }

    private List<String> read(String topic, String isolation, long offset) {
        var shown = new ArrayList<String>();
        var partition = new TopicPartition(topic, 0);
        try (var consumer = consumer(isolation, Map.of())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, offset);
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    shown.add(show(record));
                    if (record.value().equals("end")) return shown;
                }
            }
        }
    }

    private static String show(ConsumerRecord<String, String> record) {
        return record.partition() + ":" + record.offset() + ":" + record.value();
    }
}
