import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** A load from Kafka's Java producer and consumer. ../src/client.rs describes the arguments and the output. */
public final class Load {
    private static final long MILLISECOND = 1_000_000;
    /** Each bucket is a hundredth wider than the one before. The last begins at nine minutes. */
    private static final int BUCKETS = 2700;

    private final String brokers, topic, reader;
    private final int partitions, recordBytes, intervals;
    private final long rate, intervalNanos;
    private final long[][] acknowledged, received;
    private final AtomicLong receivedInAll = new AtomicLong();
    private volatile long start;
    private volatile boolean ended;

    private Load(String[] args) {
        brokers = args[0];
        topic = args[1];
        partitions = Integer.parseInt(args[2]);
        recordBytes = Integer.parseInt(args[3]);
        rate = Long.parseLong(args[4]);
        intervalNanos = Long.parseLong(args[5]) * MILLISECOND;
        intervals = Integer.parseInt(args[6]);
        reader = args[7];
        acknowledged = new long[intervals + 1][BUCKETS];
        received = new long[intervals + 1][BUCKETS];
    }

    public static void main(String[] args) throws InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error.toString()));
        var settings = new Properties();
        settings.put("bootstrap.servers", args[0]);
        for (int at = 8; at < args.length; at++) {
            var setting = args[at].split("=", 2);
            settings.put(setting[0], setting[1]);
        }
        new Load(args).run(settings);
    }

    private void run(Properties settings) throws InterruptedException {
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        producer.partitionsFor(topic);
        var consumer = reader.equals("none") ? null : consumer();
        var reading = new Thread(() -> consume(consumer));
        long epochMillis = System.currentTimeMillis();
        start = System.nanoTime();
        if (consumer != null) reading.start();
        long sent = produce(producer);
        producer.close();
        for (int waited = 0; reader.equals("tail") && receivedInAll.get() < sent; waited++) {
            if (waited == 2000) fail("the consumer got " + receivedInAll + " of " + sent + " records");
            Thread.sleep(10);
        }
        ended = true;
        reading.join();
        System.out.println("start " + epochMillis);
        print("produce", acknowledged);
        print(reader.equals("tail") ? "e2e" : "backlog", received);
    }

    private long produce(KafkaProducer<byte[], byte[]> producer) {
        var values = new byte[256][recordBytes];
        var random = new Random(1);
        for (var value : values) random.nextBytes(value);
        for (long sent = 0; ; sent++) {
            long due = rate == 0 ? System.nanoTime() : start + sent * 1000 / rate * MILLISECOND;
            long now;
            while ((now = System.nanoTime()) < due) LockSupport.parkNanos(due - now);
            if (now - start >= intervals * intervalNanos) return sent;
            // The producer has copied a value when send returns.
            var value = ByteBuffer.wrap(values[(int) (sent % values.length)]).putLong(due).array();
            producer.send(new ProducerRecord<>(topic, value), (metadata, error) -> {
                if (error != null) fail(error.toString());
                count(acknowledged, due, System.nanoTime());
            });
        }
    }

    private KafkaConsumer<byte[], byte[]> consumer() {
        var settings = new Properties();
        settings.put("bootstrap.servers", brokers);
        settings.put("group.id", topic);
        settings.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        var all = IntStream.range(0, partitions).mapToObj(it -> new TopicPartition(topic, it)).toList();
        consumer.assign(all);
        all.forEach(consumer::position);
        return consumer;
    }

    private void consume(KafkaConsumer<byte[], byte[]> consumer) {
        boolean areStamped = reader.equals("tail");
        while (!ended) {
            var records = consumer.poll(Duration.ofMillis(500));
            long now = System.nanoTime();
            for (var record : records) count(received, areStamped ? ByteBuffer.wrap(record.value()).getLong() : now, now);
            receivedInAll.addAndGet(records.count());
        }
        consumer.close();
    }

    private void count(long[][] counts, long due, long now) {
        int bucket = (int) (Math.log(Math.max(now - due, 1)) * 100);
        counts[(int) Math.min((now - start) / intervalNanos, intervals)][Math.min(bucket, BUCKETS - 1)]++;
    }

    private void print(String tag, long[][] counts) {
        var text = new StringBuilder();
        for (int interval = 0; interval <= intervals; interval++) {
            for (int bucket = 0; bucket < BUCKETS; bucket++) {
                if (counts[interval][bucket] == 0) continue;
                long nanos = (long) Math.exp((bucket + 1) / 100.0);
                text.append("count " + tag + " " + interval + " " + nanos + " " + counts[interval][bucket] + "\n");
            }
        }
        System.out.print(text);
    }

    private static void fail(String why) {
        System.err.println(why);
        Runtime.getRuntime().halt(1);
    }
}
