//! Finds broker settings that are stricter on the destination than on the source, and could
//! therefore break clients after they move. It covers only settings that no topic config overrides.

use crate::side::BySide;
use crate::topics::desired::{Values, items};

pub const REMEDY: &str =
    "check whether your clients depend on these values, and adapt the clients or the brokers";

/// How the destination's value can be stricter than the source's.
#[derive(Clone, Copy)]
enum Stricter {
    Lower,
    Higher,
    Off,
    FewerItems,
}

struct Setting {
    key: &'static str,
    stricter: Stricter,
    /// The effect on clients.
    effect: &'static str,
}

const SETTINGS: [Setting; 11] = [
    Setting {
        key: "transaction.max.timeout.ms",
        stricter: Stricter::Lower,
        effect: "producers with a longer transaction.timeout.ms cannot start",
    },
    Setting {
        key: "offsets.retention.minutes",
        stricter: Stricter::Lower,
        effect: "idle groups lose their offsets sooner",
    },
    Setting {
        key: "transactional.id.expiration.ms",
        stricter: Stricter::Lower,
        effect: "idle transactional producers expire sooner",
    },
    Setting {
        key: "group.max.session.timeout.ms",
        stricter: Stricter::Lower,
        effect: "consumers with a longer session.timeout.ms cannot join",
    },
    Setting {
        key: "group.min.session.timeout.ms",
        stricter: Stricter::Higher,
        effect: "consumers with a shorter session.timeout.ms cannot join",
    },
    Setting {
        key: "group.max.size",
        stricter: Stricter::Lower,
        effect: "further members of a group cannot join",
    },
    Setting {
        key: "group.consumer.max.size",
        stricter: Stricter::Lower,
        effect: "further members of a group cannot join",
    },
    Setting {
        key: "group.coordinator.rebalance.protocols",
        stricter: Stricter::FewerItems,
        effect: "clients of the other group protocols cannot join",
    },
    Setting {
        key: "offset.metadata.max.bytes",
        stricter: Stricter::Lower,
        effect: "commits with larger metadata fail",
    },
    Setting {
        key: "socket.request.max.bytes",
        stricter: Stricter::Lower,
        effect: "larger requests fail",
    },
    Setting {
        key: "auto.create.topics.enable",
        stricter: Stricter::Off,
        effect: "clients no longer create topics by using them",
    },
];

impl Stricter {
    fn applies(self, source: &str, destination: &str) -> bool {
        let numbers = source.parse::<i64>().ok().zip(destination.parse().ok());
        match self {
            Self::Lower => numbers.is_some_and(|(source, destination)| source > destination),
            Self::Higher => numbers.is_some_and(|(source, destination)| source < destination),
            Self::Off => source == "true" && destination == "false",
            Self::FewerItems => !items(source).is_subset(&items(destination)),
        }
    }
}

/// One message for each setting that is stricter on the destination. `names` are the cluster names.
pub fn stricter_settings(configs: BySide<&Values>, names: BySide<&str>) -> Vec<String> {
    let lines = SETTINGS.iter().filter_map(|setting| {
        let Setting { key, effect, .. } = *setting;
        let source = configs.source.get(key)?;
        let destination = configs.destination.get(key)?;

        setting.stricter.applies(source, destination).then(|| {
            format!(
                "{key} is {destination} on {} and {source} on {}, so {effect}",
                names.destination, names.source
            )
        })
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(key: &str, source: &str, destination: &str) -> Vec<String> {
        let configs = BySide {
            source,
            destination,
        }
        .map(|value| Values::from([(key.into(), value.into())]));
        let names = BySide {
            source: "old",
            destination: "new",
        };
        stricter_settings(configs.as_ref(), names)
    }

    #[test]
    fn only_a_stricter_value_on_the_destination_is_reported() {
        for (key, lenient, strict) in [
            ("transaction.max.timeout.ms", "3600000", "900000"),
            ("offsets.retention.minutes", "129600", "10080"),
            ("group.min.session.timeout.ms", "1000", "6000"),
            ("auto.create.topics.enable", "true", "false"),
            (
                "group.coordinator.rebalance.protocols",
                "classic,consumer",
                "classic",
            ),
        ] {
            let [line] = lines(key, lenient, strict).try_into().unwrap();
            let start = format!("{key} is {strict} on new and {lenient} on old, so ");
            assert!(line.starts_with(&start), "{line}");

            assert_eq!(lines(key, strict, lenient), [""; 0]);
            assert_eq!(lines(key, strict, strict), [""; 0]);
        }
    }
}
