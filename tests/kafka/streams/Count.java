import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

/**
 * Counts the records of each key exactly once, in a group of the type "streams".
 * Arguments: application id, input topic, output topic, state directory, and settings as KEY=VALUE.
 *
 * A line of the standard input with bootstrap servers starts new clients without local state, and the next line closes them.
 * That is a restart without the cost of a new JVM. The program prints "failed: ERROR" if an error ends the clients, and "closed".
 */
public class Count {
    public static void main(String[] args) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String servers; (servers = input.readLine()) != null; ) {
            KafkaStreams streams = start(servers, args);
            input.readLine();
            streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
            System.out.println("closed");
        }
    }

    static KafkaStreams start(String servers, String[] args) {
        Properties config = new Properties();
        config.put("bootstrap.servers", servers);
        config.put("application.id", args[0]);
        config.put("state.dir", args[3] + "/" + System.nanoTime());
        config.put("group.protocol", "streams");
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("statestore.cache.max.bytes", "0");
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        for (int at = 4; at < args.length; at++) {
            String[] setting = args[at].split("=", 2);
            config.put(setting[0], setting[1]);
        }
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(args[1])
            .groupByKey()
            .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")))
            .toStream()
            .mapValues(count -> "count " + count + ".")
            .to(args[2]);
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.setUncaughtExceptionHandler(error -> {
            Throwable cause = error;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            System.err.println("Count failed: " + cause);
            System.out.println("failed: " + cause);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
        return streams;
    }
}
