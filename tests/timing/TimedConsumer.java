import java.time.Duration;
import java.util.HashMap;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A consumer of Apache Kafka's own library that tells when each record arrived; see `timing`. */
final class TimedConsumer {
    public static void main(String[] words) {
        int partitions = Integer.parseInt(words[2]);
        var settings = new HashMap<String, Object>();
        settings.put("bootstrap.servers", words[0]);
        for (int at = 3; at < words.length; at++) {
            String[] setting = words[at].split("=", 2);
            settings.put(setting[0], setting[1]);
        }
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        var all = IntStream.range(0, partitions).mapToObj(it -> new TopicPartition(words[1], it)).toList();
        consumer.assign(all);
        consumer.seekToBeginning(all);

        System.out.println("ready");
        // An error says that whoever started it is gone.
        while (!System.out.checkError()) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                long number = record.offset() * partitions + record.partition();
                String times = record.value().strip() + " " + System.nanoTime();
                System.out.println("record " + number + " " + times + " " + record.offset());
            }
        }
    }
}
