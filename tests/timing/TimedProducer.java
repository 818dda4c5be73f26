import java.util.HashMap;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringSerializer;

/** A producer of Apache Kafka's own library that tells how long each record waited; see `timing`. */
final class TimedProducer {
    private static volatile boolean isEnding;

    public static void main(String[] words) {
        String topic = words[1];
        int partitions = Integer.parseInt(words[2]);
        int recordsPerS = Integer.parseInt(words[3]);
        int recordBytes = Integer.parseInt(words[4]);
        var settings = new HashMap<String, Object>();
        settings.put("bootstrap.servers", words[0]);
        for (int at = 5; at < words.length; at++) {
            String[] setting = words[at].split("=", 2);
            settings.put(setting[0], setting[1]);
        }
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.partitionsFor(topic);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            isEnding = true;
            producer.flush();
        }));
        System.out.println("ready");
        long beganNs = System.nanoTime();
        // An error says that whoever started it is gone.
        for (long next = 0; !isEnding && !System.out.checkError(); next++) {
            long number = next;
            long dueNs = beganNs + number * 1_000_000_000L / recordsPerS;
            while (System.nanoTime() < dueNs) {
                LockSupport.parkNanos(dueNs - System.nanoTime());
            }
            String digits = Long.toString(dueNs);
            String value = digits + " ".repeat(recordBytes - digits.length());
            producer.send(
                    new ProducerRecord<>(topic, (int) (number % partitions), null, value),
                    (stored, error) -> tell(number, dueNs, stored, error));
        }
    }

    private static void tell(long number, long dueNs, RecordMetadata stored, Exception error) {
        String outcome =
                error == null ? "" + stored.offset() : "-1 " + error.getClass().getSimpleName();
        System.out.println("record " + number + " " + dueNs + " " + System.nanoTime() + " " + outcome);
    }
}
