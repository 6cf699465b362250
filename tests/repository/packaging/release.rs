//! Runs `deploy/release` in a small scratch repository, and checks the chart, the order of
//! publishing, and the cases that it rejects. Stub scripts replace every program that would use the
//! network.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use tempfile::TempDir;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const IMAGE: &str = "127.0.0.1:1/acme/mirror";
const TOKEN: &str = "token-of-the-test";

/// Records its call, and fails if the call contains `FAILING`. Helm's other commands are real.
const STAND_IN: &str = r#"#!/bin/sh
[ "$1" != helm ] || [ "$2" = push ] || exec "$SOURCES/tests/deploy/tool" "$@"
echo "${0##*/}" $* >>target/calls
case "$*" in
  *"${FAILING:-no call}"*) exit 1 ;;
  api*) printf %s "$IS_DRAFT" ;;
esac
"#;

struct Checkout(TempDir);

impl Checkout {
    /// A tagged checkout with the real chart, and dummy artifacts for both architectures.
    fn ready_to_publish() -> Self {
        let checkout = Self(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
        for name in ["bin/gh", "bin/buildah", "tests/deploy/tool"] {
            let path = checkout.0.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, STAND_IN).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        checkout.succeed(
            r#"env -C "$SOURCES" cp -r --parents .gitignore Cargo.toml deploy tests/kafka/need "$PWD"
            git init; git config user.name test; git config user.email test@example.org
            git add .; git commit -m first; git tag -m release v$VERSION
            release chart
            cd target/artifacts; touch ../calls
            echo built | gzip | tee >/dev/null truemirror_${VERSION}_{amd64,arm64}.deb \
              truemirror-$VERSION-{x86_64,aarch64}-{linux.tar.gz,linux.cdx.json,image.tar.gz}"#,
        );
        checkout
    }

    fn run(&self, script: &str) -> Output {
        let prelude = r#"unset "${!GIT_@}"; export GIT_CONFIG_GLOBAL=/dev/null PATH=$PWD/bin:$PATH
            release() { deploy/release --registry 127.0.0.1:1 "$@"; }"#;
        Command::new("bash")
            .args(["-ec", &format!("{prelude}\n{script}")])
            .current_dir(self.0.path())
            .env("SOURCES", env!("CARGO_MANIFEST_DIR"))
            .env("VERSION", VERSION)
            .env("GITHUB_REPOSITORY", "Acme/Mirror")
            .env("GH_TOKEN", TOKEN)
            .env("KUBECONFIG", "/dev/null")
            .output()
            .unwrap()
    }

    fn succeed(&self, script: &str) -> String {
        let output = self.run(script);
        assert!(output.status.success(), "{script}: {output:#?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The calls of the stand-ins since the last use of this method.
    fn take_calls(&self) -> String {
        self.succeed("cat target/calls; : >target/calls")
    }
}

#[test]
fn the_chart_starts_the_image_of_its_release() {
    let resources = Checkout::ready_to_publish().succeed(
        "sed '/^image:/,/^$/d' deploy/helm/examples/one.yaml |
          tests/deploy/tool helm template target/artifacts/*.tgz --values -",
    );
    let image = format!("image: \"{IMAGE}:{VERSION}\"");
    assert!(resources.contains(&image), "{resources}");
}

#[test]
fn a_release_stays_a_draft_until_all_files_of_its_version_are_uploaded() {
    let checkout = Checkout::ready_to_publish();
    checkout.succeed("echo old >target/artifacts/truemirror_0.0.1_amd64.deb; release publish");
    let calls = checkout.take_calls();

    let verified = checkout.succeed("cd target/artifacts; sha256sum --check --strict SHA256SUMS");
    assert_eq!(verified.lines().count(), 9, "{verified}");
    let upload = calls.lines().find(|call| call.contains("release upload"));
    let names = verified.lines().map(|line| line.trim_end_matches(": OK"));
    for name in names.chain(["SHA256SUMS"]) {
        assert!(upload.unwrap().contains(name), "{name}: {calls}");
    }

    assert_eq!(calls.matches("buildah manifest add").count(), 2, "{calls}");
    for part in [
        format!("gh release create v{VERSION} --repo Acme/Mirror --draft "),
        format!(" docker://{IMAGE}:{VERSION}\n"),
        format!(".tgz oci://{IMAGE}/charts\n"),
    ] {
        assert!(calls.contains(&part), "{part}: {calls}");
    }
    assert!(calls.ends_with(" --draft=false\n"), "{calls}");
    assert!(!calls.contains(TOKEN), "{calls}");
}

#[test]
fn a_failure_leaves_a_draft_that_the_next_run_finishes() {
    let checkout = Checkout::ready_to_publish();
    for failing in ["release upload", "login", "manifest push", "helm push"] {
        let output = checkout.run(&format!("FAILING='{failing}' release publish"));
        assert!(!output.status.success(), "{failing}");
        let calls = checkout.take_calls();
        assert!(calls.lines().last().unwrap().contains(failing), "{calls}");
    }

    checkout.succeed("IS_DRAFT=true release publish");
    let calls = checkout.take_calls();
    assert!(!calls.contains("release create"), "{calls}");
    assert!(calls.ends_with(" --draft=false\n"), "{calls}");
}

#[test]
fn nothing_is_sent_if_the_release_exists_or_may_exist() {
    let checkout = Checkout::ready_to_publish();
    for state in ["IS_DRAFT=false", "FAILING=api"] {
        let output = checkout.run(&format!("{state} release publish"));
        assert!(!output.status.success(), "{state}");
        let calls = checkout.take_calls();
        assert_eq!(calls.lines().count(), 1, "{calls}");
    }
}

#[test]
fn a_wrong_or_incomplete_release_is_rejected_before_any_request() {
    for (fault, reason) in [
        ("set -- --tag v0.0.1", "the tag is v0.0.1, but Cargo.toml"),
        ("set -- --repository acme/other", "run the step chart"),
        ("set -- --repository 'a|b'", "the form OWNER/NAME"),
        ("unset GH_TOKEN", "needs GH_TOKEN"),
        ("git tag -d v$VERSION", "does not exist"),
        ("git commit --allow-empty -m later", "at another commit"),
        ("echo >>Cargo.toml", "M Cargo.toml"),
        ("sed -i s/$VERSION/1.0.0-rc.1/ Cargo.toml", "no suffix"),
        ("sed -i /^appV/d deploy/helm/*/Chart.yaml", "'appVersion: "),
        ("rm target/artifacts/*arm64.deb", "_arm64.deb; run"),
    ] {
        let checkout = Checkout::ready_to_publish();
        let output = checkout.run(&format!("{fault}; release \"$@\" publish"));
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{fault}: {stderr}");
        assert!(stderr.contains(reason), "{fault}: {stderr}");
        assert_eq!(checkout.take_calls(), "", "{fault}");
    }
}
