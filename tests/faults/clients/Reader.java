import java.io.IOException;
import java.io.PrintStream;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;

/** Shows the judge what a read_committed consumer sees on a cluster. */
class Reader {
    /** Prints the offset and the content of each record. */
    static void print(Connection cluster, List<String> topics, PrintStream out) throws IOException {
        read(cluster, topics, record -> out.println(record.offset() + "\t" + Lines.of(record)));
    }

    static long count(Connection cluster, String topic) throws IOException {
        var count = new AtomicLong();
        read(cluster, List.of(topic), record -> count.incrementAndGet());
        return count.get();
    }

    /** A topic that does not exist has no records. */
    private static void read(Connection cluster, List<String> topics, Consumer<ConsumerRecord<String, String>> reader) throws IOException {
        try (var consumer = cluster.consumer(Map.of("fetch.max.wait.ms", "20", "allow.auto.create.topics", "false"))) {
            var partitions = topics.stream()
                .flatMap(topic -> consumer.partitionsFor(topic).stream())
                .map(partition -> new TopicPartition(partition.topic(), partition.partition()))
                .toList();
            consumer.assign(partitions);

            var ends = consumer.endOffsets(partitions);
            while (!hasReached(consumer, ends)) {
                consumer.poll(Duration.ofMillis(100)).forEach(reader);
            }
        }
    }

    static boolean hasReached(KafkaConsumer<String, String> consumer, Map<TopicPartition, Long> ends) {
        return ends.entrySet().stream().allMatch(end -> consumer.position(end.getKey()) >= end.getValue());
    }
}
