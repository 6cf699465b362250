//! Builds the Debian package and the archive from the debug build with `deploy/packages`, and
//! checks that they are complete and that each part works. It needs no broker and installs nothing;
//! `tests/deploy/install` tests the installation.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::CommandFactory;
use serde_json::Value;
use truemirror_cli::CommandLine;
use truemirror_config::Config;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Where the Debian package has the manual.
const MANUAL: &str = "usr/share/truemirror";

/// Runs a command and returns its output. The command must succeed.
fn run(program: &str, arguments: &[&str], directory: &Path) -> String {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(directory);
    // `cargo test` sets these. A cargo inside the command would build the libraries again because
    // of them, and the next `cargo test` too.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {stderr}");
    String::from_utf8(output.stdout).unwrap()
}

/// The file in a directory whose name has this suffix.
fn ending(directory: &Path, end: &str) -> PathBuf {
    let mut entries = fs::read_dir(directory).unwrap();
    let found = entries.find_map(|entry| {
        let path = entry.unwrap().path();
        path.to_str().unwrap().ends_with(end).then_some(path)
    });
    found.unwrap_or_else(|| panic!("no {end} in {}", directory.display()))
}

#[test]
fn packages_contain_the_program_manual_man_pages_completions_unit_and_sbom() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let scratch = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let output = scratch.path().join("packages");
    let binary = env!("CARGO_BIN_EXE_truemirror");
    let output_text = output.to_str().unwrap();
    let script = root.join("deploy/packages");
    let arguments = ["--fast", "--binary", binary, "--output", output_text];
    run(script.to_str().unwrap(), &arguments, scratch.path());
    run("sha256sum", &["--check", "--strict", "SHA256SUMS"], &output);
    let sums = fs::read_to_string(output.join("SHA256SUMS")).unwrap();
    assert_eq!(sums.lines().count(), 3, "{sums}");

    let package = ending(&output, ".deb");
    let outside_the_checkout = tempfile::tempdir().unwrap();
    let tree = outside_the_checkout.path().join("tree");
    let words = [package.to_str().unwrap(), tree.to_str().unwrap()];
    run("dpkg-deb", &["--raw-extract", words[0], words[1]], &output);
    assert_tree_is_complete(&tree);
    assert_completions_work(&tree);
    assert_unit_starts_installed_binary(&tree);
    let pages = named_pages(&tree);
    for directory in [MANUAL, "usr/share/doc/truemirror"] {
        assert_pages_open(&tree.join(directory), &pages);
    }
    assert_manual_can_be_found(&tree);

    let archive = ending(&output, ".tar.gz");
    run("tar", &["-xzf", archive.to_str().unwrap()], scratch.path());
    let unpacked = ending(scratch.path(), "-linux");
    let program = unpacked.join("truemirror");
    let version = run(program.to_str().unwrap(), &["--version"], scratch.path());
    assert_eq!(version, format!("truemirror {VERSION}\n"));
    for name in [
        "copyright",
        "man1/truemirror-init.1.gz",
        "completions/_truemirror",
        "examples/truemirror-follow.service",
        "examples/follow/point-haproxy",
    ] {
        assert!(unpacked.join(name).is_file(), "{name}");
    }
    assert_pages_open(&unpacked, &pages);
    let listed = fs::read(ending(&output, ".cdx.json")).unwrap();
    assert_eq!(
        fs::read(unpacked.join("truemirror.cdx.json")).unwrap(),
        listed
    );
    assert_sbom_lists_dependencies(&listed);
}

fn assert_tree_is_complete(tree: &Path) {
    let control = fs::read_to_string(tree.join("DEBIAN/control")).unwrap();
    for line in ["Package: truemirror", &format!("Version: {VERSION}")] {
        assert!(
            control.lines().any(|found| found == line),
            "{line}: {control}"
        );
    }
    run(
        "md5sum",
        &["--check", "--strict", "--quiet", "DEBIAN/md5sums"],
        tree,
    );
    for script in ["postinst", "prerm"] {
        run("sh", &["-n", &format!("DEBIAN/{script}")], tree);
    }
    let documents = tree.join("usr/share/doc/truemirror");
    Config::load(&documents.join("examples/truemirror.example.toml"), None).unwrap();
    let licences = fs::read_to_string(documents.join("LICENSES-third-party.txt")).unwrap();
    assert!(licences.contains("\nrustls 0."), "{licences}");
    // A page for the program and one for each command, which names its options.
    let program = CommandLine::command();
    for command in program.get_subcommands().filter(|one| !one.is_hide_set()) {
        let name = format!("usr/share/man/man1/truemirror-{}.1.gz", command.get_name());
        let page = run("zcat", &[&name], tree).replace('\\', "");
        let options = command.get_arguments().filter(|one| !one.is_hide_set());
        for option in options.filter_map(|one| one.get_long()) {
            assert!(page.contains(&format!("--{option}")), "{name}: {option}");
        }
    }
    let page = run("zcat", &["usr/share/man/man1/truemirror.1.gz"], tree);
    assert!(
        page.starts_with(".ie") && page.contains(".TH truemirror 1"),
        "{page}"
    );
}

