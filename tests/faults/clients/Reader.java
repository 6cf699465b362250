import java.io.IOException;
import java.io.PrintStream;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;

/** Shows the judge what a read_committed consumer sees on a cluster. */
class Reader {
    /** Prints the offset and the content of each record. A topic that does not exist has no records. */
    static void print(Connection cluster, List<String> topics, PrintStream out) throws IOException {
        try (var consumer = cluster.consumer(Map.of("fetch.max.wait.ms", "20", "allow.auto.create.topics", "false"))) {
            var partitions = topics.stream()
                .flatMap(topic -> consumer.partitionsFor(topic).stream())
                .map(partition -> new TopicPartition(partition.topic(), partition.partition()))
                .toList();
            consumer.assign(partitions);

            var ends = consumer.endOffsets(partitions);
            while (!hasReached(consumer, ends)) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> out.println(record.offset() + "\t" + Lines.of(record)));
            }
        }
    }

    static boolean hasReached(KafkaConsumer<String, String> consumer, Map<TopicPartition, Long> ends) {
        return ends.entrySet().stream().allMatch(end -> consumer.position(end.getKey()) >= end.getValue());
    }
}
