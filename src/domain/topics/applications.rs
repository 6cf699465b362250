//! Recognizes the internal topics of Kafka Streams, Kafka Connect and schema registries by their
//! names.

use std::fmt;

/// An application that keeps its own state in topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Application {
    Streams,
    Connect,
    SchemaRegistry,
}

impl fmt::Display for Application {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Streams => "Kafka Streams",
            Self::Connect => "Kafka Connect",
            Self::SchemaRegistry => "a schema registry",
        })
    }
}

/// The application whose internal topic has this name. Kafka Streams fixes its names. The names of
/// Connect and of a registry are settings, so only their defaults and usual variants are known.
pub fn application_of(topic: &str) -> Option<Application> {
    if is_of_streams(topic) {
        return Some(Application::Streams);
    }

    let lowercase = topic.to_ascii_lowercase();
    let words: Vec<&str> = lowercase.split(['-', '_', '.']).collect();
    if is_of_connect(&words) {
        return Some(Application::Connect);
    }

    is_of_registry(&lowercase).then_some(Application::SchemaRegistry)
}

/// The IDs of the Kafka Streams applications to which an internal topic can belong, the longest
/// first. An application's ID is also that of its group.
pub fn application_ids(topic: &str) -> impl Iterator<Item = &str> {
    let dashes = topic.rmatch_indices('-');
    dashes.filter_map(|(at, _)| topic.get(..at))
}

/// Applies the rule by which `kafka-streams-application-reset.sh` recognizes internal topics.
fn is_of_streams(topic: &str) -> bool {
    const ENDINGS: [&str; 4] = [
        "-changelog",
        "-repartition",
        "-subscription-registration-topic",
        "-subscription-response-topic",
    ];
    let is_of_join = topic.contains("-KTABLE-FK-JOIN-SUBSCRIPTION-") && topic.ends_with("-topic");
    is_of_join || ENDINGS.iter().any(|ending| topic.ends_with(ending))
}

/// True if the word `connect` is followed by the word for one of a worker's three topics.
fn is_of_connect(words: &[&str]) -> bool {
    const STORES: [&str; 6] = [
        "offset", "offsets", "config", "configs", "status", "statuses",
    ];
    let mut after_connect = words.iter().skip_while(|word| **word != "connect");
    after_connect.any(|word| STORES.contains(word))
}

/// True for the default topic of Confluent's registry and Karapace, or that of Apicurio. A mirrored
/// topic may have a prefix before these names.
fn is_of_registry(topic: &str) -> bool {
    let unprefixed = topic.rsplit(['.', '-']).next().unwrap_or(topic);
    unprefixed.starts_with("_schemas") || topic.ends_with("kafkasql-journal")
}

#[cfg(test)]
mod tests {
    use super::Application::{Connect, SchemaRegistry, Streams};
    use super::*;

    #[test]
    fn internal_topics_are_recognized_by_their_names() {
        for (topic, application) in [
            ("bank-sums-changelog", Some(Streams)),
            ("eu.bank-by-account-repartition", Some(Streams)),
            ("shop-join-subscription-response-topic", Some(Streams)),
            (
                "shop-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic",
                Some(Streams),
            ),
            ("connect-offsets", Some(Connect)),
            ("connect-cluster-configs", Some(Connect)),
            ("my_connect_statuses", Some(Connect)),
            ("docker-connect-status-eu", Some(Connect)),
            ("_schemas", Some(SchemaRegistry)),
            ("eu._schemas", Some(SchemaRegistry)),
            ("_schemas_staging", Some(SchemaRegistry)),
            ("kafkasql-journal", Some(SchemaRegistry)),
            ("orders", None),
            ("changelog", None),
            ("order-status", None),
            ("connection-status", None),
            ("status-connect", None),
            ("table_schemas", None),
        ] {
            assert_eq!(application_of(topic), application, "{topic}");
        }
    }
}
