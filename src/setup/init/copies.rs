//! When `truemirror init` imports a MirrorMaker 2 configuration, this reports which of
//! MirrorMaker's existing topics on the destination can be reused, and which topics will no longer
//! be replicated. `plan` compares the records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_config::{Config, Mirror};
use truemirror_coordinator::TopicSelector;
use truemirror_preflight::plan::{Action, Row, plan};
use truemirror_terminal::output::counted;

use super::draft::{Detected, Draft, user_topics};
use super::text::shortened;
use super::{InitError, print};

/// Time limit for comparing one mirror's existing copies with their originals. The comparison takes
/// longer the more topics there are.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum number of topics that are listed individually.
const EXPLAINED_TOPICS: usize = 10;

/// Prints what will happen to the existing copies of one mirror.
pub(super) async fn report(
    config: &Config,
    mirror: &Mirror,
    draft: &Draft,
    destination: &Detected,
) -> Result<(), InitError> {
    let copies = copy_names(mirror, draft);
    report_dropped(mirror, draft, &copies)?;

    let exists = |name: &str| destination.metadata.topics.contains_key(name);
    let names = copies.iter().map(|name| &**name);
    let same_names: Vec<&str> = names.clone().filter(|name| exists(name)).collect();
    let mut renamed = Vec::new();
    if let Some(prefix) = &draft.prefix {
        let old_names = names.map(|name| format!("{prefix}{name}"));
        renamed.extend(old_names.filter(|name| exists(name)));
    }

    let source = &draft.source.name;
    print(&format!(
        "existing copies from {source} on {}:\n",
        destination.name
    ))?;
    let mut lines = Vec::new();
    if !same_names.is_empty() {
        let topics = counted(same_names.len(), "topic");
        print(&format!(
            "  comparing {topics} with {source}, for at most {} s\n",
            COMPARISON_TIMEOUT.as_secs()
        ))?;
        let planned = timeout(COMPARISON_TIMEOUT, plan(config, Some(mirror.name.as_str()))).await;
        match planned {
            Ok(Ok(planned)) => {
                let start = format!(
                    "if applications use them on {source}, start truemirror and run: truemirror start --mirror {}",
                    mirror.name
                );
                lines = verdicts(
                    &same_names,
                    &planned.rows,
                    mirror.pair.as_ref().map(|_| &*start),
                );
            }
            Ok(Err(_)) | Err(_) => lines.push(
                "the comparison timed out: truemirror plan shows which topics can be reused"
                    .to_owned(),
            ),
        }
        lines.push(
            "stop MirrorMaker 2 before truemirror run: a second writer causes partitions to fail"
                .to_owned(),
        );
    }
    if !renamed.is_empty() {
        lines.push(format!(
            "cannot be reused, because their names differ from those on {source}: {}. truemirror \
             creates new topics and leaves these untouched",
            shortened(&renamed)
        ));
    }
    if lines.is_empty() {
        lines.push("none found".to_owned());
    }
    if draft.source.may_have_authorizer() || destination.may_have_authorizer() {
        lines.push(
            "ACLs may hide topics: once you have granted the permissions, truemirror plan shows \
             all topics that can be reused"
                .to_owned(),
        );
    }

    for line in lines {
        print(&format!("  {line}\n"))?;
    }
    Ok(())
}

/// Lists the topics that MirrorMaker 2 replicates but that are not among `copies`.
fn report_dropped(
    mirror: &Mirror,
    draft: &Draft,
    copies: &BTreeSet<Arc<str>>,
) -> Result<(), InitError> {
    let is_dropped = |name: &&str| {
        draft.settings.copied_today.matches(name)
            && !copies.contains(&mirror.topics.filter.prefix.copy(name))
    };
    let names = draft.source.metadata.topics.keys().map(|name| &**name);
    let dropped: Vec<_> = names.filter(is_dropped).collect();
    if dropped.is_empty() {
        return Ok(());
    }

    print(&format!(
        "MirrorMaker 2 replicates these topics from {}, but truemirror will not: {}\n",
        draft.source.name,
        dropped.join(", ")
    ))
}

