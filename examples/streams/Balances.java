import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Properties;
import java.util.StringJoiner;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.errors.InvalidStateStoreException;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.state.HostInfo;
import org.apache.kafka.streams.state.QueryableStoreTypes;

/**
 * Keeps the balance of each account in a RocksDB store, and serves the store over HTTP.
 *
 * <p>A record of the topic {@code payments} is keyed by branch. Its value is "ACCOUNT SEQUENCE AMOUNT", or
 * "ACCOUNT SEQUENCE close" to delete the account. Each new balance goes to the topic {@code balances}.
 */
public final class Balances {
    private static final String STORE = "accounts";
    private static final AtomicLong processed = new AtomicLong();
    private static final AtomicLong restored = new AtomicLong();

    private static Topology topology() {
        var builder = new StreamsBuilder();
        builder.<String, String>stream("payments")
            .groupBy((branch, payment) -> payment.split(" ")[0], Grouped.as("by-account"))
            .aggregate(() -> "0 0", Balances::apply, Materialized.as(STORE))
            .toStream()
            .mapValues(state -> state == null ? null : state.split(" ")[1])
            .to("balances");
        return builder.build();
    }

    /** The state is "SEQUENCE BALANCE". Returning null deletes it and writes a tombstone. */
    private static String apply(String account, String payment, String state) {
        processed.incrementAndGet();
        String[] fields = payment.split(" ");
        String[] last = state.split(" ");
        // At-least-once processing may repeat a payment after a failure.
        if (Long.parseLong(fields[1]) <= Long.parseLong(last[0])) {
            return state;
        }
        if (fields[2].equals("close")) {
            return null;
        }
        return fields[1] + " " + (Long.parseLong(last[1]) + Long.parseLong(fields[2]));
    }

    private static String report(KafkaStreams streams) {
        var query = StoreQueryParameters.fromNameAndType(
            STORE, QueryableStoreTypes.<String, String>keyValueStore());
        var balances = new StringJoiner(",", "{", "}");
        try (var all = streams.store(query).all()) {
            all.forEachRemaining(it -> balances.add("\"%s\":%s".formatted(it.key, it.value.split(" ")[1])));
        }
        return "{\"restored\":%s,\"processed\":%s,\"balances\":%s}\n"
            .formatted(restored, processed, balances);
    }

    private static void respond(KafkaStreams streams, HttpExchange exchange) throws IOException {
        try (exchange) {
            if (streams.state() != KafkaStreams.State.RUNNING) {
                exchange.sendResponseHeaders(503, -1);
                return;
            }
            try {
                byte[] body = report(streams).getBytes(StandardCharsets.UTF_8);
                exchange.sendResponseHeaders(200, body.length);
                exchange.getResponseBody().write(body);
            } catch (InvalidStateStoreException rebalancing) {
                exchange.sendResponseHeaders(503, -1);
            }
        }
    }

    private static final class RestoreCounter implements StateRestoreListener {
        @Override
        public void onRestoreStart(TopicPartition partition, String store, long start, long end) {}

        @Override
        public void onBatchRestored(TopicPartition partition, String store, long offset, long records) {
            restored.addAndGet(records);
        }

        @Override
        public void onRestoreEnd(TopicPartition partition, String store, long records) {}
    }

    public static void main(String[] arguments) throws IOException {
        Properties config = Utils.loadProps(arguments[0]);
        config.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        var streams = new KafkaStreams(topology(), config);
        streams.setGlobalStateRestoreListener(new RestoreCounter());
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));

        var address = HostInfo.buildFromEndpoint(config.getProperty("application.server"));
        var server = HttpServer.create(new InetSocketAddress(address.host(), address.port()), 0);
        server.createContext("/", exchange -> respond(streams, exchange));
        streams.start();
        server.start();
    }
}
