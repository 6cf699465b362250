//! Configures test brokers with the create-topic and alter-config policy in `tests/kafka/policy`,
//! which restricts the configs and replica counts that a tenant may use.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use super::kafka::ClusterOptions;
use super::nodes::{Installation, default_version};

/// The directory with the compiled class. Debian's Java runtime has the compiler as a module.
static CLASSES: LazyLock<PathBuf> = LazyLock::new(|| {
    let classes = Path::new(env!("CARGO_TARGET_TMPDIR")).join("policy");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kafka/policy/TenantPolicy.java");

    let mut javac = Command::new("java");
    javac.args([
        "-m",
        "jdk.compiler/com.sun.tools.javac.Main",
        "-proc:none",
        "-cp",
    ]);
    javac.arg(Installation::prepare(&default_version()).class_path());
    javac.arg("-d").arg(&classes).arg(source);
    assert!(javac.status().unwrap().success());
    classes
});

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
