import java.io.FileReader;
import java.io.IOException;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Creates clients from a properties file with the address of a cluster and the credentials for it. */
record Connection(String file) {
    /** Kafka's defaults make the producer idempotent, with acks=all. */
    KafkaProducer<String, String> producer(Map<String, String> settings) throws IOException {
        return new KafkaProducer<>(with(settings), new StringSerializer(), new StringSerializer());
    }

    KafkaConsumer<String, String> consumer(Map<String, String> settings) throws IOException {
        var properties = with(settings);
        properties.putAll(Map.of("isolation.level", "read_committed", "enable.auto.commit", "false"));
        properties.putIfAbsent("auto.offset.reset", "earliest");
        return new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
    }

    Admin admin() throws IOException {
        return Admin.create(with(Map.of()));
    }

    private Properties with(Map<String, String> settings) throws IOException {
        var properties = new Properties();
        try (var reader = new FileReader(file)) {
            properties.load(reader);
        }
        properties.putAll(settings);
        return properties;
    }
}
