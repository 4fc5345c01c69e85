import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.EmitStrategy;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.state.Stores;

/** Counts the words of the topic "text" in RocksDB, for ../streams.py. Takes a properties file. */
public final class WordCount implements StateRestoreListener {
    public static void main(String[] args) throws Exception {
        var properties = new Properties();
        try (var file = Files.newBufferedReader(Path.of(args[0]))) {
            properties.load(file);
        }
        var text = Serdes.String();
        var builder = new StreamsBuilder();
        builder.stream("text", Consumed.with(text, text))
                .flatMapValues(line -> List.of(line.split(" ")))
                .groupBy((key, word) -> word, Grouped.with("words", text, text))
                .count(Materialized.as("store"))
                .toStream()
                .to("counts", Produced.with(text, Serdes.Long()));
        if (properties.containsKey("counts.minutes")) {
            countMinutes(builder);
            // By default, Streams looks for closed windows once a second at most.
            properties.put("__emit.interval.ms.kstreams.windowed.aggregation__", 0L);
        }
        var streams = new KafkaStreams(builder.build(), properties);
        streams.setGlobalStateRestoreListener(new WordCount());
        streams.start();
    }

    /**
     * Writes the number of ticks in each minute, once it is over. Only the metadata of the committed
     * offsets says which minutes were written. The store keeps them for an hour.
     */
    private static void countMinutes(StreamsBuilder builder) {
        var text = Serdes.String();
        var minute = Duration.ofMinutes(1);
        var store = Stores.persistentTimestampedWindowStore("windows", Duration.ofHours(1), minute, false);
        builder.stream("ticks", Consumed.with(text, text))
                .groupByKey()
                .windowedBy(TimeWindows.ofSizeWithNoGrace(minute))
                .emitStrategy(EmitStrategy.onWindowClose())
                .count(Materialized.as(store))
                .toStream((window, count) -> window.key())
                .mapValues(count -> count.toString())
                .to("minutes", Produced.with(text, text));
    }

    @Override
    public void onRestoreStart(TopicPartition partition, String store, long from, long to) {}

    @Override
    public void onBatchRestored(TopicPartition partition, String store, long to, long records) {}

    @Override
    public void onRestoreEnd(TopicPartition partition, String store, long records) {
        System.out.println("restored " + records);
    }
}
