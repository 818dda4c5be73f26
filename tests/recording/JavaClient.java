import java.io.IOException;
import java.io.PrintWriter;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A client of Apache Kafka's own library that records its history; see `recording`. */
final class JavaClient {
    private static final int RECORDS_MAX = 8;
    private static final int PADDING_BYTES_MAX = 500;
    private static final int PAUSE_MS_MAX = 20;
    /** Some records are given up before a fault is over: nobody knows what became of them. */
    private static final int[] DELIVERY_LIMITS_MS = {3_000, 60_000};
    /** Short-lived producers: how many at a time, and the partitions of each. */
    private static final int LANES = 24;
    private static final int SHORT_PARTITIONS = 3;
    /** Their records for each partition, and the longest pause before a record. */
    private static final int SHORT_RECORDS_MIN = 2;
    private static final int SHORT_RECORDS_MAX = 3;
    private static final int SHORT_PAUSE_MS_MAX = 800;
    /** Longer than faults and the elections after them last. */
    private static final int SHORT_DELIVERY_LIMIT_MS = 45_000;
    private static final Duration POLL = Duration.ofMillis(100);

    private final Map<String, String> options;
    private final String topic;
    private final int partitions;
    private final int processes;
    private final Random random;
    private final PrintWriter history;
    private int process;
    /** The value of the next record. */
    private long number;
    private static volatile boolean isEnding;

    private JavaClient(Map<String, String> options) throws Exception {
        this.options = options;
        topic = options.get("--topic");
        partitions = Integer.parseInt(options.get("--partitions"));
        process = Integer.parseInt(options.get("--process"));
        processes = Integer.parseInt(options.get("--processes"));
        random = new Random(Long.parseLong(options.get("--seed")));
        history = new PrintWriter(options.get("--history"), StandardCharsets.UTF_8);
    }

    /** One lane of short-lived producers: a process of its own in the same history. */
    private JavaClient(JavaClient client, int lane) {
        options = client.options;
        topic = client.topic;
        partitions = client.partitions;
        process = client.process + lane * client.processes;
        processes = LANES * client.processes;
        random = new Random(client.random.nextLong());
        history = client.history;
    }

    public static void main(String[] words) throws Exception {
        Map<String, String> options = new HashMap<>();
        for (int at = 1; at + 1 < words.length; at += 2) {
            options.put(words[at], words[at + 1]);
        }
        JavaClient client = new JavaClient(options);
        Thread waiting = new Thread(JavaClient::waitForEnd);
        waiting.setDaemon(true);
        waiting.start();
        int code = 0;
        try {
            switch (words[0]) {
                case "producer" -> client.produce();
                case "short-lived" -> client.produceBriefly();
                case "reader" -> client.read();
                case "member" -> client.takePart();
                default -> throw new IllegalArgumentException("no role: " + words[0]);
            }
        } catch (RuntimeException | ExecutionException error) {
            error.printStackTrace();
            code = 1;
        }
        // Closing takes long where nodes are gone, and would tell nothing.
        Runtime.getRuntime().halt(code);
    }

    private static void waitForEnd() {
        try {
            System.in.readAllBytes();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        isEnding = true;
    }

    private void note(String type, String f, String value, String more) {
        history.printf(
                "{\"type\": \"%s\", \"f\": \"%s\", \"process\": %d, \"time\": %d, \"value\": %s%s}%n",
                type, f, process, System.nanoTime(), value, more);
        history.flush();
    }

    private static String field(String name, String text) {
        String plain = text.replaceAll("[^ -~]|[\"\\\\]", " ");
        return ", \"" + name + "\": \"" + plain + "\"";
    }

    private Map<String, Object> settings(Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(Map.of(
                "bootstrap.servers", options.get("--bootstrap-server"),
                "reconnect.backoff.ms", 20, "reconnect.backoff.max.ms", 500));
        settings.putAll(more);
        return settings;
    }

    private void produce() throws InterruptedException {
        int limitMs = DELIVERY_LIMITS_MS[process % DELIVERY_LIMITS_MS.length];
        String acks = options.get("--acks");
        var producer = new KafkaProducer<>(
                settings(Map.of(
                        "acks", acks, "enable.idempotence", acks.equals("all"), "linger.ms", 0,
                        "max.block.ms", limitMs, "delivery.timeout.ms", limitMs,
                        "request.timeout.ms", limitMs / 2)),
                new StringSerializer(), new StringSerializer());
        number = process;
        while (!isEnding) {
            int count = 1 + random.nextInt(RECORDS_MAX);
            var records = begin(random.ints(count, 0, partitions).boxed().toList(), "");
            send(producer, records, 0, "");
            Thread.sleep(random.nextInt(PAUSE_MS_MAX));
        }
    }

    private void produceBriefly() throws InterruptedException, ExecutionException {
        var lanes = new ExecutorCompletionService<Void>(Executors.newFixedThreadPool(LANES));
        for (int lane = 0; lane < LANES; lane++) {
            lanes.submit(new JavaClient(this, lane)::runLane);
        }
        for (int lane = 0; lane < LANES; lane++) {
            lanes.take().get();
        }
    }

    /** One short-lived producer after the other. */
    private Void runLane() throws InterruptedException {
        String acks = options.get("--acks");
        String mark = ", \"new-producer?\": true";
        // Registering each producer's metrics would cost more than sending its records.
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", options.get("--bootstrap-server"), "acks", acks,
                "enable.idempotence", acks.equals("all"), "metric.reporters", "",
                "delivery.timeout.ms", SHORT_DELIVERY_LIMIT_MS);
        number = process;
        while (!isEnding) {
            List<Integer> targets = new ArrayList<>();
            for (int one : random.ints(0, partitions).distinct().limit(SHORT_PARTITIONS).toArray()) {
                int count = random.nextInt(SHORT_RECORDS_MIN, SHORT_RECORDS_MAX + 1);
                targets.addAll(Collections.nCopies(count, one));
            }
            var records = begin(targets, mark);
            try (var producer =
                    new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                send(producer, records, SHORT_PAUSE_MS_MAX, mark);
            }
        }
        return null;
    }

