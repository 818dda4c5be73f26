import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.producer.ProducerConfig;

/** Prints the keys of Kafka's producer, consumer and admin client. */
public class ClientKeys {
    public static void main(String[] arguments) {
        ProducerConfig.configNames().forEach(System.out::println);
        ConsumerConfig.configNames().forEach(System.out::println);
        AdminClientConfig.configNames().forEach(System.out::println);
    }
}
