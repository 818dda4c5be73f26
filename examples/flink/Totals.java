import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Reads "ACCOUNT AMOUNT" from {@code amounts}, and writes "ACCOUNT TOTAL" to {@code totals}. */
public final class Totals {
    private static String add(String total, String amount) {
        String[] fields = total.split(" ");
        return fields[0] + " " + (Long.parseLong(fields[1]) + Long.parseLong(amount.split(" ")[1]));
    }

    private static String account(String line) {
        return line.split(" ")[0];
    }

    /** The job runs in this process, and resumes from the latest checkpoint in the directory. */
    private static Configuration configuration(Path checkpoints) throws IOException {
        var configuration = Configuration.fromMap(Map.of(
            "parallelism.default", "2",
            "rest.bind-address", "127.0.0.1",
            "execution.checkpointing.interval", "2 s",
            "execution.checkpointing.dir", checkpoints.toUri().toString(),
            "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION"));
        try (var files = Files.walk(Files.createDirectories(checkpoints))) {
            files.filter(it -> it.endsWith("_metadata"))
                .max(Comparator.comparing(it -> it.toFile().lastModified()))
                .ifPresent(it -> configuration.setString("execution.state-recovery.path", it.toString()));
        }
        return configuration;
    }

    /** Arguments: the bootstrap servers, and a directory for checkpoints. */
    public static void main(String[] arguments) throws Exception {
        var source = KafkaSource.<String>builder()
            .setBootstrapServers(arguments[0])
            .setTopics("amounts")
            .setGroupId("totals")
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        var sink = KafkaSink.<String>builder()
            .setBootstrapServers(arguments[0])
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("totals")
            // Flink's default of an hour needs a higher transaction.max.timeout.ms on the brokers.
            .setProperty("transaction.timeout.ms", "900000")
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                .setTopic("totals")
                .setKeySerializationSchema((String it) -> account(it).getBytes(StandardCharsets.UTF_8))
                .setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .build();
        var configuration = configuration(Path.of(arguments[1]));
        var flink = StreamExecutionEnvironment.getExecutionEnvironment(configuration);
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "amounts")
            .keyBy(Totals::account)
            .reduce(Totals::add)
            .sinkTo(sink);
        flink.execute("totals");
    }
}
