//! The part of `truemirror plan` that lists the topics that `run` would create or add partitions
//! to, and the configs that it would set or hold. `domain::topics::desired` makes these decisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::configs::to_be_held;
use truemirror_domain::topics::desired::{
    HeldRule, MAX_MESSAGE_BYTES, SourceConfigs, TopicAction, Values, held_configs, next_step,
    restored_configs,
};
use truemirror_terminal::output::counted;

use super::rows::{Action, Row, TOPIC};
use crate::survey::MirrorClusters;
use crate::survey::topics::{MirrorTopics, Topic, TopicPlan};

/// False if mirroring of all topics is stopped, or left to the mirror in the opposite direction.
pub(super) fn any_is_active(topics: &MirrorTopics) -> bool {
    !topics.values().all(|topic| {
        matches!(
            topic.plan,
            TopicPlan::Leave(DesiredState::Stopped) | TopicPlan::StandsBy(_)
        )
    })
}

/// The rows of all topics.
pub(super) fn rows(clusters: &MirrorClusters<'_>, topics: &MirrorTopics) -> Vec<Row> {
    let mirror = clusters.mirror.name.as_str();
    if topics.is_empty() {
        let source = clusters.source.name();
        let message = if clusters.states.finished(&mirror.into()).is_empty() {
            format!("no topic on {source} matches mirror.topics.include")
        } else {
            format!(
                "mirroring of all included topics on {source} was permanently stopped by \
                 truemirror finish"
            )
        };
        return vec![clusters.row(TOPIC, "", Action::Leave).remark(message)];
    }

    let exclude = |key: &str| clusters.mirror.topics.config_exclude.matches(key);
    let topics = topics.iter();
    topics
        .flat_map(|(name, topic)| topic_rows(mirror, name, topic, &exclude))
        .collect()
}

fn topic_rows(
    mirror: &str,
    name: &str,
    topic: &Topic,
    config_exclude: &dyn Fn(&str) -> bool,
) -> Vec<Row> {
    let single_row = |action, message: &dyn ToString| {
        vec![Row::new(mirror, TOPIC, name, action).remark(message.to_string())]
    };

    match &topic.plan {
        TopicPlan::Refused(error) | TopicPlan::Uncreatable(error) => {
            single_row(Action::Refused, &error.in_one_line())
        }
        TopicPlan::StandsBy(reason) => single_row(Action::Leave, reason),
        TopicPlan::Unknown(error) => single_row(Action::Unknown, &error.in_one_line()),
        TopicPlan::Leave(desired) => {
            let command = match desired {
                DesiredState::Paused => "resume",
                DesiredState::Mirroring | DesiredState::Stopped => "start",
            };
            let message = format!("{desired} until you run truemirror {command}");
            single_row(Action::Leave, &message)
        }
        TopicPlan::Create {
            source,
            creation,
            creatable,
        } => {
            // The destination's response to the validation may not list all configs of the new
            // topic, so add the requested ones.
            let mut in_force = creatable.configs.clone();
            in_force.extend(creation.configs.clone());
            let held = held_configs(&source.effective, &in_force);
            let copied = creation.configs.iter();
            let copied = copied.filter(|(key, _)| !held.contains_key(*key));
            let factor = creatable
                .replication_factor
                .or_else(|| Some(creation.replication_factor).filter(|factor| *factor > 0));
            let mut rows = created(mirror, name, creation.partitions, factor, copied);

            rows.extend(topic.concessions.iter().map(|concession| {
                Row::new(mirror, "config", name, Action::Leave).remark(format!(
                    "the destination accepts the topic only with {concession}"
                ))
            }));

            let values = held.iter().map(|(key, rule)| {
                let created = creation.configs.get(key).or_else(|| {
                    in_force
                        .get(key)
                        .filter(|_| &**key == MAX_MESSAGE_BYTES && !config_exclude(key))
                });
                (
                    Arc::clone(key),
                    created.map_or_else(|| rule.value(), Arc::clone),
                )
            });
            let none = SourceConfigs::default();
            let restored = restored(source, &held, config_exclude, &none);
            rows.extend(holds(mirror, name, &restored, &none.effective, values));
            rows
        }
        TopicPlan::Keep {
            partitions,
            source,
            destination,
            to_restore,
        } => {
            let mut rows = Vec::new();
            if let TopicAction::Grow { to } = next_step(topic.partitions, Some(*partitions)) {
                let row = Row::new(mirror, "partitions", name, Action::Widen);
                rows.push(row.from(partitions.to_string()).to(to.to_string()));
            }

            let in_force = &destination.effective;
            let held = held_configs(&source.effective, in_force);
            let missing = to_be_held(source, destination, to_restore, config_exclude);
            let differ = topic.config_changes(config_exclude);
            rows.extend(differ.into_iter().map(|(key, value)| {
                let row = Row::new(mirror, "config", format!("{name} {key}"), Action::Set);
                row.config_change(destination.own.get(&key), value.as_deref())
            }));

            let restored = restored(source, &held, config_exclude, destination);
            rows.extend(holds(
                mirror,
                name,
                &restored,
                in_force,
                missing.into_iter(),
            ));
            rows
        }
    }
}

