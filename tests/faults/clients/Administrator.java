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
import org.apache.kafka.common.acl.AccessControlEntryFilter;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.quota.ClientQuotaAlteration;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.quota.ClientQuotaFilter;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePatternFilter;
import org.apache.kafka.common.resource.ResourceType;

/** The admin requests with which a scenario inspects or damages a cluster. Those that need a partition use partition 0. */
record Administrator(Admin admin, PrintStream out) {
    void run(String command, String topic, List<String> arguments) throws Exception {
        var partition = new TopicPartition(topic, 0);
        switch (command) {
            case "set-config" -> setConfig(new ConfigResource(ConfigResource.Type.TOPIC, topic), arguments.get(0), arguments.get(1));
            case "set-group-config" -> setConfig(group(topic), arguments.get(0), arguments.get(1));
            case "set-quota" -> setQuota(user(topic), arguments.get(0), Double.parseDouble(arguments.get(1)));
            case "describe-application" -> describeApplication(topic);
            case "commit" -> commit(arguments.get(0), partition, Long.parseLong(arguments.get(1)));
            case "reassign" -> reassign(partition, arguments.stream().map(Integer::valueOf).toList());
            case "elect-unclean" -> admin.electLeaders(ElectionType.UNCLEAN, Set.of(partition)).all().get();
            case "delete-records" -> deleteRecords(partition, Long.parseLong(arguments.get(0)));
            case "group-offsets" -> printOffsets(arguments.get(0), topic);
            case "shift-group" -> shiftGroup(arguments.get(0), partition, Long.parseLong(arguments.get(1)));
            default -> throw new IllegalArgumentException("unknown command " + command);
        }
    }

    /** Older versions of Kafka lack this type, and must still compile this file. */
    private static ConfigResource group(String name) {
        return new ConfigResource(ConfigResource.Type.valueOf("GROUP"), name);
    }

    private static ClientQuotaEntity user(String name) {
        return new ClientQuotaEntity(Map.of(ClientQuotaEntity.USER, name));
    }

    /** Prints the configs, offsets, quotas and ACLs of the topic, the group and the user of this name. */
    private void describeApplication(String name) throws Exception {
        var resources = List.of(new ConfigResource(ConfigResource.Type.TOPIC, name), group(name));
        admin.describeConfigs(resources).all().get().forEach((resource, configs) -> {
            configs.entries().forEach(config -> out.println(resource.type() + " " + config.name() + "=" + config.value()));
        });
        out.println("offsets " + offsets(name));
        out.println("quotas " + admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get().get(user(name)));

        var matching = new ResourcePatternFilter(ResourceType.ANY, name, PatternType.MATCH);
        admin.describeAcls(new AclBindingFilter(matching, AccessControlEntryFilter.ANY)).values().get().forEach(out::println);
    }

    private void setQuota(ClientQuotaEntity entity, String key, double value) throws Exception {
        admin.alterClientQuotas(List.of(new ClientQuotaAlteration(entity, List.of(new ClientQuotaAlteration.Op(key, value))))).all().get();
    }

    private void setConfig(ConfigResource resource, String key, String value) throws Exception {
        var config = new ConfigEntry(key, value);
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
        commit(group, partition, offsets(group).get(partition).offset() + distance);
    }

    private void commit(String group, TopicPartition partition, long offset) throws Exception {
        admin.alterConsumerGroupOffsets(group, Map.of(partition, new OffsetAndMetadata(offset))).all().get();
    }

    private Map<TopicPartition, OffsetAndMetadata> offsets(String group) throws Exception {
        return admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
    }
}
