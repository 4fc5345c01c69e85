import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.CheckpointingOptions;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.StateRecoveryOptions;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies the topic `in` to `out` exactly once: Copy BOOTSTRAP CHECKPOINTS SECONDS [CHECKPOINT].
 * It stops with a savepoint once there is a file CHECKPOINTS/stop. With -Dmoved=true its sink begins anew.
 */
public final class Copy {
    public static void main(String[] args) throws Exception {
        var settings = new Configuration();
        settings.set(CheckpointingOptions.CHECKPOINTS_DIRECTORY, "file://" + args[1]);
        settings.set(CheckpointingOptions.CHECKPOINTING_INTERVAL, Duration.ofSeconds(Long.parseLong(args[2])));
        var isMoved = Boolean.getBoolean("moved");
        settings.set(StateRecoveryOptions.SAVEPOINT_IGNORE_UNCLAIMED_STATE, isMoved);
        if (args.length > 3) {
            settings.set(StateRecoveryOptions.SAVEPOINT_PATH, "file://" + args[3]);
        }
        var source = KafkaSource.<String>builder()
                .setBootstrapServers(args[0])
                .setTopics("in")
                .setGroupId("copy")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        var records = KafkaRecordSerializationSchema.<String>builder()
                .setTopic("out")
                .setValueSerializationSchema(new SimpleStringSchema())
                .build();
        var sink = KafkaSink.<String>builder()
                .setBootstrapServers(args[0])
                .setRecordSerializer(records)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("copy")
                .build();
        var flink = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "in")
                .uid("in")
                .sinkTo(sink)
                .uid(isMoved ? "moved out" : "out");
        var job = flink.executeAsync();
        var result = job.getJobExecutionResult();
        while (!result.isDone()) {
            if (Files.deleteIfExists(Path.of(args[1], "stop"))) {
                job.stopWithSavepoint(false, "file://" + args[1], SavepointFormatType.CANONICAL);
            }
            Thread.sleep(100);
        }
        result.get();
    }
}
