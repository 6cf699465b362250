//! Checks the documentation against the program: links must resolve, and the commands, settings,
//! metrics and failure reasons that it mentions must exist. These tests need neither a broker nor
//! the network.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory};
use regex::Regex;
use truemirror_cli::CommandLine;
use truemirror_config::{Config, Security};
use truemirror_domain::reasons::Code;

/// A reader who is in a hurry reads no more.
const LONGEST_README: usize = 7_500;
/// An operator reads the guide and the runbook in about an hour.
const MAX_WORDS: usize = 14_858;

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap()
}

/// Files below `dir` whose names end with one of `suffixes`, by their paths from the root.
fn files(dir: &str, suffixes: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root().join(dir)).unwrap() {
        let entry = entry.unwrap();
        let name = format!("{dir}/{}", entry.file_name().to_str().unwrap());
        if entry.path().is_dir() {
            found.extend(files(&name, suffixes));
        } else if suffixes.iter().any(|suffix| name.ends_with(suffix)) {
            found.push(name);
        }
    }
    found.sort();
    found
}

/// The pages of the root and of docs/, by name.
fn pages() -> BTreeMap<String, String> {
    let mut names = files("docs", &[".md"]);
    assert!(names.len() > 10, "{names:?}");
    names.extend(
        [
            "README.md",
            "CHANGELOG.md",
            "ARCHITECTURE.md",
            "CONTRIBUTING.md",
        ]
        .map(str::to_owned),
    );
    let pages = names.into_iter().map(|name| (name.clone(), read(&name)));
    pages.collect()
}