/// Returns the lines that say which of `topics`, which both clusters have, can be reused. `rows`
/// are the result of `truemirror plan`. `start_advice` is given only for a pair, which does not
/// start such topics automatically. It ends with a command, to which this function appends the
/// topics.
fn verdicts(topics: &[&str], rows: &[Row], start_advice: Option<&str>) -> Vec<String> {
    let mut waiting = Vec::new();
    let mut continued = Vec::new();
    let mut others = Vec::new();

    // If a cluster did not respond, the plan has only one row, about that cluster. It then applies
    // to every topic.
    let silent = rows.iter().find(|row| row.is_about_cluster());
    for &topic in topics {
        let mut rows_of_topic = rows.iter().filter(|row| row.is_about_topic(topic));
        match rows_of_topic.next().or(silent) {
            Some(row) if row.action == Action::Refused => {
                others.push(format!("{topic} cannot be reused: {}", row.remark))
            }
            Some(row) if row.action == Action::Unknown => {
                others.push(format!("{topic} could not be compared: {}", row.remark))
            }
            Some(row) if row.action == Action::Leave && start_advice.is_some() => {
                waiting.push(topic)
            }
            Some(row) if row.action == Action::Leave => {
                others.push(format!("{topic} is {}", row.remark))
            }
            // A topic that is mirrored already has no row.
            Some(_) | None => continued.push(topic),
        }
    }

    let mut lines = Vec::new();
    if !continued.is_empty() {
        lines.push(format!("can be reused: {}", shortened(&continued)));
    }
    if let Some(advice) = start_advice.filter(|_| !waiting.is_empty()) {
        lines.push(format!(
            "both clusters have these topics, so the pair will not start mirroring them \
             automatically: {}",
            shortened(&waiting)
        ));
        lines.push(format!("{advice} --topics {}", waiting.join(",")));
    }
    let more = others.len().saturating_sub(EXPLAINED_TOPICS);
    lines.extend(others.into_iter().take(EXPLAINED_TOPICS));
    if more > 0 {
        lines.push(format!("truemirror plan shows {more} more"));
    }
    lines
}

/// Returns the names that the topics of a mirror have at the destination.
pub(super) fn copy_names(mirror: &Mirror, draft: &Draft) -> BTreeSet<Arc<str>> {
    let filter = &mirror.topics.filter;
    let selector = TopicSelector::new(&mirror.name, filter);
    user_topics(&draft.source.metadata)
        .into_keys()
        .map(|name| filter.prefix.copy(name))
        .filter(|name| selector.selects_name(name))
        .collect()
}

/// Warns of topics that several mirrors would copy to one name.
pub(super) fn report_name_collisions(config: &Config, drafts: &[Draft]) -> Result<(), InitError> {
    let by_mirror: Vec<_> = config
        .mirrors
        .iter()
        .zip(drafts)
        .map(|(mirror, draft)| (&mirror.name, copy_names(mirror, draft)))
        .collect();

    for (name, topics) in &by_mirror {
        for (other, theirs) in by_mirror.iter().filter(|(other, _)| name < other) {
            let both = Vec::from_iter(topics.intersection(theirs));
            if !both.is_empty() {
                print(&format!(
                    "WARNING: mirrors {name} and {other} both select {}: give each a \
                     mirror.topics.prefix\n",
                    shortened(&both)
                ))?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_topic_is_reusable_only_if_the_plan_does_not_reject_it() {
        let row = |what, name: &str, action| Row {
            mirror: "m".to_owned(),
            what,
            name: name.to_owned(),
            action,
            from: None,
            to: None,
            remark: "why".to_owned(),
        };
        let rows = [
            row("existing topic", "equal", Action::Continue),
            row("existing topic", "shifted", Action::Refused),
            row("topic", "unread", Action::Unknown),
            row("group", "equal", Action::Unknown),
        ];
        let wanted = [
            "can be reused: equal",
            "shifted cannot be reused: why",
            "unread could not be compared: why",
        ];
        assert_eq!(
            verdicts(&["equal", "shifted", "unread"], &rows, None),
            wanted
        );

        let undecided = ["a", "b"].map(|name| row("topic", name, Action::Leave));
        assert_eq!(
            verdicts(&["a", "b"], &undecided, Some("run: start")),
            [
                "both clusters have these topics, so the pair will not start mirroring them \
                 automatically: a, b",
                "run: start --topics a,b"
            ]
        );
        let silent = [row("destination", "", Action::Unknown)];
        assert_eq!(
            verdicts(&["equal"], &silent, None),
            ["equal could not be compared: why"]
        );
    }
}
