//! The rows of a plan, as a table or JSON. Must not send requests.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use truemirror_terminal::output::{abridged, framed_table, grouped, to_json};

// The values of `Row::what` by which rows are selected.
pub(super) const SOURCE: &str = "source";
pub(super) const DESTINATION: &str = "destination";
pub(super) const TOPIC: &str = "topic";
pub(super) const EXISTING_TOPIC: &str = "existing topic";

/// The action of `run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Creates it.
    Create,
    /// Deletes the topic with all its records, and copies it from the beginning.
    Recreate,
    /// Removes the records that only the destination has, then copies on.
    Truncate,
    /// Copies on from the end of the existing topic.
    Continue,
    /// Adds partitions.
    Widen,
    /// Sets the value.
    Set,
    /// Removes it. For a config, the broker's default applies again.
    Remove,
    /// Sets the value while the topic is mirrored.
    Hold,
    /// Commits offsets.
    Commit,
    /// Changes nothing, although the source differs.
    Leave,
    /// The operator must do it.
    ByHand,
    /// The action is unknown.
    Unknown,
    /// `run` would refuse it.
    Refused,
    /// Stops the topic: the copy becomes an ordinary topic.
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
            Self::Widen => "widen",
            Self::Set => "set",
            Self::Remove => "remove",
            Self::Hold => "hold",
            Self::Commit => "commit",
            Self::Leave => "leave",
            Self::Stop => "stop",
            Self::ByHand => "by hand",
            Self::Unknown => "unknown",
            Self::Refused => "refused",
        })
    }
}

/// One change, or the reason for none.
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
    #[doc(hidden)]
    pub fn is_about_cluster(&self) -> bool {
        matches!(self.what, SOURCE | DESTINATION)
    }

    /// True if the row is about this topic itself, and not about one of its configs.
    #[doc(hidden)]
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

    fn refused(&self) -> usize {
        let bad = |row: &&Row| matches!(row.action, Action::Refused | Action::Unknown);
        self.rows.iter().filter(bad).count()
    }

    /// True if a cluster did not respond, or `run` would refuse a change.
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

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(&self.rows))
    }
}

impl Row {
    /// The topic or group, and the key of its config.
    fn subject(&self) -> (&str, &str) {
        match self.what {
            "config" | "held config" => self.name.split_once(' ').unwrap_or((&self.name, "")),
            _ => (&self.name, ""),
        }
    }

    fn likeness(&self) -> Likeness<'_> {
        let (subject, key) = self.subject();
        let removes_records = matches!(self.action, Action::Recreate | Action::Truncate);
        let words = self.remark.split([' ', ':', ',']);
        let details = Details {
            subject: removes_records.then_some(subject),
            key,
            from: self.from.as_deref(),
            to: self.to.as_deref(),
            remark: words.filter(|word| *word != subject).collect(),
        };

        Likeness {
            mirror: &self.mirror,
            what: self.what,
            action: self.action.to_string(),
            details: (self.action != Action::Hold).then_some(details),
        }
    }

    /// One row for this row and `others`, which have the same likeness.
    fn joined_with(&self, others: &[&Self]) -> Self {
        let (subject, key) = self.subject();
        let mut names = vec![subject];
        names.extend(others.iter().map(|row| row.subject().0));
        names.dedup();
        let names = abridged(&names, 5);

        if self.action == Action::Hold {
            let row = Self::new(&self.mirror, self.what, names, Action::Hold);
            return row.remark("until you stop mirroring; --verbose shows all rows");
        }
        Self {
            name: format!("{names} {key}").trim_end().to_owned(),
            ..self.clone()
        }
    }
}

/// Rows with the same likeness become one row of the short table.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Likeness<'r> {
    mirror: &'r str,
    what: &'static str,
    action: String,
    /// `None` for held configs, which all become one row.
    details: Option<Details<'r>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Details<'r> {
    /// Only a removal of records has its topic here, so that it keeps its row.
    subject: Option<&'r str>,
    key: &'r str,
    from: Option<&'r str>,
    to: Option<&'r str>,
    /// The words of the remark, without the name of the topic or group. The released [`Row`] can
    /// get no field for the kind of its remark, so the words stand in for it.
    remark: Vec<&'r str>,
}

impl Plan {
    /// Equal rows of several topics or groups become one row, and so do all held configs. Each
    /// removal of records keeps its row.
    #[doc(hidden)]
    pub fn short(&self) -> String {
        let groups = grouped(&self.rows, Row::likeness).into_iter();
        let rows: Vec<Row> = groups
            .map(|(first, others)| first.joined_with(&others))
            .collect();
        self.text(&rows)
    }

    /// A table as wide as the terminal, and a summary.
    fn text(&self, rows: &[Row]) -> String {
        let mut text = String::new();
        if !rows.is_empty() {
            let mut table =
                framed_table(&["mirror", "what", "name", "action", "from", "to", "remark"]);
            for row in rows {
                table.add_row([
                    row.mirror.as_str(),
                    row.what,
                    &row.name,
                    &row.action.to_string(),
                    row.from.as_deref().unwrap_or_default(),
                    row.to.as_deref().unwrap_or_default(),
                    &row.remark,
                ]);
            }
            text = format!("{table}\n");
        }
        text + &match (self.changes(), self.refused()) {
            (0, 0) => "nothing to do".to_owned(),
            (changes, 0) => format!("changes: {changes}"),
            (changes, refused) => format!("changes: {changes}, refused or unknown: {refused}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_counted_and_everything_is_in_the_table_and_in_the_json() {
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
            "remark",
            "by hand",
            "kafka-configs.sh",
            "widen",
            "orders",
            "has 5",
            "refused or unknown: 1",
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