fn report(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

/// A page in two parts: the text outside of fenced blocks, and the blocks with their languages.
fn split_code_blocks(page: &str) -> (String, Vec<(String, String)>) {
    let mut text = String::new();
    let mut blocks = Vec::new();
    let mut open: Option<(usize, String, String)> = None;
    for line in page.lines() {
        let inner = line.trim_start();
        let indent = line.len() - inner.len();
        match (&mut open, inner.strip_prefix("```")) {
            (None, Some(language)) => open = Some((indent, language.to_owned(), String::new())),
            (None, None) => text.extend([line, "\n"]),
            (Some(_), Some(_)) => {
                let (_, language, block) = open.take().unwrap();
                blocks.push((language, block));
            }
            (Some((indent, _, block)), None) => {
                block.extend([line.get(*indent..).unwrap_or_default(), "\n"]);
            }
        }
    }
    assert!(open.is_none(), "a block has no end");
    (text, blocks)
}

/// The spans of text between backticks.
fn code_spans(text: &str) -> Vec<&str> {
    let lines = text.lines();
    lines
        .flat_map(|line| line.split('`').skip(1).step_by(2))
        .collect()
}

#[test]
fn the_readme_is_short_and_links_to_every_page() {
    let readme = read("README.md");
    assert!(readme.len() <= LONGEST_README, "{} bytes", readme.len());
    let parts = ["guide", "runbook", "reference", "internals"]
        .map(|part| files(&format!("docs/{part}"), &[".md"]));
    let words: usize = parts[..2]
        .concat()
        .iter()
        .map(|page| read(page).split_whitespace().count())
        .sum();
    assert!(words <= MAX_WORDS, "{words} words");
    for page in parts.concat() {
        assert!(readme.contains(&format!("]({page})")), "{page}");
    }
}

#[test]
fn the_protocol_page_lists_every_call_with_its_key() {
    let page = read("docs/reference/protocol.md");
    let declaration = Regex::new(r#""(\w+)" key (\d+)"#).unwrap();

    let mut calls = 0;
    for file in files("src/wire/mirror_rpc", &[".rs"]) {
        for found in declaration.captures_iter(&read(&file)) {
            let row = format!("| {} | {} |", &found[2], &found[1]);
            assert!(page.contains(&row), "add {row} to the page");
            calls += 1;
        }
    }
    assert!(calls > 0, "the calls are no longer declared in this form");
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let (text, _) = split_code_blocks(page);
    let mut found = BTreeSet::new();

    for line in text.lines().filter(|line| line.starts_with('#')) {
        let heading = line.trim_start_matches('#').trim().to_lowercase();
        let kept = heading.chars();
        let kept = kept.filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
        let anchor: String = kept.map(|c| if c == ' ' { '-' } else { c }).collect();
        let mut name = anchor.clone();
        for number in 1.. {
            if found.insert(name) {
                break;
            }
            name = format!("{anchor}-{number}");
        }
    }
    found
}

/// Why the link `target`, in a file in `dir`, is broken.
fn broken(dir: &Path, target: &str, own: &str) -> Option<String> {
    if target.contains("://") {
        return None;
    }
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let file = dir.join(path);
    if !file.exists() {
        return Some(format!("{target} does not exist"));
    }
    if anchor.is_empty() {
        return None;
    }
    let page = match path.is_empty() {
        true => own.to_owned(),
        false => fs::read_to_string(file).unwrap(),
    };
    (!anchors(&page).contains(anchor)).then(|| format!("{target}: there is no such heading"))
}

#[test]
fn all_links_and_anchors_resolve() {
    let mut faults = Vec::new();
    for (name, page) in pages() {
        let path = root().join(&name);
        let (text, _) = split_code_blocks(&page);
        let targets = text.split("](").skip(1);
        for target in targets.filter_map(|rest| rest.split(')').next()) {
            let fault = broken(path.parent().unwrap(), target, &page);
            faults.extend(fault.map(|fault| format!("{name}: {fault}")));
        }
    }
    // Other files name pages from the root.
    let named = Regex::new(r"docs/[a-z/-]+\.md(#[a-z0-9_-]+)?").unwrap();
    let mut others = files("src", &[".rs"]);
    others.extend(files("config", &[".toml"]));
    let deployed = ["run", "licenses", ".json", ".yml", ".service"];
    others.extend(files("deploy", &deployed));
    others.push("Dockerfile".to_owned());
    for name in others {
        for target in named.find_iter(&read(&name)) {
            let fault = broken(&root(), target.as_str(), "");
            faults.extend(fault.map(|fault| format!("{name}: {fault}")));
        }
    }
    report(&faults);
}

/// The commands of one line of a shell, each as its words, without redirections and comments.
fn commands(line: &str) -> Vec<Vec<String>> {
    let mut all = vec![Vec::new()];
    let mut word = None::<String>;
    let mut quote = None;
    let mut redirected = false;
    for c in line.chars().chain([' ']) {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (Some(_), c) => word.get_or_insert_default().push(c),
            (None, '\'' | '"') => {
                word.get_or_insert_default();
                quote = Some(c);
            }
            (None, '#') if word.is_none() => break,
            (None, ' ' | '|' | ';' | '&' | '<' | '>') => {
                match word.take() {
                    // A file.
                    Some(_) if redirected => redirected = false,
                    ended => all.last_mut().unwrap().extend(ended),
                }
                match c {
                    '<' | '>' => redirected = true,
                    '|' | ';' | '&' => all.push(Vec::new()),
                    _ => {}
                }
            }
            (None, c) => word.get_or_insert_default().push(c),
        }
    }
    all.retain(|words| !words.is_empty());
    all
}

/// Why the program does not recognize a command that is mentioned in prose. Such a command may omit
/// required arguments.
fn unknown(program: &Command, words: &[String]) -> Option<String> {
    let name = words.get(1)?;
    let flag = |word: &String| word.starts_with('-').then(|| word.clone());
    let command = match flag(name) {
        Some(_) => program,
        None => match program.find_subcommand(name) {
            Some(command) => command,
            None => return Some(format!("there is no command {name}")),
        },
    };
    let known = |flag: &String| {
        let mut all = command
            .get_arguments()
            .chain(program.get_arguments().filter(|one| one.is_global_set()));
        let short = flag.strip_prefix('-').filter(|rest| rest.len() == 1);
        all.any(|one| {
            let long = one.get_long().map(|long| format!("--{long}"));
            long.as_ref() == Some(flag)
                || (short.is_some() && one.get_short().map(String::from).as_deref() == short)
        })
    };
    let mut flags = words.iter().filter_map(flag);
    let unknown = flags.find(|flag| !known(flag) && !["--help", "--version"].contains(&&**flag));
    unknown.map(|flag| format!("{name} has no {flag}"))
}

#[test]
fn every_documented_command_line_parses() {
    let mut program = CommandLine::command();
    program.build();
    let mut faults = Vec::new();
    let mut seen = 0;
    for (name, page) in pages() {
        let (text, blocks) = split_code_blocks(&page);
        for (_, block) in blocks.iter().filter(|(language, _)| language == "sh") {
            for mut words in block.replace("\\\n", " ").lines().flat_map(commands) {
                let assigned = |word: &String| word.split('/').next().unwrap().contains('=');
                while words.first().is_some_and(assigned) {
                    words.remove(0);
                }
                if words.first().is_some_and(|first| first == "truemirror") {
                    seen += 1;
                    let parsed = program.clone().try_get_matches_from(&words);
                    faults.extend(parsed.err().map(|error| format!("{name}: {error}")));
                }
            }
        }
        for span in code_spans(&text) {
            for words in commands(span) {
                if words.first().is_some_and(|first| first == "truemirror") {
                    seen += 1;
                    let fault = unknown(&program, &words);
                    faults.extend(fault.map(|fault| format!("{name}: `{span}`: {fault}")));
                }
            }
        }
    }
    assert!(seen > 50, "{seen}");
    // In alert texts, commands are quoted, and sometimes span two lines.
    let alerts = read("deploy/prometheus/alerts.yml");
    let words = alerts.split_whitespace().collect::<Vec<_>>().join(" ");
    let quoted = Regex::new("\"(truemirror [^\"]+)\"").unwrap();
    for found in quoted.captures_iter(&words) {
        let fault = unknown(&program, &commands(&found[1]).remove(0));
        faults.extend(fault.map(|fault| format!("alerts.yml: {}: {fault}", &found[1])));
    }
    report(&faults);
}

#[test]
fn the_reference_has_every_command() {
    let page = read("docs/reference/commands.md");
    for command in CommandLine::command().get_subcommands() {
        assert!(
            page.contains(&format!("`truemirror {command}`")),
            "{command}"
        );
    }
}

#[test]
fn commands_are_read_as_a_shell_reads_them() {
    for (line, wanted) in [
        ("truemirror list", "truemirror list"),
        ("  a 'b c' \"d\"e   # f 'g'", "a b c de"),
        ("a --b | c > d >> e f; g && h", "a --b / c f / g / h"),
        ("a#b '' # c", "a#b "),
        ("# a", ""),
    ] {
        let found: Vec<String> = commands(line).iter().map(|one| one.join(" ")).collect();
        assert_eq!(found.join(" / "), wanted, "{line}");
    }
    let program = CommandLine::command();
    for (line, is_known) in [
        ("truemirror", true),
        ("truemirror --version", true),
        ("truemirror recover", true),
        ("truemirror promote --all --yes", true),
        ("truemirror stop -m m", true),
        ("truemirror stop --now", false),
        ("truemirror stop -x", false),
        ("truemirror explain", false),
    ] {
        let fault = unknown(&program, &commands(line).remove(0));
        assert_eq!(fault.is_none(), is_known, "{line}: {fault:?}");
    }
}

/// Completes an example with the tables that every configuration must have.
fn completed(example: &str) -> String {
    let has = |table: &str| {
        let mut lines = example.lines();
        lines.any(|line| line.split('#').next().unwrap().trim() == table)
    };
    let mirror = if example.contains("shared_address") {
        "name = \"m\"\npair = \"back\""
    } else {
        "name = \"m\""
    };

    let mut text = String::new();
    for (table, keys) in [
        ("[destination]", "bootstrap_servers = [\"d:9092\"]"),
        ("[[mirror]]", mirror),
    ] {
        if !has(table) {
            text.push_str(&format!("{table}\n{keys}\n"));
        }
    }
    text.push_str(example);
    for (table, keys) in [
        ("[mirror.source]", "bootstrap_servers = [\"s:9092\"]"),
        ("[mirror.topics]", "include = [\"t\"]"),
    ] {
        if !has(table) {
            text.push_str(&format!("{table}\n{keys}\n"));
        }
    }
    text
}

#[test]
fn every_documented_configuration_parses() {
    // Properties files are read with the configuration, so the files of the examples must exist.
    let kafka = tempfile::tempdir().unwrap();
    for (name, prefix) in [("client.properties", ""), ("mm2.properties", "primary.")] {
        fs::write(
            kafka.path().join(name),
            format!("{prefix}security.protocol=SSL"),
        )
        .unwrap();
    }
    let mut faults = Vec::new();
    let mut seen = 0;
    for (name, page) in pages() {
        let (_, blocks) = split_code_blocks(&page);
        for (_, block) in blocks.iter().filter(|(language, _)| language == "toml") {
            seen += 1;
            // A file for --command-config has keys and no table.
            let fault = if block.lines().any(|line| line.starts_with('[')) {
                let text = completed(block).replace("/etc/kafka", kafka.path().to_str().unwrap());
                Config::parse(&name, &text, None).err()
            } else {
                let file = tempfile::NamedTempFile::new().unwrap();
                fs::write(file.path(), block).unwrap();
                Security::load(file.path(), None).err()
            };
            faults.extend(fault.map(|fault| format!("{fault}\n{block}")));
        }
    }
    assert!(seen > 10, "{seen}");
    report(&faults);
}

/// The rows of the tables of a page, as their cells, each with the last heading before it.
fn rows(page: &str) -> Vec<(String, Vec<String>)> {
    let (text, _) = split_code_blocks(page);
    let mut heading = String::new();
    let mut rows = Vec::new();
    for line in text.lines() {
        if line.starts_with('#') {
            heading = line.trim_start_matches('#').trim().to_owned();
        } else if let Some(cells) = line.trim().strip_prefix("| ") {
            let cells = cells.split(" | ");
            let cells = cells.map(|cell| cell.trim_end_matches(" |").to_owned());
            rows.push((heading.clone(), cells.collect()));
        }
    }
    rows
}

/// Table, key and default of every key of the shipped example; a dash where there is no default.
fn keys_of_the_example() -> BTreeMap<(String, String), String> {
    let header = Regex::new(r"^(?:# )?(\[[a-z_.\[\]]+\])(?: .*)?$").unwrap();
    let key = Regex::new(r"^(# )?([a-z_]+) = (.+?)(?: +(?:#|\(no default\)).*)?$").unwrap();
    let stated = Regex::new(r"\(default (.+?)\)").unwrap();
    let mut table = String::new();
    let mut keys = BTreeMap::new();
    for line in read("config/truemirror.example.toml").lines() {
        if let Some(found) = header.captures(line) {
            found[1].clone_into(&mut table);
        } else if let Some(found) = key.captures(line) {
            let default = match (found.get(1), line.contains("(no default)")) {
                (None, _) => stated
                    .captures(line)
                    .map_or("required", |found| found.get(1).unwrap().as_str()),
                (Some(_), true) => "–",
                (Some(_), false) => &found[3],
            };
            keys.insert((table.clone(), found[2].to_owned()), default.to_owned());
        }
    }
    keys
}

#[test]
fn every_setting_is_documented_with_its_default() {
    let mut documented = BTreeMap::new();
    for (heading, cells) in rows(&read("docs/reference/configuration.md")) {
        let table = heading.trim_matches('`');
        if let ([key, default, _, ..], true) = (&*cells, table.starts_with('['))
            && key.starts_with('`')
        {
            let name = (table.to_owned(), key.trim_matches('`').to_owned());
            documented.insert(name, default.trim_matches('`').to_owned());
        }
    }
    assert!(documented.len() > 60, "{documented:#?}");
    assert_eq!(documented, keys_of_the_example());
}

/// The words of `text` that look like a metric's name.
fn metric_names(text: &str) -> BTreeSet<&str> {
    text.split(|c: char| !c.is_ascii_lowercase() && !c.is_ascii_digit() && c != '_')
        .filter(|word| word.starts_with("truemirror_") && word.len() > "truemirror_".len())
        .collect()
}

#[test]
fn exactly_the_existing_metrics_are_documented() {
    let source = read("src/metrics/lib.rs");
    // A name is a whole string literal. The bare prefix in the opening comment does not count.
    let known: BTreeSet<_> = source
        .split("#[cfg(test)]")
        .next()
        .unwrap()
        .split('"')
        .filter(|text| metric_names(text).contains(*text))
        .collect();
    assert!(known.len() > 20, "{known:?}");
    let pages = pages();
    let monitoring = &pages["docs/reference/monitoring.md"];
    assert_eq!(metric_names(monitoring), known);
    // Each has a row that says what it means.
    let rows = rows(monitoring);
    let explained = rows.iter().filter_map(|(_, cells)| cells.first());
    let explained: BTreeSet<_> = explained.map(|cell| cell.trim_matches('`')).collect();
    assert_eq!(known.difference(&explained).next(), None);

    let log_target = Regex::new("truemirror_[a-z]+::").unwrap();
    for (name, page) in &pages {
        let page = log_target.replace_all(page, "");
        let unknown = metric_names(&page).difference(&known).next().copied();
        assert_eq!(unknown, None, "{name}");
    }
}

/// Replaces numbers and format placeholders with `#`.
fn without_numbers(text: &str) -> String {
    let numbers = Regex::new(r"\{[\w.:?#]*\}|[0-9]+").unwrap();
    numbers.replace_all(text, "#").into_owned()
}

#[test]
fn every_documented_failure_reason_exists_in_the_source_code() {
    let mut sources = files("src", &[".rs"]);
    // These files name every code, whether or not a reason has it.
    sources.retain(|name| {
        !name.ends_with("reasons/code.rs")
            && !name.ends_with("reason_text.rs")
            && !name.contains("/old_records/")
    });
    let source: String = sources.iter().map(|name| read(name)).collect();
    // Joins string literals that continue on the next line.
    let joined = Regex::new(r"\\\n\s*").unwrap().replace_all(&source, "");
    let said = without_numbers(&joined);
    let owners = ["src/mirror", "src/domain/partition"]
        .iter()
        .flat_map(|folder| files(folder, &[".rs"]));
    let owners: String = owners.map(|name| read(&name)).collect();
    // The label is the first argument of `fail` or `block_for`, or directly precedes its reason.
    let kind = Regex::new(
        r#"(?:\bfail\(|\bblock(?:_for)?\()\s*"([a-z_]+)"|\(\s*"([a-z_]+)",\s+(?:reason,|Reason::)"#,
    )
    .unwrap();
    let kinds: BTreeSet<&str> = kind
        .captures_iter(&owners)
        .filter_map(|found| Some(found.get(1).or_else(|| found.get(2))?.as_str()))
        .collect();
    let runbook = rows(&read("docs/runbook/slow-copy.md"));
    let manual = read("docs/reference/reasons.md");
    let lines = |start| {
        manual
            .lines()
            .filter_map(move |line: &str| line.strip_prefix(start))
    };
    let labels: BTreeSet<_> = lines("- Label: ").flat_map(code_spans).collect();
    let phrases = "tests/with_brokers/states/remedies/phrases.txt";
    let mut faults: Vec<_> = code_spans(&read(phrases))
        .into_iter()
        .filter(|text| !said.contains(&without_numbers(text)))
        .map(|text| format!("{phrases}: {text:?} is never said"))
        .collect();
    let codes: BTreeSet<_> = Code::ALL.iter().map(|code| code.name()).collect();
    // A message of `status` prints its own instructions, so it has only a row.
    let in_table = lines("| `").filter_map(|row| row.split('`').next());
    assert_eq!(BTreeSet::from_iter(lines("#### ").chain(in_table)), codes);
    assert_eq!(lines("- Remedy: ").count(), lines("#### ").count());
    // The tests of the type `Reason` use codes as examples.
    sources.retain(|name| !name.contains("domain/reasons/"));
    let givers: String = sources.iter().map(|name| read(name)).collect();
    for code in Code::ALL {
        assert!(
            givers.contains(&format!("Code::{code:?}")),
            "no reason has {code:?}"
        );
    }
    let slow = runbook
        .iter()
        .filter(|(heading, _)| heading == "Mirroring is slow");
    let mut slow: Vec<&str> = slow.flat_map(|(_, cells)| code_spans(&cells[0])).collect();
    assert!(slow.len() > 4, "{slow:?}");
    slow.retain(|reason| !said.contains(reason));
    faults.extend(
        slow.iter()
            .map(|reason| format!("{reason:?} is never said")),
    );
    report(&faults);

    assert_eq!(labels, kinds, "labels of truemirror_failures_total");
}
