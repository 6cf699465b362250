import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Map;
import java.util.TreeMap;
import java.util.zip.CRC32C;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** `Digest SERVERS PATTERN` prints a checksum of offsets, timestamps, keys, values and headers for each partition. */
public class Digest {
    public static void main(String[] args) {
        org.apache.log4j.LogManager.getLoggerRepository().setThreshold(org.apache.log4j.Level.OFF);
        Map<String, Object> config = Map.of(
            "bootstrap.servers", args[0], "isolation.level", "read_committed", "auto.offset.reset", "earliest",
            "max.poll.records", 100_000, "receive.buffer.bytes", -1);
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partitions = consumer.listTopics().values().stream().flatMap(list -> list.stream())
                .filter(info -> info.topic().matches(args[1]))
                .map(info -> new TopicPartition(info.topic(), info.partition())).toList();
            consumer.assign(partitions);
            var ends = consumer.endOffsets(partitions);
            var sums = new TreeMap<String, CRC32C>();
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                var records = consumer.poll(Duration.ofSeconds(1));
                for (var partition : records.partitions()) {
                    var sum = sums.computeIfAbsent(partition.toString(), name -> new CRC32C());
                    for (var record : records.records(partition)) {
                        sum.update(ByteBuffer.allocate(16).putLong(record.offset()).putLong(record.timestamp()).flip());
                        add(sum, record.key());
                        add(sum, record.value());
                        for (var header : record.headers()) {
                            add(sum, header.key().getBytes());
                            add(sum, header.value());
                        }
                    }
                }
            }
            sums.forEach((name, sum) -> System.out.println(name + " " + sum.getValue()));
        }
    }

    private static void add(CRC32C sum, byte[] bytes) {
        sum.update(bytes == null ? -1 : bytes.length);
        if (bytes != null) {
            sum.update(bytes);
        }
    }
}
