//! The result of `truemirror plan`, and its JSON form. Each row names an object, such as a topic,
//! config, ACL or group, and what `run` would do with it.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use truemirror_terminal::output::to_json;

/// The value of `Row::mirror` for objects that mirrors share.
pub(super) const ALL: &str = "all";

// The values of `Row::what` that other code matches on, and that therefore have a constant.
pub(super) const SOURCE: &str = "source";
pub(super) const DESTINATION: &str = "destination";
pub(super) const TOPIC: &str = "topic";
pub(super) const EXISTING_TOPIC: &str = "existing topic";

/// What `run` would do with an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Creates it.
    Create,
    /// Deletes the topic with all its records, and mirrors it from the beginning.
    Recreate,
    /// Removes the records that exist only on the destination, then resumes mirroring.
    Truncate,
    /// Resumes mirroring at the end of the existing topic.
    Continue,
    /// Adds partitions.
    Widen,
    /// Sets the value.
    Set,
    /// Removes it. For a config, the broker's default applies again.
    Remove,
    /// Overrides a topic config with this value for as long as the topic is mirrored.
    Hold,
    /// Commits offsets.
    Commit,
    /// Changes nothing, although the source differs.
    Leave,
    /// The operator must do it.
    ByHand,
    /// The action is unknown.
    Unknown,
    /// `run` would reject it.
    Refused,
    /// Stops mirroring the topic, so that its copy on the destination becomes an ordinary, writable
    /// topic.
    Stop,
}

impl Action {
    /// True if `run` would change something.
    pub fn is_change(self) -> bool {
        match self {
            Self::Create
            | Self::Recreate
            | Self::Truncate
            | Self::Widen
            | Self::Set
            | Self::Remove
            | Self::Hold
            | Self::Stop
            | Self::Commit => true,
            Self::Continue | Self::Leave | Self::ByHand | Self::Unknown | Self::Refused => false,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Create => "create",
            Self::Recreate => "delete and mirror again",
            Self::Truncate => "remove records",
            Self::Continue => "continue",
            Self::Widen => "add partitions",
            Self::Set => "set",
            Self::Remove => "remove",
            Self::Hold => "override",
            Self::Commit => "commit",
            Self::Leave => "no change",
            Self::Stop => "stop",
            Self::ByHand => "manual step",
            Self::Unknown => "unknown",
            Self::Refused => "blocked",
        })
    }
}

/// One change, or the reason why there is none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    /// The mirror; `all` for objects that mirrors share.
    pub mirror: String,
    /// The kind of object.
    pub what: &'static str,
    /// The name of the object.
    pub name: String,
    /// The change.
    pub action: Action,
    /// The current value at the destination.
    pub from: Option<String>,
    /// The new value.
    pub to: Option<String>,
    /// Explanation or remedy; can be empty.
    pub remark: String,
}

impl Row {
    /// True if the row is about a whole cluster: it does not respond, or is the wrong one.
    pub fn is_about_cluster(&self) -> bool {
        matches!(self.what, SOURCE | DESTINATION)
    }

    /// True if the row is about this topic itself, and not about one of its configs.
    pub fn is_about_topic(&self, topic: &str) -> bool {
        self.name == topic && matches!(self.what, TOPIC | EXISTING_TOPIC)
    }

    /// A row without values and remark.
    pub(super) fn new(
        mirror: &str,
        what: &'static str,
        name: impl Into<String>,
        action: Action,
    ) -> Self {
        Self {
            mirror: mirror.to_owned(),
            what,
            name: name.into(),
            action,
            from: None,
            to: None,
            remark: String::new(),
        }
    }

    /// Makes this the row of a config that is set to `new`, or removed.
    pub(super) fn config_change(mut self, old: Option<&Arc<str>>, new: Option<&str>) -> Self {
        if new.is_none() {
            self.action = Action::Remove;
        }
        self.from = old.map(ToString::to_string);
        self.to = new.map(str::to_owned);
        self
    }

    pub(super) fn from(mut self, value: impl Into<String>) -> Self {
        self.from = Some(value.into());
        self
    }

    pub(super) fn to(mut self, value: impl Into<String>) -> Self {
        self.to = Some(value.into());
        self
    }

    pub(super) fn remark(mut self, message: impl Into<String>) -> Self {
        self.remark = message.into();
        self
    }
}

/// All rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// In the order of the checks.
    pub rows: Vec<Row>,
}

#[derive(Serialize)]
struct PlanJson<'p> {
    changes: usize,
    refused: usize,
    rows: &'p [Row],
}

impl Plan {
    /// Number of changes that `run` would make.
    pub fn changes(&self) -> usize {
        self.rows
            .iter()
            .filter(|row| row.action.is_change())
            .count()
    }

    pub(super) fn refused(&self) -> usize {
        let bad = |row: &&Row| matches!(row.action, Action::Refused | Action::Unknown);
        self.rows.iter().filter(bad).count()
    }

    /// True if a cluster did not respond, or `run` would reject a change.
    pub fn failed(&self) -> bool {
        self.refused() > 0
    }

    /// The plan as indented JSON.
    pub fn json(&self) -> String {
        let document = PlanJson {
            changes: self.changes(),
            refused: self.refused(),
            rows: &self.rows,
        };
        to_json(&document)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_json_show_all_rows_and_count_the_changes() {
        let mut plan = Plan::default();
        assert_eq!(plan.to_string(), "nothing to do");
        plan.rows
            .push(Row::new("m", "SCRAM user", "alice", Action::ByHand).remark("kafka-configs.sh"));
        assert!(plan.to_string().ends_with("\nnothing to do"), "{plan}");
        plan.rows.push(
            Row::new("m", "partitions", "orders", Action::Widen)
                .from("3")
                .to("6"),
        );
        assert!(plan.to_string().ends_with("\nchanges: 1"), "{plan}");
        assert!(!plan.failed());
        plan.rows
            .push(Row::new("m", "topic", "old", Action::Refused).remark("has 5 partitions"));
        assert!(plan.failed());
        let text = plan.to_string();
        for part in [
            "manual step",
            "kafka-configs.sh",
            "add partitions",
            "orders",
            "has 5",
            "blocked or unknown: 1",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        let json: serde_json::Value = serde_json::from_str(&plan.json()).unwrap();
        assert_eq!((&json["changes"], &json["refused"]), (&1.into(), &1.into()));
        assert_eq!(json["rows"][0]["action"], "by_hand");
        assert_eq!(json["rows"][0]["from"], serde_json::Value::Null);
        assert_eq!(json["rows"][1]["to"], "6");
    }
}
