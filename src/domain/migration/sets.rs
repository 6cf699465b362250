//! Finds the topics that should move together in a migration: those that one consumer group reads,
//! those that one producer writes, and the internal topics of one Kafka Streams application.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::topics::applications::{Application, application_of};

type Names = BTreeSet<Arc<str>>;

/// Kafka Streams puts these words after the `application.id` in the names that it generates.
const GENERATED_NAMES: [&str; 2] = ["-KSTREAM-", "-KTABLE-"];

/// Divides `topics` into sets, in the order of their first topics. `groups` has the topics that
/// each group reads, and `producers` those that each producer writes.
pub fn topic_sets(
    topics: &Names,
    groups: &BTreeMap<Arc<str>, Names>,
    producers: impl IntoIterator<Item = Names>,
) -> Vec<Names> {
    let applications = topics_by_application(topics, groups).into_values();
    let mut by_application: BTreeMap<usize, Names> =
        applications.chain(producers).enumerate().collect();

    let mut users: BTreeMap<Arc<str>, Vec<usize>> = BTreeMap::new();
    for (application, used) in &by_application {
        for topic in used {
            let of_topic = users.entry(Arc::clone(topic)).or_default();
            of_topic.push(*application);
        }
    }

    let mut unassigned = topics.clone();
    let mut sets = Vec::new();
    while let Some(first) = unassigned.pop_first() {
        let mut set = Names::new();
        let mut to_visit = vec![first];
        while let Some(topic) = to_visit.pop() {
            for application in users.remove(&topic).unwrap_or_default() {
                let used = by_application.remove(&application).unwrap_or_default();
                to_visit.extend(used.into_iter().filter(|name| unassigned.remove(name)));
            }
            set.insert(topic);
        }
        sets.push(set);
    }
    sets
}

/// Returns the topics of each group, including the internal topics of the Kafka Streams application
/// whose `application.id` is the group's name.
fn topics_by_application(
    topics: &Names,
    groups: &BTreeMap<Arc<str>, Names>,
) -> BTreeMap<Arc<str>, Names> {
    let internal = topics
        .iter()
        .filter(|name| application_of(name) == Some(Application::Streams));
    let mut by_application = groups.clone();

    // If an application has not run for a week, its group has expired. Its `application.id` is then
    // recovered from the topic names that Kafka Streams generated.
    for topic in internal.clone() {
        if let Some((id, _)) = GENERATED_NAMES
            .iter()
            .find_map(|word| topic.split_once(word))
        {
            by_application.entry(id.into()).or_default();
        }
    }

    for topic in internal {
        let mut longest_first = topic
            .rmatch_indices('-')
            .filter_map(|(end, _)| topic.get(..end));
        if let Some(id) = longest_first.find(|id| by_application.contains_key(*id)) {
            by_application
                .entry(id.into())
                .or_default()
                .insert(Arc::clone(topic));
        }
    }
    by_application
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sets(topics: &str, groups: &[(&str, &str)]) -> Vec<String> {
        let names = |text: &str| text.split(' ').map(Arc::from).collect::<Names>();
        let groups = groups
            .iter()
            .map(|(group, read)| (Arc::from(*group), names(read)));

        let sets = topic_sets(&names(topics), &groups.collect(), []);
        sets.into_iter()
            .map(|set| Vec::from_iter(set).join(" "))
            .collect()
    }

    #[test]
    fn topics_that_share_consumer_groups_are_grouped_transitively() {
        assert_eq!(
            sets("a b c d", &[("one", "a d"), ("two", "d b")]),
            ["a b d", "c"]
        );
    }

    #[test]
    fn a_producer_ties_its_topics_to_those_of_a_group() {
        let names = |text: &str| text.split(' ').map(Arc::from).collect::<Names>();
        let groups = BTreeMap::from([("billing".into(), names("a b"))]);

        let sets = topic_sets(&names("a b c d"), &groups, [names("b c")]);
        assert_eq!(sets, [names("a b c"), names("d")]);
    }

    #[test]
    fn an_unmirrored_topic_does_not_link_two_topic_sets() {
        assert_eq!(
            sets("a b", &[("one", "a other"), ("two", "b other")]),
            ["a", "b"]
        );
    }

    #[test]
    fn a_streams_changelog_topic_belongs_to_the_longest_matching_application_id() {
        let groups = [("shop", "a"), ("shop-stats", "b")];

        assert_eq!(
            sets(
                "a b shop-carts-changelog shop-stats-sums-changelog",
                &groups
            ),
            ["a shop-carts-changelog", "b shop-stats-sums-changelog"]
        );
    }

    #[test]
    fn the_internal_topics_of_a_streams_app_stay_together_after_its_group_has_expired() {
        let topics = "app-KSTREAM-MAP-01-repartition app-sums-changelog";

        assert_eq!(sets(topics, &[]), [topics]);
    }
}