    /** Makes a record for each of these partitions, and notes the beginning of their send. */
    private List<ProducerRecord<String, String>> begin(List<Integer> targets, String more) {
        List<ProducerRecord<String, String>> records = new ArrayList<>();
        StringJoiner begun = new StringJoiner(", ", "[", "]");
        for (int partition : targets) {
            String value = number + " ".repeat(random.nextInt(PADDING_BYTES_MAX));
            records.add(new ProducerRecord<>(topic, partition, null, value));
            begun.add("[\"send\", " + partition + ", " + number + "]");
            number += processes;
        }
        note("invoke", "send", begun.toString(), more);
        return records;
    }

    private void send(
            KafkaProducer<String, String> producer, List<ProducerRecord<String, String>> records,
            int pauseMsMax, String more) throws InterruptedException {
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (var record : records) {
            if (pauseMsMax > 0 && !isEnding) {
                Thread.sleep(random.nextInt(pauseMsMax));
            }
            sent.add(producer.send(record));
        }
        StringJoiner told = new StringJoiner(", ", "[", "]");
        TreeSet<String> errors = new TreeSet<>();
        for (int at = 0; at < records.size(); at++) {
            var record = records.get(at);
            String value = record.value().strip();
            try {
                RecordMetadata stored = sent.get(at).get();
                value = "[" + (stored.hasOffset() ? stored.offset() : "null") + ", " + value + "]";
            } catch (ExecutionException error) {
                errors.add(String.valueOf(error.getCause()));
            }
            told.add("[\"send\", " + record.partition() + ", " + value + "]");
        }
        if (errors.isEmpty()) {
            note("ok", "send", told.toString(), more);
        } else {
            note("info", "send", told.toString(), more + field("error", String.join(", ", errors)));
            process += processes;
        }
    }

    private KafkaConsumer<String, String> consumer(Map<String, Object> more) {
        Map<String, Object> settings = settings(Map.of(
                "enable.auto.commit", false, "fetch.max.wait.ms", 50,
                "allow.auto.create.topics", false));
        settings.putAll(more);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    /** What comes in one poll, as JSON; `rebalances` are noted with it, and forgotten. */
    private void poll(
            KafkaConsumer<String, String> consumer, List<String> rebalances, boolean commits) {
        note("invoke", "poll", "[[\"poll\"]]", "");
        Map<Integer, StringJoiner> given = new TreeMap<>();
        for (var record : consumer.poll(POLL)) {
            given.computeIfAbsent(record.partition(), one -> new StringJoiner(", ", "[", "]"))
                    .add("[" + record.offset() + ", " + record.value().strip() + "]");
        }
        String more = "";
        if (commits && !given.isEmpty()) {
            try {
                consumer.commitSync();
            } catch (KafkaException error) {
                // What was read is read; others will be given it again.
                more = field("commit-error", error.toString());
            }
        }
        if (!rebalances.isEmpty()) {
            more += ", \"rebalance-log\": [" + String.join(", ", rebalances) + "]";
            rebalances.clear();
        }
        StringJoiner keys = new StringJoiner(", ", "[[\"poll\", {", "}]]");
        given.forEach((partition, pairs) -> keys.add("\"" + partition + "\": " + pairs));
        note("ok", "poll", keys.toString(), more);
    }

    private void read() {
        // It never has to ask where a partition begins: a position that is out of range is an error.
        var consumer = consumer(Map.of("auto.offset.reset", "none"));
        List<TopicPartition> assigned = IntStream.range(0, partitions)
                .mapToObj(partition -> new TopicPartition(topic, partition)).toList();
        note("invoke", "assign", keys(assigned), "");
        consumer.assign(assigned);
        assigned.forEach(partition -> consumer.seek(partition, 0));
        note("ok", "assign", keys(assigned), "");
        while (!isEnding) {
            poll(consumer, new ArrayList<>(), false);
        }
    }

    private void takePart() {
        var consumer = consumer(Map.of(
                "group.id", options.get("--group"), "auto.offset.reset", "earliest",
                "session.timeout.ms", 6_000, "max.poll.interval.ms", 10_000,
                "heartbeat.interval.ms", 300, "default.api.timeout.ms", 5_000));
        List<String> rebalances = new ArrayList<>();
        String all = IntStream.range(0, partitions).boxed().toList().toString();
        String group = field("group", options.get("--group"));
        note("invoke", "subscribe", all, group);
        consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
            @Override
            public void onPartitionsAssigned(Collection<TopicPartition> given) {
                rebalances.add("{\"keys\": " + keys(given) + "}");
            }

            @Override
            public void onPartitionsRevoked(Collection<TopicPartition> taken) {
                rebalances.add("{\"keys\": " + keys(taken) + "}");
            }
        });
        note("ok", "subscribe", all, group);
        while (!isEnding) {
            poll(consumer, rebalances, true);
        }
    }

    private static String keys(Collection<TopicPartition> partitions) {
        return partitions.stream().map(TopicPartition::partition).toList().toString();
    }
}
