import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The worker of the Apache client, for ../queues. ../README.md says what a worker does. */
public final class Worker {
    public static void main(String[] args) {
        var settings = Map.<String, Object>of(
                "bootstrap.servers", args[0], "group.id", args[1], "share.acknowledgement.mode", "explicit");
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(args[2]));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                String[] job = record.value().split(" ");
                int delivery = record.deliveryCount().orElseThrow();
                System.out.println("got " + job[0] + " " + delivery);
                int failures = Integer.parseInt(job[1]);
                var done = delivery > failures ? AcknowledgeType.ACCEPT : AcknowledgeType.RELEASE;
                consumer.acknowledge(record, failures < 0 ? AcknowledgeType.REJECT : done);
            }
        }
    }
}
