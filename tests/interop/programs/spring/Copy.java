import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.transaction.KafkaTransactionManager;

/** A listener that copies the topic `in` to `out` in transactions. It fails once for each value that ends in 00. */
public final class Copy {
    public static void main(String[] args) throws Exception {
        var producers = new DefaultKafkaProducerFactory<>(
                Map.<String, Object>of("bootstrap.servers", args[0]), new StringSerializer(), new StringSerializer());
        producers.setTransactionIdPrefix("copy-");
        var template = new KafkaTemplate<>(producers);
        var settings = Map.<String, Object>of(
                "bootstrap.servers", args[0],
                "group.id", "copy",
                // The next process takes the place of a killed one without waiting for its session to end.
                "group.instance.id", "only",
                "auto.offset.reset", "earliest",
                "isolation.level", "read_committed");
        var consumers = new DefaultKafkaConsumerFactory<>(settings, new StringDeserializer(), new StringDeserializer());
        Set<String> failed = ConcurrentHashMap.newKeySet();
        var properties = new ContainerProperties("in");
        properties.setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        properties.setMessageListener((MessageListener<String, String>) record -> {
            template.send("out", record.key(), record.value());
            template.flush();
            if (record.value().endsWith("00") && failed.add(record.value())) {
                throw new IllegalStateException("a failure as planned");
            }
        });
        new KafkaMessageListenerContainer<>(consumers, properties).start();
        Thread.currentThread().join();
    }
}
