//! Checks that the shipped Grafana dashboard refers only to metrics and labels that truemirror
//! declares, and keeps deployments apart.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;
use serde_json::Value;

const BOARD: &str = include_str!("../../../deploy/grafana/truemirror.json");

/// The labels that Prometheus adds to each metric.
const SCRAPED: [&str; 3] = ["instance", "job", "namespace"];

/// The labels of each metric, as the program declares them.
fn declared() -> BTreeMap<String, BTreeSet<String>> {
    let source = include_str!("../../../src/metrics/lib.rs");
    let metric = Regex::new(
        r#"(?s)"(truemirror_\w+)",\s*help: "(?:[^"\\]|\\.)*",\s*(?:labels: &)?(PARTITION|value_of|\[[^\]]*\])"#,
    );
    let label = Regex::new(r#""(\w+)""#).unwrap();
    let mut found: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for metric in metric.unwrap().captures_iter(source) {
        let labels = match metric.get(2).map_or("", |labels| labels.as_str()) {
            "PARTITION" | "value_of" => r#""mirror", "topic", "partition""#,
            labels => labels,
        };
        let labels = label.captures_iter(labels).map(|found| found[1].to_owned());
        found.insert(metric[1].to_owned(), labels.collect());
    }
    assert!(
        found.len() > 50 && found["truemirror_lag_records"].len() == 3,
        "{found:?}"
    );
    found
}

/// Collects the query and the legend of every panel and variable of the dashboard.
fn queries(value: &Value, found: &mut Vec<(String, String)>) {
    let text = |key: &str| value[key].as_str().unwrap_or_default().to_owned();
    match value {
        Value::Array(all) => all.iter().for_each(|one| queries(one, found)),
        Value::Object(all) => {
            if value["expr"].is_string() {
                found.push((text("expr"), text("legendFormat")));
            }
            if value["definition"].is_string() {
                found.push((text("definition"), String::new()));
            }
            all.values().for_each(|one| queries(one, found));
        }
        _ => {}
    }
}

#[test]
fn the_dashboard_refers_only_to_existing_metrics_and_labels() {
    let board: Value = serde_json::from_str(BOARD).unwrap();
    let mut all = Vec::new();
    queries(&board, &mut all);
    assert!(all.len() > 20, "{all:?}");
    let declared = declared();
    let selector = Regex::new(r"(truemirror_\w+)(?:\{([^}]*)\})?").unwrap();
    let matcher = Regex::new(r#"(\w+)\s*(?:=~|!=|!~|=)\s*""#).unwrap();
    let grouping = Regex::new(r"\b(?:by|on) \(([^)]*)\)").unwrap();
    let listed = Regex::new(r"label_values\(.*, (\w+)\)$").unwrap();
    let legend = Regex::new(r"\{\{(\w+)\}\}").unwrap();
    for (query, shown) in all {
        let mut known = BTreeSet::from(SCRAPED);
        for found in selector.captures_iter(&query) {
            let labels = declared.get(&found[1]);
            let labels = labels.unwrap_or_else(|| panic!("{}: {query}", &found[1]));
            known.extend(labels.iter().map(String::as_str));
            for used in matcher.captures_iter(found.get(2).map_or("", |labels| labels.as_str())) {
                let exists = labels.contains(&used[1]) || SCRAPED.contains(&&used[1]);
                assert!(exists, "{}: {query}", &used[1]);
            }
        }
        assert!(selector.is_match(&query), "{query}");
        let groups: Vec<_> = grouping
            .captures_iter(&query)
            .map(|found| found[1].to_owned())
            .collect();
        let mut used: Vec<&str> = groups.iter().flat_map(|list| list.split(", ")).collect();
        used.extend(
            listed
                .captures(&query)
                .and_then(|found| Some(found.get(1)?.as_str())),
        );
        used.extend(
            legend
                .captures_iter(&shown)
                .filter_map(|found| Some(found.get(1)?.as_str())),
        );
        for label in used {
            assert!(known.contains(label), "{label}: {query} {shown}");
        }
    }
}

#[test]
fn every_panel_selects_separates_and_names_the_deployments() {
    let board: Value = serde_json::from_str(BOARD).unwrap();
    let variables = board["templating"]["list"].as_array().unwrap().iter();
    let names = Vec::from_iter(variables.map(|variable| variable["name"].as_str().unwrap()));
    assert_eq!(names, ["datasource", "namespace", "job", "mirror", "topic"]);

    let mut all = Vec::new();
    queries(&board["panels"], &mut all);
    let rules = [
        (
            r"truemirror_\w+",
            r#"{job=~"$job", namespace=~"$namespace""#,
        ),
        (
            r"\b(sum|min|max|avg|count|topk|bottomk)\b",
            " by (job, namespace",
        ),
        (r"\bon\b", " (job, namespace"),
    ];
    for (pattern, continuation) in rules {
        let pattern = Regex::new(pattern).unwrap();
        for (query, _) in &all {
            let mut rests = pattern.split(query).skip(1);
            assert!(rests.all(|rest| rest.starts_with(continuation)), "{query}");
        }
    }
    for (query, legend) in all {
        assert!(legend.starts_with("{{namespace}} {{job}}"), "{query}");
    }
}
