package highwater.interop;

import static highwater.interop.Checks.equal;
import static highwater.interop.Checks.fails;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ProducerFencedException;

/** The steps of transaction_checks.py. */
final class TransactionChecks {
    private TransactionChecks() {}

    private static void write(KafkaProducer<byte[], byte[]> producer, String topic, String value)
            throws Exception {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, value.getBytes(UTF_8))).get();
    }

    static String run(Broker broker) throws Exception {
        String topic = broker.create("transactions");
        var partition = new TopicPartition(topic, 0);
        var reading = Map.of("group.id", topic, "isolation.level", "read_committed");
        try (var first = broker.producer(Map.of("transactional.id", topic));
                var second = broker.producer(Map.of("transactional.id", topic));
                var consumer = broker.consumer(reading)) {
            first.initTransactions();
            long offset = 0;
            for (String value : List.of("first", "aborted", "fenced")) {
                write(first, topic, value);
                first.sendOffsetsToTransaction(
                    Map.of(partition, new OffsetAndMetadata(++offset)), consumer.groupMetadata());
                switch (value) {
                    case "first" -> first.commitTransaction();
                    case "aborted" -> first.abortTransaction();
                    default -> second.initTransactions();
                }
            }
            fails(ProducerFencedException.class, "the earlier producer", () -> {
                first.commitTransaction();
                return null;
            });
            write(second, topic, "last");
            second.commitTransaction();
            consumer.assign(List.of(partition));
            equal(consumer.position(partition), 1L, "committed offset");
            consumer.seek(partition, 0);
            var read = Broker.poll(consumer, 2);
            var values = read.stream().map(it -> new String(it.value(), UTF_8));
            equal(values.toList(), List.of("first", "last"), "committed records");
            if (!Checks.IS_DISTURBED) {
                equal(read.stream().map(it -> it.offset()).toList(), List.of(0L, 6L), "offsets");
            }
        }
        return null;
    }
}
