import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Map;
import java.util.Properties;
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

    /** Arguments: the bootstrap servers, a directory for checkpoints, and client.properties. */
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        try (var reader = Files.newBufferedReader(Path.of(arguments[2]))) {
            settings.load(reader);
        }
        var source = KafkaSource.<String>builder()
            .setBootstrapServers(arguments[0])
            .setProperties(settings)
            .setTopics("amounts")
            .setGroupId("totals")
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        var sink = KafkaSink.<String>builder()
            .setBootstrapServers(arguments[0])
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("totals")
            .setKafkaProducerConfig(settings)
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