/// The rows of a new topic and its configs.
pub(super) fn created<'c>(
    mirror: &str,
    name: &str,
    partitions: i32,
    replication_factor: Option<i16>,
    configs: impl Iterator<Item = (&'c Arc<str>, &'c Arc<str>)>,
) -> Vec<Row> {
    let factor = replication_factor.map_or_else(
        || "the destination's default".to_owned(),
        |factor| factor.to_string(),
    );
    let topic = Row::new(mirror, TOPIC, name, Action::Create);
    let topic = topic.to(format!(
        "{}, replication factor {factor}",
        counted(partitions, "partition")
    ));
    let configs = configs.map(|(key, value)| {
        Row::new(mirror, "config", format!("{name} {key}"), Action::Set).to(&**value)
    });
    [topic].into_iter().chain(configs).collect()
}

/// The values that a switch or failover restores for the overridden configs.
fn restored(
    source: &SourceConfigs,
    held: &BTreeMap<Arc<str>, HeldRule>,
    config_exclude: &dyn Fn(&str) -> bool,
    destination: &SourceConfigs,
) -> BTreeMap<Arc<str>, Option<Arc<str>>> {
    let before = |key: &str| destination.own.get(key).cloned();
    restored_configs(source, held, config_exclude, &before)
        .into_iter()
        .collect()
}

