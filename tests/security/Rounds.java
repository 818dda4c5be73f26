import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Utils;

/** Writes a record to each of three partitions and reads them in a group, until that fails. */
public class Rounds {
    public static void main(String[] arguments) throws Exception {
        Properties settings = Utils.loadProps(arguments[0]);
        try {
            var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
            var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            consumer.subscribe(List.of("java"));
            while (true) {
                for (int partition = 0; partition < 3; partition++) {
                    producer.send(new ProducerRecord<>("java", partition, null, "a")).get();
                }
                for (int count = 0; count < 3; ) {
                    count += consumer.poll(Duration.ofSeconds(1)).count();
                }
                System.out.println("round");
                Thread.sleep(200);
            }
        } catch (Exception failure) {
            System.out.println("ended " + failure + " " + failure.getCause());
            System.exit(0);
        }
    }
}
