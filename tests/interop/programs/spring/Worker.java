import java.util.Map;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.springframework.kafka.core.DefaultShareConsumerFactory;
import org.springframework.kafka.listener.AcknowledgingShareConsumerAwareMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.ShareKafkaMessageListenerContainer;

/** The worker of Spring's container, for ../../queues. ../../README.md says what a worker does. */
public final class Worker {
    public static void main(String[] args) throws Exception {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        var settings = Map.<String, Object>of("bootstrap.servers", args[0]);
        var factory = new DefaultShareConsumerFactory<String, String>(
                settings, StringDeserializer::new, StringDeserializer::new);
        var properties = new ContainerProperties(args[2]);
        properties.setGroupId(args[1]);
        properties.setShareAckMode(ContainerProperties.ShareAckMode.MANUAL);
        AcknowledgingShareConsumerAwareMessageListener<String, String> listener = (record, answer, consumer) -> {
            String[] job = record.value().split(" ");
            int delivery = record.deliveryCount().orElseThrow();
            System.out.println("got " + job[0] + " " + delivery);
            int failures = Integer.parseInt(job[1]);
            if (failures < 0) {
                answer.reject();
            } else if (delivery <= failures) {
                answer.release();
            } else {
                answer.acknowledge();
            }
        };
        properties.setMessageListener(listener);
        new ShareKafkaMessageListenerContainer<String, String>(factory, properties).start();
        Thread.currentThread().join();
    }
}
