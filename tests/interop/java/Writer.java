import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringSerializer;

/** The writer of the Apache client, for ../deliveries. ../README.md has the commands and the reports. */
public final class Writer {
    private final KafkaProducer<String, String> producer;
    private final boolean isTransactional;

    private Writer(String bootstrap, int timeoutMs, String transactionalId) {
        var settings = new HashMap<String, Object>();
        settings.put("bootstrap.servers", bootstrap);
        settings.put("enable.idempotence", true);
        settings.put("delivery.timeout.ms", timeoutMs);
        settings.put("request.timeout.ms", Math.min(30_000, timeoutMs / 2));
        settings.put("max.block.ms", timeoutMs);
        // The producer hears of a new leader while a request to the old one is still open.
        settings.put("metadata.max.age.ms", 2000);
        isTransactional = transactionalId != null;
        if (isTransactional) {
            settings.put("transactional.id", transactionalId);
            settings.put("transaction.timeout.ms", timeoutMs);
        }
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        if (isTransactional) producer.initTransactions();
    }

    public static void main(String[] args) throws Exception {
        var lines = new BufferedReader(new InputStreamReader(System.in));
        try {
            var writer = new Writer(args[0], Integer.parseInt(args[1]), args.length > 2 ? args[2] : null);
            say("ready");
            for (String line; (line = lines.readLine()) != null; ) writer.obey(line.split(" "));
        } catch (RuntimeException error) {
            say("fatal " + error + " " + error.getCause());
            while (lines.readLine() != null) {}
        }
    }

    private static void say(String line) {
        System.out.println(line.replace('\n', ' '));
    }

    private void obey(String[] words) {
        switch (words[0]) {
            case "send" -> send(words[1], Integer.parseInt(words[2]), words[3]);
            case "begin" -> producer.beginTransaction();
            case "commit" -> commit();
            case "abort" -> abort("");
            default -> throw new IllegalArgumentException(words[0]);
        }
    }

    private void send(String topic, int partition, String value) {
        var caller = Thread.currentThread();
        try {
            producer.send(new ProducerRecord<>(topic, partition, null, value), (where, error) -> {
                if (error == null) {
                    say("delivered " + value + " " + where.offset());
                } else if (Thread.currentThread() == caller) {
                    // The record was never queued. Of a queued one, no error says that it isn't written.
                    say("refused " + value + " " + error);
                } else {
                    say("doubtful " + value + " " + error);
                }
            });
        } catch (KafkaException error) {
            // A transactional producer is only lost if the abort fails, too.
            if (!isTransactional) throw error;
            say("doubtful " + value + " " + error + " " + error.getCause());
        }
    }

    private void commit() {
        try {
            untilAnswered(producer::commitTransaction);
            say("committed");
        } catch (KafkaException error) {
            abort(error + " " + error.getCause());
        }
    }

    private void abort(String why) {
        untilAnswered(producer::abortTransaction);
        say("aborted " + why);
    }

    /** After a timeout, the client only allows the same call again. */
    private static void untilAnswered(Runnable call) {
        while (true) {
            try {
                call.run();
                return;
            } catch (TimeoutException error) {
                error.printStackTrace();
            }
        }
    }
}
