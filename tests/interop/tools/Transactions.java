// Writes aborted and committed transactions, and leaves one open. Arguments: HOST:PORT TOPIC

import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

public class Transactions {
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", args[0], "transactional.id", "console", "transaction.timeout.ms", 600_000);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        for (String fate : List.of("aborted", "committed", "aborted", "committed", "aborted", "open")) {
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(args[1], 0, null, fate)).get();
            if (fate.equals("aborted")) producer.abortTransaction();
            if (fate.equals("committed")) producer.commitTransaction();
        }
        // Closing the producer would abort the last transaction.
        Runtime.getRuntime().halt(0);
    }
}
