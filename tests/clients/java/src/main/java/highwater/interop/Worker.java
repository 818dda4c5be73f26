package highwater.interop;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The worker that tests/matrix/workloads/queues.py describes and runs. */
final class Worker {
    private Worker() {}

    public static void main(String[] arguments) {
        Map<String, Object> config = Map.of("bootstrap.servers", arguments[0], "group.id", "workers",
            "share.acknowledgement.mode", "explicit");
        var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("jobs"));
        while (true) {
            var records = consumer.poll(Duration.ofMillis(100));
            for (var it : records) {
                System.out.print("java got " + it.value() + "\n");
                consumer.acknowledge(it, AcknowledgeType.valueOf(it.value().split(" ")[1]));
            }
            consumer.commitSync(Duration.ofSeconds(10)).forEach((partition, error) -> {
                if (error.isEmpty()) {
                    for (var it : records.records(partition.topicPartition())) {
                        System.out.print("java ok " + it.value() + "\n");
                    }
                }
            });
        }
    }
}