/// The rows for the overridden configs, with the values that a switch or failover restores.
fn holds(
    mirror: &str,
    name: &str,
    restored: &BTreeMap<Arc<str>, Option<Arc<str>>>,
    destination: &Values,
    values: impl Iterator<Item = (Arc<str>, Arc<str>)>,
) -> Vec<Row> {
    values
        .map(|(key, value)| {
            let restored = restored.get(&key).cloned().flatten();
            let restored = restored.as_deref().unwrap_or("the broker's default");
            let row = Row::new(mirror, "held config", format!("{name} {key}"), Action::Hold);
            row.config_change(destination.get(&key), Some(&*value))
                .remark(format!("restored to {restored} on switch or failover"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use truemirror_domain::reasons::Code;
    use truemirror_domain::topics::desired::{Policy, creation};
    use truemirror_kafka::admin::Creatable;

    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect()
    }

    fn source() -> SourceConfigs {
        let own = values(&[("retention.ms", "1000"), ("segment.ms", "60000")]);
        let mut effective = values(&[
            ("cleanup.policy", "delete"),
            ("max.message.bytes", "1048588"),
        ]);
        effective.extend(own.clone());
        SourceConfigs { own, effective }
    }

    /// Formats each row of the topic as `action what name: from -> to (remark)`.
    fn shown(topic: &Topic) -> Vec<String> {
        let rows = topic_rows("m", "t", topic, &|key| key == "excluded.key").into_iter();
        rows.map(|row| {
            let from = row.from.unwrap_or_default();
            let to = row.to.unwrap_or_default();
            format!(
                "{} {} {}: {from} -> {to} ({})",
                row.action, row.what, row.name, row.remark
            )
        })
        .collect()
    }

    #[test]
    fn a_new_topic_shows_its_partitions_replicas_configs_and_overrides() {
        let exclude = |_: &str| false;
        let policy = Policy {
            config_exclude: &exclude,
            replication_factor: -1,
        };
        let source = source();
        let topic = |factor| Topic {
            partitions: 3,
            has_write_fence: false,
            tiering: Values::new(),
            concessions: Vec::new(),
            restoration: None,
            plan: TopicPlan::Create {
                creation: creation(3, &source, policy),
                source: source.clone(),
                creatable: Creatable {
                    replication_factor: factor,
                    configs: values(&[("message.timestamp.after.max.ms", "3600000")]),
                },
            },
        };
        let rows = shown(&topic(Some(2)));
        assert_eq!(
            rows[..2],
            [
                "create topic t:  -> 3 partitions, replication factor 2 ()",
                "set config t segment.ms:  -> 60000 ()"
            ]
        );
        for wanted in [
            "override held config t message.timestamp.after.max.ms:  -> 9223372036854775807 (restored \
             to the broker's default on switch or failover)",
            "override held config t retention.ms:  -> -1 (restored to 1000 on switch or failover)",
        ] {
            assert!(rows.contains(&wanted.to_owned()), "{wanted} in {rows:#?}");
        }
        assert!(shown(&topic(None))[0].contains("the destination's default"));
        assert!(topic(None).is_mirrored());
    }

    #[test]
    fn an_existing_topic_shows_only_its_differences() {
        let held = values(&[
            ("cleanup.policy", "delete"),
            ("compression.type", "producer"),
            ("max.message.bytes", "1048588"),
            ("message.timestamp.type", "CreateTime"),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
        ]);
        let topic = |partitions, effective: &Values, own: &[(&str, &str)]| Topic {
            partitions: 3,
            has_write_fence: false,
            tiering: Values::new(),
            concessions: Vec::new(),
            restoration: None,
            plan: TopicPlan::Keep {
                partitions,
                source: source(),
                destination: SourceConfigs {
                    own: values(own),
                    effective: effective.clone(),
                },
                to_restore: Vec::new(),
            },
        };
        assert!(shown(&topic(3, &held, &[("segment.ms", "60000")])).is_empty());
        let mut other = held.clone();
        other.insert("retention.ms".into(), "604800000".into());
        let own = [
            ("excluded.key", "1"),
            ("flush.ms", "5"),
            ("segment.ms", "7"),
        ];
        assert_eq!(
            shown(&topic(2, &other, &own)),
            [
                "add partitions partitions t: 2 -> 3 ()",
                "remove config t flush.ms: 5 ->  ()",
                "set config t segment.ms: 7 -> 60000 ()",
                "override held config t retention.ms: 604800000 -> -1 (restored to 1000 on switch or \
                 failover)",
            ]
        );
    }

    #[test]
    fn a_rejected_topic_shows_only_the_reason() {
        let topic = Topic {
            partitions: 3,
            has_write_fence: false,
            tiering: Values::new(),
            concessions: Vec::new(),
            restoration: None,
            plan: TopicPlan::Refused(crate::survey::blocker(
                Code::PrefixChanged,
                "mirror a has it".to_owned(),
                "",
            )),
        };
        assert_eq!(shown(&topic), ["blocked topic t:  ->  (mirror a has it)"]);
        assert!(!topic.is_mirrored());
    }
}
