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

    public static void main(String[] arguments) throws InterruptedException {
        Map<String, Object> config = Map.of("bootstrap.servers", arguments[0], "group.id", "workers",
            "share.acknowledgement.mode", "explicit");
        var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("jobs"));
        while (true) {
            var records = consumer.poll(Duration.ofMillis(100));
            for (var it : records) {
                System.out.print("java got " + it.value() + "\n");
                String[] words = it.value().split(" ");
                if (words[2].equals("poison")) {
                    Runtime.getRuntime().halt(1);
                }
                if (words[2].equals("slow")) {
                    Thread.sleep(1000);
                }
                consumer.acknowledge(it, AcknowledgeType.valueOf(words[1]));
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
