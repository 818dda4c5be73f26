package highwater.interop;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The consume-transform-produce loop that tests/matrix/workloads/transactions.py describes and runs. */
final class Copier {
    private Copier() {}

    private static KafkaConsumer<String, String> consumer(String bootstrap, String protocol) {
        Map<String, Object> config = new HashMap<>(Map.of(
            "bootstrap.servers", bootstrap, "group.id", "copiers", "group.protocol", protocol,
            "isolation.level", "read_committed", "enable.auto.commit", false,
            "auto.offset.reset", "earliest", "max.poll.records", 100, "max.poll.interval.ms", 10000));
        if (protocol.equals("classic")) {
            config.putAll(Map.of("session.timeout.ms", 2000, "heartbeat.interval.ms", 200,
                "partition.assignment.strategy", "org.apache.kafka.clients.consumer.RangeAssignor"));
        }
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    public static void main(String[] arguments) {
        Map<String, Object> config = Map.of("bootstrap.servers", arguments[0],
            "transactional.id", "java", "transaction.timeout.ms", 10000);
        var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        producer.initTransactions();
        var consumer = consumer(arguments[0], arguments[1]);
        consumer.subscribe(List.of("input"));
        for (int number = 1; ; ) {
            var records = consumer.poll(Duration.ofMillis(100));
            if (records.isEmpty()) {
                continue;
            }
            String name = arguments[2] + "-" + number++;
            boolean commits = number % 5 != 0;
            producer.beginTransaction();
            try {
                for (var it : records) {
                    byte[] value = (it.value() + " " + name).getBytes(UTF_8);
                    producer.send(new ProducerRecord<>("output", value, value));
                }
                producer.flush();
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            } catch (KafkaException abortable) {
                commits = false;
            }
            if (commits) {
                System.out.println("invoke " + name + " " + records.count());
                producer.commitTransaction();
                System.out.println("ok " + name);
            } else {
                producer.abortTransaction();
                System.out.println("fail " + name);
                records.partitions().forEach(it -> consumer.seek(it, records.records(it).get(0).offset()));
            }
        }
    }
}
