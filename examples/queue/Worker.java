import java.io.IOException;
import java.time.Duration;
import java.util.List;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.utils.Utils;

/** Squares the numbers in {@code jobs}, and rejects other records. Start as many as you need. */
public final class Worker {
    public static void main(String[] arguments) throws IOException {
        var text = new StringDeserializer();
        var consumer = new KafkaShareConsumer<>(Utils.loadProps(arguments[0]), text, text);
        consumer.subscribe(List.of("jobs"));
        while (true) {
            // Each poll sends the acknowledgements of the last one.
            for (var job : consumer.poll(Duration.ofSeconds(1))) {
                try {
                    long number = Long.parseLong(job.value());
                    System.out.println("square " + number * number);
                    consumer.acknowledge(job, AcknowledgeType.ACCEPT);
                } catch (NumberFormatException permanent) {
                    // After a temporary failure, RELEASE has the job delivered again.
                    consumer.acknowledge(job, AcknowledgeType.REJECT);
                }
            }
        }
    }
}
