import java.io.PrintStream;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;

/** The admin requests with which a scenario inspects or damages a cluster. Those that need a partition use partition 0. */
record Administrator(Admin admin, PrintStream out) {
    void run(String command, String topic, List<String> arguments) throws Exception {
        var partition = new TopicPartition(topic, 0);
        switch (command) {
            case "set-config" -> setConfig(topic, new ConfigEntry(arguments.get(0), arguments.get(1)));
            case "reassign" -> reassign(partition, arguments.stream().map(Integer::valueOf).toList());
            case "elect-unclean" -> admin.electLeaders(ElectionType.UNCLEAN, Set.of(partition)).all().get();
            case "delete-records" -> deleteRecords(partition, Long.parseLong(arguments.get(0)));
            case "group-offsets" -> printOffsets(arguments.get(0), topic);
            case "shift-group" -> shiftGroup(arguments.get(0), partition, Long.parseLong(arguments.get(1)));
            default -> throw new IllegalArgumentException("unknown command " + command);
        }
    }

    private void setConfig(String topic, ConfigEntry config) throws Exception {
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(new AlterConfigOp(config, AlterConfigOp.OpType.SET)))).all().get();
    }

    private void reassign(TopicPartition partition, List<Integer> replicas) throws Exception {
        admin.alterPartitionReassignments(Map.of(partition, Optional.of(new NewPartitionReassignment(replicas)))).all().get();
    }

    private void deleteRecords(TopicPartition partition, long newStart) throws Exception {
        admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(newStart))).all().get();
    }

    private void printOffsets(String group, String topic) throws Exception {
        offsets(group).forEach((partition, committed) -> {
            if (partition.topic().equals(topic)) {
                out.println(partition.partition() + "\t" + committed.offset());
            }
        });
    }

    private void shiftGroup(String group, TopicPartition partition, long distance) throws Exception {
        var shifted = new OffsetAndMetadata(offsets(group).get(partition).offset() + distance);
        admin.alterConsumerGroupOffsets(group, Map.of(partition, shifted)).all().get();
    }

    private Map<TopicPartition, OffsetAndMetadata> offsets(String group) throws Exception {
        return admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
    }
}
