import java.io.IOException;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;

/** Reads "ACCOUNT AMOUNT" from {@code amounts}, and writes "ACCOUNT TOTAL" to {@code totals}. */
public final class Totals {
    private static String add(String total, String amount) {
        String[] fields = total.split(" ");
        return fields[0] + " " + (Long.parseLong(fields[1]) + Long.parseLong(amount.split(" ")[1]));
    }

    public static void main(String[] arguments) throws IOException {
        var builder = new StreamsBuilder();
        builder.stream("amounts", Consumed.with(Serdes.String(), Serdes.String()))
            .groupByKey()
            .reduce(Totals::add, Materialized.as("accounts"))
            .toStream()
            .to("totals");
        var streams = new KafkaStreams(builder.build(), Utils.loadProps(arguments[0]));
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
