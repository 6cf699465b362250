//! Lints for this repository's own coding rules, one test for each rule. This file has the rules
//! for single files, such as no I/O in pure crates. The submodules check for cycles between files.

mod calls;
mod circles;
mod imports;
pub(crate) mod source;

use std::fs;

use regex::Regex;
use truemirror_config::Config;
use truemirror_domain::reasons::Code;

use self::source::{code, code_text, files, module, report, root};

/// The parts of `std` that pure crates must not use. Their manifests keep other crates out.
const IMPURE: &[&str] = &[
    "std::net",
    "std::fs",
    "std::env",
    "std::thread",
    "std::process",
    "Instant",
    "SystemTime",
];

/// The rules of `readiness` share a crate with the code that reads the clusters, so no manifest
/// keeps these out of them.
const REQUESTS: &str = r"\b(async|await|tokio|futures|truemirror_host|crate::(read|loss|inspector)|Cluster|ClusterReader|Connection|Handle|Pairing)\b";

fn sources() -> Vec<(String, String)> {
    let mut all = files("src", ".rs");
    all.extend(files("tests", ".rs"));
    all
}

#[test]
fn the_domain_wire_and_readiness_rule_modules_have_no_side_effects() {
    let requests = Regex::new(REQUESTS).unwrap();

    let mut faults = Vec::new();
    for (name, text) in files("src", ".rs") {
        let is_of_rules =
            name.starts_with("src/readiness/rules/") || name.starts_with("src/readiness/facts/");
        if !(is_of_rules || matches!(module(&name), "domain" | "wire"))
            || name.ends_with("/tests.rs")
        {
            continue;
        }
        for (number, line) in code(&text) {
            let of_std = IMPURE.iter().copied().filter(|word| line.contains(word));
            let request = requests.find(&line).filter(|_| is_of_rules);
            for word in of_std.chain(request.map(|found| found.as_str())) {
                faults.push(format!(
                    "{name}:{number}: {word} has no place in a pure module"
                ));
            }
        }
    }
    report(&faults);
}

#[test]
fn each_readiness_finding_code_is_covered_by_a_test() {
    let (tests, rules): (Vec<_>, Vec<_>) = files("src/readiness/rules", ".rs")
        .into_iter()
        .partition(|(name, _)| name.contains("/tests/"));
    let rules = Vec::from_iter(
        rules
            .into_iter()
            .map(|(name, text)| (name, code_text(&text))),
    );
    let outputs = files("src/simulation/situations/outputs", ".txt");
    let has = |files: &[(String, String)], words: String| {
        files.iter().any(|(_, text)| text.contains(&words))
    };

    let mut faults = Vec::new();
    for code in Code::ALL {
        let name = code.name();
        let is_tested = has(&tests, format!(" {name}\"")) || has(&outputs, format!("[{name}]"));
        if has(&rules, format!("Code::{code:?},")) && !is_tested {
            faults.push(format!("{name}: add a case to src/readiness/rules/tests"));
        }
    }
    report(&faults);
}

#[test]
fn every_source_file_starts_with_a_module_comment() {
    let faults: Vec<_> = sources()
        .into_iter()
        .filter(|(_, text)| !text.starts_with("//! "))
        .map(|(name, _)| format!("{name}: does not open with //!"))
        .collect();
    report(&faults);
}

#[test]
fn no_source_file_has_unfinished_work_markers_or_ignored_tests() {
    // Built from parts, so that this file does not find itself.
    let words = [
        ["TO", "DO"],
        ["FIX", "ME"],
        ["X", "XX"],
        ["to", "do!"],
        ["unimple", "mented!"],
        ["#[ig", "nore"],
        ["(to be ", "written"],
    ];
    let mut faults = Vec::new();
    for (name, text) in sources() {
        for (number, line) in text.lines().enumerate() {
            for word in words
                .iter()
                .map(|parts| parts.concat())
                .filter(|word| line.contains(word.as_str()))
            {
                faults.push(format!("{name}:{}: {word}", number + 1));
            }
        }
    }
    report(&faults);
}

/// These tests run the program, which contains the cloud providers' real addresses.
#[test]
fn no_integration_test_configures_cloud_provider_authentication() {
    // Built from parts, so that this file does not find itself.
    let words = [
        ["oauth_", "provider"].concat(),
        ["Cloud", "Provider"].concat(),
    ];
    let faults: Vec<_> = files("tests", ".rs")
        .into_iter()
        .filter(|(_, text)| words.iter().any(|word| text.contains(word.as_str())))
        .map(|(name, _)| format!("{name}: test a cloud login in src/kafka/network/login/cloud"))
        .collect();
    report(&faults);
}

#[test]
fn no_line_ends_with_a_space() {
    let mut all = sources();
    all.extend(files("config", ".toml"));
    all.extend(files("docs", ".md"));
    for name in ["README.md", "Cargo.toml", ".ci/run", "tests/run"] {
        all.push((
            name.to_owned(),
            fs::read_to_string(root().join(name)).unwrap(),
        ));
    }
    let mut faults = Vec::new();
    for (name, text) in all {
        for (number, line) in text
            .lines()
            .enumerate()
            .filter(|(_, line)| line.ends_with([' ', '\t']))
        {
            faults.push(format!("{name}:{}: {line:?}", number + 1));
        }
        if !text.ends_with('\n') {
            faults.push(format!("{name}: does not end with a line break"));
        }
    }
    report(&faults);
}

#[test]
fn shipped_configurations_parse() {
    for (name, _) in files("config", ".toml") {
        if let Err(errors) = Config::load(&root().join(&name), None) {
            panic!("{errors}");
        }
    }
}
