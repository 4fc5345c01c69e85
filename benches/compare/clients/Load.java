import java.io.FileReader;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;

/** A load from Kafka's Java producer and consumer. ../src/client.rs describes the arguments and the output. */
public final class Load {
    private static final long MILLISECOND = 1_000_000, SECOND = 1000 * MILLISECOND;
    /** Each bucket is a hundredth wider than the one before. The last begins at nine minutes. */
    private static final int BUCKETS = 2700;

    private final String brokers, topic, reader;
    private final int partitions, recordBytes, intervals;
    private final long rate, intervalNanos;
    private final long[][] acknowledged, received, replayed, bySecond;
    private final Properties settings = new Properties();
    private final Properties login = new Properties();
    private final AtomicLong receivedInAll = new AtomicLong();
    private volatile long start;
    private volatile boolean ended;

    private Load(String[] args) throws IOException {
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
        replayed = new long[intervals + 1][BUCKETS];
        bySecond = new long[(int) (intervals * intervalNanos / SECOND) + 1][BUCKETS];
        settings.put("bootstrap.servers", brokers);
        for (int at = 8; at < args.length; at++) {
            var setting = args[at].split("=", 2);
            settings.put(setting[0], setting[1]);
        }
        if (settings.containsKey("load.login")) {
            try (var file = new FileReader(settings.getProperty("load.login"))) {
                login.load(file);
            }
        }
        settings.putAll(login);
    }

