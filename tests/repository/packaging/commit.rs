//! Tests which commit `src/cli/build.rs` gives to a build, with a tiny crate in a scratch
//! repository.

use std::process::Command;

const PRELUDE: &str = r#"
    unset "${!GIT_@}" "${!CARGO_BUILD_@}" RUSTC_WORKSPACE_WRAPPER TRUEMIRROR_COMMIT
    export GIT_CONFIG_GLOBAL=/dev/null CARGO_TARGET_DIR=$PWD/target
    commit() { git -c user.name=test -c user.email=test@example.org commit --allow-empty -qam next; }
    built() { "$CARGO" run --quiet --offline --manifest-path project/Cargo.toml "$@"; }

    mkdir -p project/src/cli/src
    cp "$BUILD_SCRIPT" project/src/cli
    echo 'workspace = {members = ["src/cli"], resolver = "3"}' >project/Cargo.toml
    echo 'package = {name = "tiny", edition = "2024"}' >project/src/cli/Cargo.toml
    echo 'fn main() { print!("{}", option_env!("TRUEMIRROR_COMMIT").unwrap_or("none")) }' \
      >project/src/cli/src/main.rs
    "$CARGO" generate-lockfile --offline --manifest-path project/Cargo.toml
"#;

/// Runs the script in a directory that has the workspace `project`.
fn assert_passes(script: &str) {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let build_script = concat!(env!("CARGO_MANIFEST_DIR"), "/src/cli/build.rs");
    let output = Command::new("bash")
        .args(["-exc", &format!("{PRELUDE}{script}")])
        .current_dir(directory.path())
        .env("CARGO", env!("CARGO"))
        .env("BUILD_SCRIPT", build_script)
        .output()
        .unwrap();

    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{trace}");
}

#[test]
fn a_release_build_follows_the_commit_and_a_debug_build_is_not_rebuilt() {
    assert_passes(
        r#"
        (cd project; git init; git add .; commit)
        head() { git -C project rev-parse HEAD; }
        [ "$(built)" = none ]
        [ "$(built --release)" = "$(head)" ]
        debug_time=$(stat -c %y target/debug/tiny)

        (cd project; commit)
        [ "$(built --release)" = "$(head)" ]
        [ "$(built)" = none ]
        [ "$(stat -c %y target/debug/tiny)" = "$debug_time" ]

        echo >>project/src/cli/src/main.rs
        [ "$(built --release)" = "$(head)-dirty" ]
        [ "$(TRUEMIRROR_COMMIT=given built --release)" = given ]
        "#,
    );
}

#[test]
fn a_source_archive_does_not_get_the_commit_of_a_surrounding_repository() {
    assert_passes(
        r#"
        git init; git add .; commit
        [ "$(built --release)" = none ]
        [ "$(TRUEMIRROR_COMMIT=given built --release)" = given ]
        "#,
    );
}
