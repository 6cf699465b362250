//! A reason as a value: a stable code, a description, and the parts that change during a repair.
//! Only `wire` knows the text in which it is stored and sent.

use std::fmt;

use super::Code;

/// Why something fails or waits. It is displayed as its codes and its message, as in
/// `[gap] the source removed ...`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reason {
    pub label: Option<Label>,
    /// While a diverged topic is being repaired, `label` describes the state of the repair, and
    /// this is the label of the divergence itself.
    pub cause: Option<Label>,
    /// What has happened, in words, with any advice that does not depend on `on_divergence`.
    pub facts: String,
    /// Only a diverged partition has this remedy.
    pub remedy: Option<DivergenceRemedy>,
    /// What keeps a repair from proceeding. Few reasons have one, and the box keeps the errors that
    /// carry a reason small.
    pub blocker: Option<Box<BlockedRepair>>,
}

/// The code of a reason, from whichever version of truemirror has made it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Label {
    Known(Code),
    /// The name of a code that only a later version knows. It is passed on unchanged.
    Later(Box<str>),
}

/// What becomes of a diverged topic under the policy `on_divergence`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DivergenceRemedy {
    /// An operator changes the policy, or removes the cause and runs the command `recover`.
    Manual {
        recover: String,
    },
    Recreate,
    Truncate,
}

/// What keeps truemirror from repairing a diverged destination topic, by truncating or recreating
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockedRepair {
    /// truemirror retries until the blocker is gone.
    Waits(String),
    /// An operator must remove the blocker.
    GivenUp(String),
}

impl Label {
    pub fn name(&self) -> &str {
        match self {
            Self::Known(code) => code.name(),
            Self::Later(name) => name,
        }
    }
}

impl fmt::Display for DivergenceRemedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Manual { recover } => write!(
                f,
                "do not delete the destination topic manually, because it may have records that \
                 are missing on the source: set on_divergence = \"recreate\" or \"truncate\", \
                 which save them first unless rescue = false, or remove the cause and run {recover}"
            ),
            Self::Recreate => f.write_str(
                "the repair recreates the destination topic (on_divergence = \"recreate\")",
            ),
            Self::Truncate => f.write_str(
                "the repair truncates the destination topic (on_divergence = \"truncate\")",
            ),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for label in self.labels() {
            write!(f, "[{}] ", label.name())?;
        }
        f.write_str(&self.message())
    }
}

impl From<String> for Reason {
    fn from(facts: String) -> Self {
        Self::without_code(facts)
    }
}

impl Reason {
    pub fn new(code: Code, facts: impl Into<String>) -> Self {
        Self {
            label: Some(Label::Known(code)),
            ..Self::without_code(facts)
        }
    }

    pub fn without_code(facts: impl Into<String>) -> Self {
        Self {
            facts: facts.into(),
            ..Self::default()
        }
    }

    /// Appends what an operator can do, or what truemirror does about it.
    #[must_use]
    pub fn with_remedy(mut self, remedy: impl AsRef<str>) -> Self {
        self.facts.extend(["; ", remedy.as_ref()]);
        self
    }

    /// Gives this code to a reason that has none.
    #[must_use]
    pub fn or_code(mut self, code: Code) -> Self {
        self.label.get_or_insert(Label::Known(code));
        self
    }

    /// Labels the reason with the code of a repair. The current label becomes the cause.
    #[must_use]
    pub fn under_repair(self, code: Code) -> Self {
        let difference = self.without_repair();
        Self {
            label: Some(Label::Known(code)),
            cause: difference.label.clone(),
            ..difference
        }
    }

    /// Undoes `under_repair`: drops the code and the blocker of a repair, and makes the cause the
    /// label again.
    #[must_use]
    pub fn without_repair(self) -> Self {
        let is_repair =
            |label: &Label| matches!(label, Label::Known(code) if code.rules().is_of_repair);
        Self {
            label: self.cause.or(self.label).filter(|label| !is_repair(label)),
            cause: None,
            blocker: None,
            ..self
        }
    }

    /// Combines several reasons into one, with the first label among them. `None` if there are
    /// none.
    pub fn join(parts: impl IntoIterator<Item = Self>) -> Option<Self> {
        parts.into_iter().reduce(|first, second| Self {
            facts: format!("{}; {}", first.message(), second.message()),
            label: first.label.or(second.label),
            ..Self::default()
        })
    }

    /// Returns the code. `None` if there is none, or if only a later version knows it.
    pub const fn code(&self) -> Option<Code> {
        match self.label {
            Some(Label::Known(code)) => Some(code),
            Some(Label::Later(_)) | None => None,
        }
    }

    /// The name of the code, also of one that this version does not know.
    pub fn code_name(&self) -> Option<&str> {
        self.label.as_ref().map(Label::name)
    }

    /// The code, followed by that of the cause.
    pub fn labels(&self) -> impl Iterator<Item = &Label> {
        self.label.iter().chain(&self.cause)
    }

    pub fn is(&self, code: Code) -> bool {
        self.code() == Some(code)
    }

    /// True if a repair is running and needs no operator. If another program that writes to the
    /// destination topic has caused the divergence, an operator is needed to stop that program.
    pub fn is_repaired_automatically(&self) -> bool {
        let runs = matches!(
            self.code(),
            Some(Code::Recreating | Code::Truncating | Code::AwaitsRepair)
        );
        runs && self.cause != Some(Label::Known(Code::ForeignWriter))
    }

    /// True if the operator may have resolved this failure by deleting the destination topic
    /// (`Rules::may_need_new_copy`). Without a code, that cannot be ruled out.
    pub fn may_need_new_copy(&self) -> bool {
        match self.label {
            Some(Label::Known(code)) => code.rules().may_need_new_copy,
            Some(Label::Later(_)) => false,
            None => true,
        }
    }

    /// The reason in words, without its code.
    pub fn message(&self) -> String {
        let mut message = self.facts.clone();
        if let Some(remedy) = &self.remedy {
            message.extend(["; ", &remedy.to_string()]);
        }
        match self.blocker.as_deref() {
            Some(BlockedRepair::Waits(blocker)) => {
                message.extend(["; the repair is waiting: ", blocker]);
            }
            Some(BlockedRepair::GivenUp(blocker)) => {
                message.extend([", but this needs an operator: ", blocker]);
            }
            None => {}
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_reasons_keep_the_first_code() {
        let parts = [
            Reason::without_code("a"),
            Reason::new(Code::SlowHoles, "b"),
            Reason::new(Code::Gap, "c").with_remedy("d"),
        ];
        assert_eq!(
            Reason::join(parts),
            Some(Reason::new(Code::SlowHoles, "a; b; c; d"))
        );
        assert_eq!(Reason::join([]), None);
    }

    #[test]
    fn a_new_repair_status_code_replaces_the_old_one_and_keeps_the_cause_of_the_divergence() {
        let difference = Reason::new(Code::DestinationAhead, "x");
        let waits = difference
            .clone()
            .under_repair(Code::Truncating)
            .under_repair(Code::RepairWaits);

        assert!(waits.is(Code::RepairWaits));
        assert_eq!(waits.without_repair(), difference);
    }

    #[test]
    fn only_the_code_decides_whether_a_failure_may_need_a_new_copy() {
        assert!(!Reason::new(Code::BatchRefused, "truemirror recover").may_need_new_copy());
        assert!(Reason::new(Code::Gap, "other words").may_need_new_copy());
        assert!(Reason::without_code("other words").may_need_new_copy());
    }
}
