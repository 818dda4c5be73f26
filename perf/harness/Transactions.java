import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The client of transactions.py. For each line "WORKLOAD SECONDS" it prints one line of JSON. */
public final class Transactions {
    private static final String VALUE = "v".repeat(100);

    private static KafkaProducer<String, String> producer(Map<String, Object> config) {
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    /** Returns when the commit began. */
    private static long transact(KafkaProducer<String, String> producer, String topic) {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, VALUE));
        producer.flush();
        long began = System.nanoTime();
        producer.commitTransaction();
        return began;
    }

    /** The moments at which committed records arrive. */
    private static LinkedBlockingQueue<Long> watch(String bootstrap) {
        var arrivals = new LinkedBlockingQueue<Long>();
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap,
            "isolation.level", "read_committed", "auto.offset.reset", "earliest");
        new Thread(() -> {
            var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
            consumer.assign(List.of(new TopicPartition("watched", 0)));
            while (true) {
                consumer.poll(Duration.ofSeconds(1)).forEach(it -> arrivals.add(System.nanoTime()));
            }
        }).start();
        return arrivals;
    }

    private static void repeat(Callable<Long> operation, int seconds) throws Exception {
        var times = new ArrayList<Long>();
        long began = System.nanoTime(), last = began, gap = 0;
        while (last - began < seconds * 1_000_000_000L) {
            times.add(operation.call() / 1000);
            gap = Math.max(gap, System.nanoTime() - last);
            last = System.nanoTime();
        }
        times.sort(null);
        int count = times.size();
        System.out.printf("{\"rate\": %s, \"p50\": %s, \"p99\": %s, \"gap\": %s}%n",
            count * 1e9 / (last - began), times.get(count / 2), times.get(count * 99 / 100), gap / 1e6);
    }

    public static void main(String[] arguments) throws Exception {
        var plain = producer(Map.of("bootstrap.servers", arguments[0], "linger.ms", 0));
        var producer = producer(Map.of("bootstrap.servers", arguments[0], "transactional.id", "perf"));
        producer.initTransactions();
        var arrivals = watch(arguments[0]);
        Map<String, Callable<Long>> workloads = Map.of(
            "commit", () -> -transact(producer, "written") + System.nanoTime(),
            "visible", () -> -transact(producer, "watched") + arrivals.take(),
            "produce", () -> {
                long began = System.nanoTime();
                plain.send(new ProducerRecord<>("written", VALUE)).get();
                return System.nanoTime() - began;
            });
        try (var input = new Scanner(System.in)) {
            while (input.hasNext()) {
                repeat(workloads.get(input.next()), input.nextInt());
            }
        } catch (Exception failure) {
            failure.printStackTrace();
        }
        System.exit(0);
    }
}
