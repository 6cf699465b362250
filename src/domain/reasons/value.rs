//! A reason as a value: a stable code, a description, and optionally a remedy. `wire::reason_text`
//! converts it to and from its stored text.

use super::Code;
use super::command::with_command;

/// Why something fails or waits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reason {
    pub label: Option<Label>,
    /// While a diverged topic is being repaired, `label` describes the state of the repair, and
    /// this is the label of the divergence itself.
    pub cause: Option<Label>,
    /// What has happened, in words.
    pub facts: String,
    /// What an operator can do, or what truemirror does about it.
    pub remedy: Option<String>,
    /// What keeps a repair from proceeding. Few reasons have one, and the box keeps the errors that
    /// carry a reason small.
    pub blocker: Option<Box<BlockedRepair>>,
}

/// The code of a reason, from whichever version of truemirror has made it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Label {
    Known(Code),
    /// The name of a code that only a later version knows. It is passed on unchanged.
    Later(String),
    /// The code inferred from the text of a reason that was stored without one. It is never stored.
    Inferred(Code),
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

/// Converts between a reason and the text that represents it in the state topic and in public types
/// that must stay compatible. The two functions are passed in, because they live in the `wire`
/// crate, on which `domain` cannot depend.
#[derive(Clone, Copy, Debug)]
pub struct ReasonCodec {
    pub encode: fn(&Reason) -> String,
    pub decode: fn(&str) -> Reason,
}

impl Label {
    pub fn name(&self) -> &str {
        match self {
            Self::Known(code) | Self::Inferred(code) => code.name(),
            Self::Later(name) => name,
        }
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

    /// Appends a remedy to any that the reason already has.
    #[must_use]
    pub fn with_remedy(mut self, remedy: impl Into<String>) -> Self {
        let remedy = remedy.into();
        self.remedy = Some(match self.remedy {
            Some(first) => format!("{first}; {remedy}"),
            None => remedy,
        });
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

    /// Adds mirror and topic to `truemirror recover`, so that operators can paste the command.
    #[must_use]
    pub fn with_command(self, mirror: &str, topic: &str) -> Self {
        let complete = |text: &str| with_command(text, mirror, topic);

        // If any part of the message has a command with arguments, no part is changed.
        let message = self.message();
        if complete(&message) == message {
            return self;
        }

        Self {
            facts: complete(&self.facts),
            remedy: self.remedy.as_deref().map(complete),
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
            Some(Label::Known(code) | Label::Inferred(code)) => Some(code),
            Some(Label::Later(_)) | None => None,
        }
    }

    /// The name of the code, also of one that this version does not know.
    pub fn code_name(&self) -> Option<&str> {
        self.label.as_ref().map(Label::name)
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

    /// The reason in words, without its code.
    pub fn message(&self) -> String {
        let mut parts = vec![self.facts.as_str()];
        if let Some(remedy) = &self.remedy {
            parts.extend(["; ", remedy]);
        }
        match self.blocker.as_deref() {
            Some(BlockedRepair::Waits(blocker)) => {
                parts.extend(["; truemirror waits at an obstacle: ", blocker])
            }
            Some(BlockedRepair::GivenUp(blocker)) => {
                parts.extend([", which cannot be done: ", blocker])
            }
            None => {}
        }
        parts.concat()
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
    fn a_remedy_gets_the_recover_arguments_only_once() {
        let reason = Reason::without_code("x")
            .with_remedy("run truemirror recover")
            .with_command("m", "t");

        assert_eq!(
            reason.message(),
            "x; run truemirror recover --mirror m --topics t"
        );
        assert_eq!(reason.clone().with_command("m", "t"), reason);
    }
}
