import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertNotNull;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.After;
import org.junit.Before;
import org.junit.Test;

/** A broker of its own for each test: {@code mvn test}. */
public class EmbeddedTest {
    private Process broker;
    private String address;

    @Before
    public void startBroker() throws Exception {
        broker = new ProcessBuilder("highwater", "dev", "--port", "0", "--print-address", "--memory")
                .redirectError(ProcessBuilder.Redirect.INHERIT)
                .start();
        address = broker.inputReader().readLine();
        assertNotNull("highwater did not start", address);
    }

    @After
    public void stopBroker() throws Exception {
        broker.destroy();
        broker.waitFor();
    }

    @Test
    public void aRecordComesBack() throws Exception {
        var out = new StringSerializer();
        try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", address), out, out)) {
            producer.send(new ProducerRecord<>("greetings", "hello")).get();
        }

        var in = new StringDeserializer();
        Map<String, Object> settings =
                Map.of("bootstrap.servers", address, "group.id", "test", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, in, in)) {
            consumer.subscribe(List.of("greetings"));
            assertEquals("hello", consumer.poll(Duration.ofSeconds(30)).iterator().next().value());
        }
    }
}