    public static void main(String[] args) throws InterruptedException, IOException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error.toString()));
        new Load(args).run();
    }

    private int option(String name, int otherwise) {
        return Integer.parseInt(settings.getProperty("load." + name, String.valueOf(otherwise)));
    }

    private void run() throws InterruptedException {
        var producers = new ArrayList<KafkaProducer<byte[], byte[]>>();
        while (producers.size() < option("producers", 1)) {
            producers.add(new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
        }
        producers.forEach(producer -> producer.partitionsFor(topic));
        var consumers = new ArrayList<Thread>();
        if (reader.equals("tail")) consumers.add(consumer(true, 0));
        int replayFrom = option("replay.from", reader.equals("backlog") ? 0 : -1);
        if (replayFrom >= 0) consumers.add(consumer(false, replayFrom));
        long epochMillis = System.currentTimeMillis();
        start = System.nanoTime();
        consumers.forEach(Thread::start);
        if (option("live", 0) > 0) new Thread(this::tellEachInterval).start();
        long sent = produce(producers);
        producers.forEach(KafkaProducer::close);
        for (int waited = 0; reader.equals("tail") && receivedInAll.get() < sent; waited++) {
            if (waited == 2000) fail("the consumer got " + receivedInAll + " of " + sent + " records");
            Thread.sleep(10);
        }
        ended = true;
        for (var consumer : consumers) consumer.join();
        System.out.println("start " + epochMillis);
        print("produce", acknowledged);
        print("e2e", received);
        print("backlog", replayed);
        print("second", bySecond);
    }

    /** Returns how many records the topic has got. */
    private long produce(List<KafkaProducer<byte[], byte[]>> producers) {
        var values = new byte[256][recordBytes];
        var random = new Random(1);
        for (var value : values) random.nextBytes(value);
        int keys = option("keys", 0), rampMillis = option("ramp.ms", 0), stateEvery = option("state.every", 0);
        for (long sent = 0, toTopic = 0; ; sent++) {
            long due = rate == 0 ? System.nanoTime() : start + dueMillis(sent, rampMillis) * MILLISECOND;
            long now = waitUntil(due);
            if (now - start >= intervals * intervalNanos) return toTopic;
            // The producer has copied a value when send returns.
            var value = ByteBuffer.wrap(values[(int) (sent % values.length)]).putLong(due).array();
            var key = keys == 0 ? null : ByteBuffer.allocate(4).putInt(random.nextInt(keys)).array();
            boolean isState = stateEvery > 0 && sent % stateEvery == 0;
            if (!isState) toTopic++;
            var record = new ProducerRecord<>(isState ? topic + "_state" : topic, key, value);
            producers.get((int) (sent % producers.size())).send(record, (metadata, error) -> {
                if (error != null) fail(error.toString());
                synchronized (acknowledged) {
                    count(acknowledged, intervalNanos, due, System.nanoTime());
                }
            });
        }
    }

    /** When a record is due, if the rate rises evenly at first. */
    private long dueMillis(long record, int rampMillis) {
        double steady = record * 1000.0 / rate;
        return (long) (2 * steady < rampMillis ? Math.sqrt(2 * steady * rampMillis) : steady + rampMillis / 2.0);
    }

    private static long waitUntil(long due) {
        long now;
        while ((now = System.nanoTime()) < due) LockSupport.parkNanos(due - now);
        return now;
    }

    /** A thread that reads all partitions from their start, once this interval begins. */
    private Thread consumer(boolean isTail, int interval) {
        var own = new Properties();
        own.putAll(login);
        own.put("bootstrap.servers", brokers);
        own.put("group.id", isTail ? topic : topic + "_backlog");
        own.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(own, new ByteBufferDeserializer(), new ByteBufferDeserializer());
        var all = IntStream.range(0, partitions).mapToObj(it -> new TopicPartition(topic, it)).toList();
        consumer.assign(all);
        all.forEach(consumer::position);
        return new Thread(() -> {
            if (interval > 0) {
                // A rehearsal. Otherwise the JVM compiles for seconds when the replay begins, on the producer's CPU.
                waitUntil(start + interval * intervalNanos / 7);
                read(consumer, new long[1][BUCKETS], start + interval * intervalNanos / 4);
                consumer.seekToBeginning(all);
            }
            waitUntil(start + interval * intervalNanos);
            read(consumer, isTail ? received : replayed, Long.MAX_VALUE);
            consumer.close();
        });
    }

    private void read(KafkaConsumer<ByteBuffer, ByteBuffer> consumer, long[][] counts, long until) {
        boolean isTail = counts == received;
        long pauseFrom = start + option("pause.from", 0) * intervalNanos;
        long pauseUntil = start + option("pause.until", 0) * intervalNanos;
        for (long now = start; !ended && now < until; ) {
            if (isTail && now >= pauseFrom) waitUntil(pauseUntil);
            var records = consumer.poll(Duration.ofMillis(500));
            now = System.nanoTime();
            for (var record : records) {
                long due = isTail ? record.value().getLong() : now;
                count(counts, intervalNanos, due, now);
                if (isTail) count(bySecond, SECOND, due, now);
            }
            if (isTail) receivedInAll.addAndGet(records.count());
        }
    }

    private void count(long[][] counts, long rowNanos, long due, long now) {
        int bucket = (int) (Math.log(Math.max(now - due, 1)) * 100);
        counts[(int) Math.min((now - start) / rowNanos, counts.length - 1)][Math.min(bucket, BUCKETS - 1)]++;
    }

    private static long nanos(int bucket) {
        return (long) Math.exp((bucket + 1) / 100.0);
    }

    private void tellEachInterval() {
        for (int interval = 0; interval < intervals; interval++) {
            // The consumer may still be counting the last poll of the interval when that ends.
            waitUntil(start + (interval + 1) * intervalNanos + 100 * MILLISECOND);
            System.out.println("live " + countAndP99(acknowledged[interval]) + " " + countAndP99(received[interval]));
        }
    }

    private static String countAndP99(long[] buckets) {
        long all = Arrays.stream(buckets).sum();
        int bucket = 0;
        for (long seen = buckets[0]; seen < 0.99 * all; ) seen += buckets[++bucket];
        return all + " " + nanos(bucket);
    }

    private void print(String tag, long[][] counts) {
        var text = new StringBuilder();
        for (int interval = 0; interval < counts.length; interval++) {
            for (int bucket = 0; bucket < BUCKETS; bucket++) {
                if (counts[interval][bucket] == 0) continue;
                text.append("count " + tag + " " + interval + " " + nanos(bucket) + " " + counts[interval][bucket] + "\n");
            }
        }
        System.out.print(text);
    }

    private static void fail(String why) {
        System.err.println(why);
        Runtime.getRuntime().halt(1);
    }
}
