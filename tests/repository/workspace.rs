//! Checks the Cargo manifests of the workspace: tests must build with the feature `testing`, the
//! shipped program must not, and the pure crates must not depend on a runtime.

use std::process::Command;

use crate::tidy::source::{files, module, root};

/// The crates that Cargo builds for a package, each with its features.
fn tree(package: &str, edges: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--frozen",
            "--prefix",
            "none",
            "--format",
            "{lib} {f}",
        ])
        .args(["--package", package, "--edges", edges])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn members() -> Vec<String> {
    let manifests = files("src", "Cargo.toml").into_iter();
    manifests
        .map(|(name, _)| module(&name).to_owned())
        .collect()
}

#[test]
fn no_test_build_contains_the_real_addresses_of_cloud_providers() {
    // The unit tests of `kafka` have `cfg(test)`.
    let others = members().into_iter().filter(|name| name != "kafka");
    for package in others
        .map(|name| format!("truemirror-{name}"))
        .chain(["truemirror".to_owned()])
    {
        let tree = tree(&package, "normal,dev");
        let kafka = tree
            .lines()
            .find(|line| line.starts_with("truemirror_kafka "));
        assert!(
            kafka.is_none_or(|features| features.contains("testing")),
            "{package} needs truemirror-kafka with the feature testing as a dev-dependency"
        );
    }
}

#[test]
fn the_packaged_program_has_no_code_for_tests() {
    let tree = tree("truemirror", "normal");
    assert!(tree.contains("truemirror_host"), "{tree}");

    // aws-config always enables that feature of the SDK's other crates.
    for line in tree.lines().filter(|line| !line.starts_with("aws_")) {
        assert!(
            !line.contains("testing") && !line.contains("test-util"),
            "{line}"
        );
    }
}

#[test]
fn domain_and_wire_do_not_depend_on_tokio_rand_or_tracing() {
    let tree = tree("truemirror-wire", "normal");
    assert!(tree.contains("truemirror_domain"), "{tree}");
    for name in ["\ntokio ", "\nrand ", "\ntracing "] {
        assert!(!tree.contains(name), "{tree}");
    }
}

#[test]
fn each_crate_uses_the_workspace_lints_and_is_listed_in_architecture_md() {
    let map = std::fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    for (name, manifest) in files("src", "Cargo.toml") {
        assert!(manifest.contains("[lints]\nworkspace = true"), "{name}");
        assert!(map.contains(&format!("| `{}` |", module(&name))), "{name}");
    }
}