/// The pages that the program, the alerts, the dashboard, the examples and the units name.
fn named_pages(tree: &Path) -> BTreeSet<String> {
    let places = ["usr/bin", "usr/share/doc/truemirror/examples", "lib"];
    let search = [&["-rahoE", r"docs/[a-z/-]+\.md"][..], &places].concat();
    let found = run("grep", &search, tree);

    let pages: BTreeSet<_> = found.lines().map(str::to_owned).collect();
    // One that only the program names, and one that only the alerts need.
    for page in ["docs/runbook/way-back.md", "docs/runbook/alerts.md"] {
        assert!(pages.contains(page), "{pages:?}");
    }
    pages
}

/// Each page must equal that of the checkout, whose anchors and links `docs.rs` checks.
fn assert_pages_open(directory: &Path, pages: &BTreeSet<String>) {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR"));
    for page in pages
        .iter()
        .map(String::as_str)
        .chain(["README.md", "CHANGELOG.md"])
    {
        let packaged = directory.join(page).canonicalize().expect(page);
        let original = checkout.join(page).canonicalize().unwrap();
        assert_ne!(packaged, original);

        let mode = packaged.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o644, "{page}");
        let is_same = fs::read(packaged).unwrap() == fs::read(original).unwrap();
        assert!(is_same, "{page}");
    }
}

/// The help, the units and the alerts say where the manual is.
fn assert_manual_can_be_found(tree: &Path) {
    let program = tree.join("usr/bin/truemirror");
    let help = run(program.to_str().unwrap(), &["--help"], tree);
    assert!(help.contains(&format!(" /{MANUAL}")), "{help}");

    for (file, key) in [
        (
            "lib/systemd/system/truemirror.service",
            "Documentation=file:/",
        ),
        (
            "lib/systemd/system/truemirror-follow.service",
            "Documentation=file:/",
        ),
        ("usr/share/doc/truemirror/examples/alerts.yml", "runbook: /"),
    ] {
        let text = fs::read_to_string(tree.join(file)).unwrap();
        assert!(text.contains(key), "{file}");
        for rest in text.split(key).skip(1) {
            let path = rest.split(['#', '\n']).next().unwrap();
            assert!(tree.join(path).is_file(), "{file}: {path}");
        }
    }
}

/// Calls the packaged completion script as bash does on the tab key.
fn assert_completions_work(tree: &Path) {
    const ASK: &str = "source usr/share/bash-completion/completions/truemirror
        COMP_WORDS=(truemirror \"$@\") COMP_CWORD=$#
        _truemirror truemirror \"${@: -1}\" \"${COMP_WORDS[COMP_CWORD - 1]}\"
        echo \"${COMPREPLY[@]}\"";
    for (typed, wanted) in [(&["ver"][..], "verify"), (&["stop", "--dry"], "--dry-run")] {
        let words = [&["-c", ASK, "bash"], typed].concat();
        assert_eq!(run("bash", &words, tree).trim(), wanted, "{typed:?}");
    }
    for name in [
        "fish/vendor_completions.d/truemirror.fish",
        "zsh/vendor-completions/_truemirror",
    ] {
        let text = fs::read_to_string(tree.join("usr/share").join(name)).unwrap();
        assert!(text.contains("dry-run"), "{name}");
    }
}

fn assert_unit_starts_installed_binary(tree: &Path) {
    let read_unit = |name| fs::read_to_string(tree.join("lib/systemd/system").join(name)).unwrap();
    for unit in ["truemirror.service", "truemirror-follow.service"].map(read_unit) {
        let start = unit
            .lines()
            .find_map(|line| line.strip_prefix("ExecStart=/"));
        let program = start.unwrap().split(' ').next().unwrap();
        assert!(tree.join(program).is_file(), "{program}");
        assert!(!unit.contains("target/release"), "{unit}");
    }

    let unit = read_unit("truemirror.service");
    // A minimal Debian has no /bin/kill.
    assert!(unit.contains("\nExecReload=/bin/kill "), "{unit}");
    let control = fs::read_to_string(tree.join("DEBIAN/control")).unwrap();
    let depends = control
        .lines()
        .find_map(|line| line.strip_prefix("Depends: "));
    assert!(
        depends.unwrap().split(", ").any(|name| name == "procps"),
        "{control}"
    );
}

fn assert_sbom_lists_dependencies(listed: &[u8]) {
    let listed: Value = serde_json::from_slice(listed).unwrap();
    assert_eq!(listed["specVersion"], "1.5");
    assert_eq!(listed["metadata"]["component"]["version"], VERSION);
    let components = listed["components"].as_array().unwrap();
    let names: BTreeSet<_> = components
        .iter()
        .filter_map(|one| one["name"].as_str())
        .collect();
    for (name, inside) in [
        ("rustls", true),
        ("ring", true),
        ("rust-std", true),
        ("proptest", false),
        ("clap_mangen", false),
    ] {
        assert_eq!(names.contains(name), inside, "{name}");
    }
    let references: BTreeSet<_> = components
        .iter()
        .filter_map(|one| one["bom-ref"].as_str())
        .collect();
    assert_eq!(references.len(), components.len());
    for one in listed["dependencies"].as_array().unwrap() {
        for needed in one["dependsOn"].as_array().unwrap() {
            assert!(references.contains(needed.as_str().unwrap()), "{needed}");
        }
    }
}
