//! Configures test brokers with the create-topic and alter-config policy in `tests/kafka/policy`,
//! which restricts the configs and replica counts that a tenant may use.

use std::path::PathBuf;
use std::sync::LazyLock;

use super::kafka::ClusterOptions;
use super::nodes::compile;

static CLASSES: LazyLock<PathBuf> = LazyLock::new(|| compile("policy", "TenantPolicy"));

/// Tenants may set only these `configs`. `caps` limit some of them, and `replicas`.
pub fn with_policy(
    mut options: ClusterOptions,
    configs: &[&str],
    caps: &[(&str, i64)],
) -> ClusterOptions {
    options.plugins.push(CLASSES.clone());
    for (name, cap) in caps {
        options = options.with(&format!("tenant.max.{name}"), &cap.to_string());
    }
    options
        .with("tenant.configs", &configs.join(","))
        .with("create.topic.policy.class.name", "TenantPolicy")
        .with("alter.config.policy.class.name", "TenantPolicy")
}
