// Hosts Java's clients. hosts.py describes the commands and the reports.

import module java.base;

import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

// A poll that waits spins during a rebalance, and dozens of them would take all processors.
static final Duration PAUSE = Duration.ofMillis(150);

record Client(String name, String topic, Map<String, Object> settings, BlockingQueue<List<String>> commands)
        implements ConsumerRebalanceListener {

    void report(Object... words) {
        var text = Stream.of(words).map(String::valueOf).collect(Collectors.joining(" "));
        IO.println(name + " " + text.replace('\n', ' '));
    }

    void reportChange(String change, Collection<TopicPartition> partitions) {
        report(change, partitions.stream().map(it -> "" + it.partition()).collect(Collectors.joining(" ")));
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        reportChange("assigned", partitions);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        reportChange("released", partitions);
    }

    void read() throws InterruptedException {
        var text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, text, text)) {
            consumer.subscribe(List.of(topic), this);
            List<String> command;
            while (!List.of("close").equals(command = commands.poll())) {
                try {
                    if (command != null) {
                        consumer.commitSync();
                    } else {
                        for (var it : consumer.poll(Duration.ZERO)) {
                            report("record", it.partition(), it.offset(), it.value());
                        }
                    }
                } catch (RuntimeException error) {
                    report("error", error);
                }
                if (command != null) {
                    report("committed");
                }
                Thread.sleep(PAUSE);
            }
        }
    }

    void write() throws InterruptedException {
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (var command = commands.take(); command.getFirst().equals("send"); command = commands.take()) {
            var partition = Integer.parseInt(command.get(1));
            for (var value : command.subList(2, command.size())) {
                send(producer, partition, value);
            }
        }
        producer.close(Duration.ZERO);
    }

    void send(KafkaProducer<String, String> producer, int partition, String value) {
        try {
            producer.send(new ProducerRecord<>(topic, partition, null, value), (stored, error) -> {
                if (error == null) {
                    report("delivered", value, stored.offset());
                } else {
                    report("failed", value, error);
                }
            });
        } catch (RuntimeException error) {
            report("failed", value, error);
        }
    }

    void serve(boolean isReader) {
        try {
            if (isReader) {
                read();
            } else {
                write();
            }
        } catch (RuntimeException | InterruptedException error) {
            report("error", error);
        }
        report("closed");
    }
}

void main() {
    var clients = new HashMap<String, Client>();
    IO.println("ready");
    for (var line = IO.readln(); line != null; line = IO.readln()) {
        var words = List.of(line.split(" "));
        String name = words.get(0), verb = words.get(1);
        if (!verb.equals("read") && !verb.equals("write")) {
            clients.get(name).commands().add(words.subList(1, words.size()));
            continue;
        }

        // Metrics would take much of the time of a short-lived client.
        var settings = new HashMap<String, Object>();
        settings.putAll(Map.of("metric.reporters", "", "enable.metrics.push", "false"));
        words.stream().skip(3).map(it -> it.split("=", 2)).forEach(it -> settings.put(it[0], it[1]));
        var client = new Client(name, words.get(2), settings, new LinkedBlockingQueue<>());
        clients.put(name, client);
        Thread.ofPlatform().name(name).daemon().start(() -> client.serve(verb.equals("read")));
    }
}
