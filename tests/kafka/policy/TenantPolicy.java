import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.server.policy.AlterConfigPolicy;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/**
 * Restricts topics as a managed service does. The broker's properties have the rules:
 * tenant.configs lists the configs that may be set, tenant.max.KEY caps the value of one of them,
 * and tenant.max.replicas caps the replication factor.
 */
public class TenantPolicy implements CreateTopicPolicy, AlterConfigPolicy {
    private static final List<String> INTERNAL_TOPICS =
            List.of("__consumer_offsets", "__transaction_state");

    private Map<String, ?> rules;

    @Override
    public void configure(Map<String, ?> properties) {
        rules = properties;
    }

    @Override
    public void validate(CreateTopicPolicy.RequestMetadata topic) {
        if (INTERNAL_TOPICS.contains(topic.topic())) {
            return;
        }
        requireAtMost("replicas", topic.replicationFactor());
        topic.configs().forEach(this::validateConfig);
    }

    @Override
    public void validate(AlterConfigPolicy.RequestMetadata change) {
        if (!INTERNAL_TOPICS.contains(change.resource().name())) {
            change.configs().forEach(this::validateConfig);
        }
    }

    private void validateConfig(String key, String value) {
        String[] allowed = rules.get("tenant.configs").toString().split(",");
        if (!Arrays.asList(allowed).contains(key)) {
            throw new PolicyViolationException("tenants cannot set " + key);
        }
        requireAtMost(key, value);
    }

    private void requireAtMost(String name, Object value) {
        Object cap = rules.get("tenant.max." + name);
        if (cap != null && value != null && number(value) > number(cap)) {
            throw new PolicyViolationException(name + " is limited to " + cap);
        }
    }

    private static long number(Object value) {
        return Long.parseLong(value.toString());
    }

    @Override
    public void close() {}
}
