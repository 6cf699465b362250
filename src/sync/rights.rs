//! The command that grants a missing right, for messages to operators. Must not find out which right is missing.

use crate::kafka::cluster::Side;

/// The command that grants an operation; `resource` are its arguments, `--cluster`, or `--topic` and a name.
pub(super) fn grant(side: Side, operation: &str, resource: &str) -> String {
    format!(
        "grant it at the {side}: kafka-acls.sh --add --allow-principal User:<truemirror's> --operation {operation} {resource}"
    )
}

/// The same for several operations.
pub(super) fn grant_all(side: Side, operations: &[&str], resource: &[&str]) -> String {
    grant(side, &operations.join(" --operation "), &resource.join(" "))
}
