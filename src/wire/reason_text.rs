//! The text in which a `Reason` is stored and sent between processes. No other module reads it.
//!
//! The text begins with the reason's code, as in `[gap] the source removed ...`. During a repair,
//! the code of the repair is followed by the code of its cause, as in
//! `[truncating] [destination-ahead] ...`. The facts, the remedy for a divergence and the blocker of
//! the repair follow. Fixed phrases introduce the last two, and operators never see those phrases.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use regex::Regex;
use truemirror_domain::old_records;
use truemirror_domain::reasons::{BlockedRepair, Code, DivergenceRemedy, Label, Reason};
use truemirror_domain::state_topic::values::Divergence;

use super::bounded::{DecodeError, Reader, Writer};
#[cfg(test)]
use super::schema::Seed;
use super::schema::{Field, Layout};

/// The command `recover` follows this phrase.
const MANUAL: &str = "; do not delete the destination topic by hand, it can have records that the \
                      source lacks: set on_divergence = \"recreate\" or \"truncate\", which save \
                      them first unless rescue = false, or remove the cause and run ";
const RECREATE: &str =
    "; the destination topic is to be deleted and mirrored again (on_divergence = \"recreate\")";
const TRUNCATE: &str =
    "; the records that only the destination has are to be removed (on_divergence = \"truncate\")";

const WAITS: &str = "; truemirror waits at an obstacle: ";
const GIVEN_UP: &str = ", which cannot be done: ";

impl Field for Option<Arc<Reason>> {
    fn encode(&self, layout: Layout, w: &mut Writer) {
        w.put_nullable_string(layout.flexible, self.as_deref().map(encode).as_deref());
    }

    fn decode(layout: Layout, r: &mut Reader) -> Result<Self, DecodeError> {
        let text = r.nullable_string(layout.flexible)?;
        Ok(text.map(|text| Arc::new(decode(&text))))
    }

    #[cfg(test)]
    fn sample(layout: Layout, seed: &mut Seed) -> Self {
        let facts = Option::<Arc<str>>::sample(layout, seed)?;
        Some(Arc::new(Reason::without_code(&*facts)))
    }
}

pub(crate) fn encode(reason: &Reason) -> String {
    let mut text = String::new();
    for label in reason.labels() {
        text.extend(["[", label.name(), "] "]);
    }
    text.push_str(&reason.facts);

    match &reason.remedy {
        Some(DivergenceRemedy::Manual { recover }) => text.extend([MANUAL, recover]),
        Some(DivergenceRemedy::Recreate) => text.push_str(RECREATE),
        Some(DivergenceRemedy::Truncate) => text.push_str(TRUNCATE),
        None => {}
    }
    match reason.blocker.as_deref() {
        Some(BlockedRepair::Waits(blocker)) => text.extend([WAITS, blocker]),
        Some(BlockedRepair::GivenUp(blocker)) => text.extend([GIVEN_UP, blocker]),
        None => {}
    }
    text
}

pub(crate) fn decode(text: &str) -> Reason {
    let (names, message) = split_code_names(text);
    match names.as_slice() {
        [] => decode_message(None, message),
        [only] => decode_message(Some(label_of(only)), message),
        [first, .., last] => Reason {
            cause: Some(label_of(last)),
            ..decode_message(Some(label_of(first)), message)
        },
    }
}

/// Decodes the reason in the state record of a FAILED partition. This version stores each of them
/// with a code, so a text without one is an old record.
pub(crate) fn decode_failure(text: &str, divergence: Option<Divergence>) -> Reason {
    let reason = decode(text);
    if reason.label.is_some() {
        return reason;
    }

    let label = old_records::failure_code(text, divergence).map(Label::Known);
    old_records::without_advice_to_delete(decode_message(label, text), divergence)
}

/// Up to version 0.7.0, a reason quoted the keys and values of records, as text or in hexadecimal,
/// and with a checksum that would confirm a guess. The stored text can end in the middle of them.
pub(crate) fn without_record_data(text: &str) -> Cow<'_, str> {
    #[expect(clippy::expect_used, reason = "the pattern is a constant")]
    static QUOTED: LazyLock<Regex> = LazyLock::new(|| {
        let data = r#"("([^"\\]|\\.?)*"?|0x[0-9a-f]*)(\.\.\.)?( \([0-9][^)]*\)?)?"#;
        Regex::new(&format!("(?<label>(has|:) key |, value ){data}")).expect("a valid pattern")
    });
    QUOTED.replace_all(text, "${label}hidden")
}

fn decode_message(label: Option<Label>, message: &str) -> Reason {
    let message = without_record_data(message);
    let (message, blocker) = split_blocker(label.as_ref(), &message);
    let (facts, remedy) = split_remedy(message);
    Reason {
        label,
        cause: None,
        facts: facts.to_owned(),
        remedy,
        blocker: blocker.map(Box::new),
    }
}

/// Splits a text into the bracketed code names at its start, and the message after them.
fn split_code_names(mut text: &str) -> (Vec<&str>, &str) {
    let is_name = |name: &str| name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'-'));

    let mut names = Vec::new();
    while let Some(opened) = text.strip_prefix('[')
        && let Some((name, rest)) = opened.split_once("] ")
        && is_name(name)
    {
        names.push(name);
        text = rest;
    }
    (names, text)
}

fn label_of(name: &str) -> Label {
    match Code::from_name(name) {
        Some(code) => Label::Known(code),
        None => Label::Later(name.into()),
    }
}

/// The facts can quote a name that contains the phrase of a blocker. So only the codes of a
/// blocked repair have one, and the last phrase counts.
fn split_blocker<'m>(label: Option<&Label>, message: &'m str) -> (&'m str, Option<BlockedRepair>) {
    let (phrase, blocked): (_, fn(String) -> _) = match label {
        Some(Label::Known(Code::RepairWaits)) => (WAITS, BlockedRepair::Waits),
        Some(Label::Known(Code::RepairGivenUp)) => (GIVEN_UP, BlockedRepair::GivenUp),
        _ => return (message, None),
    };
    match message.rsplit_once(phrase) {
        Some((before, blocker)) => (before, Some(blocked(blocker.to_owned()))),
        None => (message, None),
    }
}

fn split_remedy(message: &str) -> (&str, Option<DivergenceRemedy>) {
    if let Some(facts) = message.strip_suffix(RECREATE) {
        (facts, Some(DivergenceRemedy::Recreate))
    } else if let Some(facts) = message.strip_suffix(TRUNCATE) {
        (facts, Some(DivergenceRemedy::Truncate))
    } else if let Some((facts, recover)) = message.rsplit_once(MANUAL) {
        let recover = recover.to_owned();
        (facts, Some(DivergenceRemedy::Manual { recover }))
    } else {
        (message, None)
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::failback::recreate::OnDivergence::{self, Fail, Recreate, Truncate};
    use truemirror_domain::failback::recreate::{PresentRepair, Repair};
    use truemirror_domain::types::TopicId;

    use super::*;

    fn diverged_at(offset: i64) -> Option<Divergence> {
        Some(Divergence {
            destination_topic_id: TopicId([1; 16]),
            offset,
        })
    }

    /// Returns the reason that replaces the stored `text`, given the current policy and the state
    /// of the repair.
    fn present(text: &str, offset: i64, policy: OnDivergence, repair: Repair<'_>) -> Reason {
        let present = PresentRepair {
            mirror: "m",
            topic: "t",
            policy,
            repair,
        };
        let divergence = diverged_at(offset);
        present.reason(decode_failure(text, divergence), divergence)
    }

    #[test]
    fn keys_and_values_are_removed_from_a_reason_of_an_older_version() {
        let facts = |text: &str| decode_failure(text, diverged_at(1)).facts;
        for data in [
            r#""""#,
            r#""größe""#,
            r#""a \"key \", value \"b\\""#,
            r#""0123"... (41 bytes, CRC 0a1b2c3d)"#,
            "0x00ff10 (3 bytes, CRC 0a1b2c3d)",
            "0x74776f0a6c696e65... (9 bytes, CRC 0a1b2c3d)",
        ] {
            let text = format!(
                "source has key {data}, value {data}, timestamp 1; source: key null, value {data}"
            );
            assert_eq!(
                facts(&text),
                "source has key hidden, value hidden, timestamp 1; source: key null, value hidden"
            );
        }

        for truncated in [r#""secr"#, r#""secr\"#, "0x74", "0x74 (1 bytes, CRC 0a1b"] {
            assert_eq!(
                facts(&format!("it has key {truncated}")),
                "it has key hidden"
            );
        }
        let without_data = r#"it has key hidden (5 bytes), value null; Invalid value "x""#;
        assert_eq!(facts(without_data), without_data);
    }

    #[test]
    fn updating_a_failure_reason_replaces_its_advice_and_what_blocks_the_repair() {
        let stored =
            |text: &str, offset, policy, repair| encode(&present(text, offset, policy, repair));
        let message = "differs; the destination topic is to be deleted and mirrored again \
                       (on_divergence = \"recreate\")";
        let plain = format!("[recreating] {message}");
        let oldest = "differs; delete the destination topic, then run truemirror recover \
                      --mirror m --topics t";
        assert_eq!(stored(oldest, 5, Recreate, Repair::Unhindered), plain);

        let waits = stored(&plain, 5, Recreate, Repair::Waits("a"));
        assert_eq!(
            waits,
            format!("[repair-waits] {message}; truemirror waits at an obstacle: a")
        );
        assert_eq!(
            stored(&waits, 5, Recreate, Repair::GivenUp("b")),
            format!("[repair-given-up] {message}, which cannot be done: b")
        );

        for policy in [Fail, Recreate, Truncate] {
            let other = stored(&waits, 5, policy, Repair::Unhindered);
            assert_eq!(stored(&other, 5, Recreate, Repair::Unhindered), plain);
        }

        let aside = stored("aside", -1, Recreate, Repair::Waits("a"));
        assert_eq!(
            aside,
            "[repair-waits] [awaits-repair] aside; truemirror waits at an obstacle: a"
        );
        assert_eq!(
            stored(&aside, -1, Recreate, Repair::Unhindered),
            "[awaits-repair] aside"
        );
    }

    #[test]
    fn a_failure_reason_starts_with_a_repair_code_only_while_a_repair_is_planned() {
        let mut text = "[destination-ahead] x".to_owned();
        for (policy, repair, start) in [
            (
                Recreate,
                Repair::Unhindered,
                "[recreating] [destination-ahead] x;",
            ),
            (
                Truncate,
                Repair::Waits("a"),
                "[repair-waits] [destination-ahead] x;",
            ),
            (Fail, Repair::Unhindered, "[destination-ahead] x;"),
        ] {
            text = encode(&present(&text, 5, policy, repair));
            assert!(text.starts_with(start), "{text}");
        }
    }

    /// Otherwise the stored reason would always look out of date, and be written again and again.
    #[test]
    fn a_failure_reason_stays_the_same_when_it_is_stored_and_updated_a_second_time() {
        let quoting = format!("[records-differ] value \"{WAITS}{GIVEN_UP}{MANUAL}{RECREATE}\"");
        for first in [
            "[destination-ahead] x",
            "[of-a-later-version] x",
            "the destination is ahead",
            "x",
            &quoting,
        ] {
            for policy in [Fail, Recreate, Truncate] {
                for repair in [Repair::Unhindered, Repair::Waits("a"), Repair::GivenUp("b")] {
                    for offset in [-1, 5] {
                        let reason = present(first, offset, policy, repair);
                        let text = encode(&reason);
                        assert_eq!(decode(&text), reason);
                        assert_eq!(present(&text, offset, policy, repair), reason);
                    }
                }
            }
        }
    }

    #[test]
    fn the_leading_code_of_a_failure_reason_wins_over_phrases_in_its_message() {
        let facts = "value [gap] the source removed offsets, run truemirror recover";
        for code in Code::ALL {
            let reason = Reason::new(*code, facts);
            let text = encode(&reason);

            assert_eq!(text, format!("[{}] {facts}", code.name()));
            assert_eq!(decode_failure(&text, None), reason);
        }
    }

    #[test]
    fn only_a_stored_failure_gets_a_code_from_its_wording() {
        let text = "waiting for DescribeConfigs";

        assert_eq!(decode(text), Reason::without_code(text));
        assert!(decode_failure(text, None).is(Code::TopicRequestRefused));
    }

    #[test]
    fn a_failure_reason_stored_by_another_version_keeps_its_code_and_its_text() {
        for (text, name, needs_new_copy) in [
            (
                "the source removed offsets 5 to 9, then run truemirror recover",
                Some("gap"),
                true,
            ),
            (
                "the destination is ahead; truemirror waits at an obstacle: x",
                Some("repair-waits"),
                false,
            ),
            ("the source refuses Fetch", Some("fetch-refused"), false),
            ("[::1] does not answer", None, true),
            (
                "[of-a-later-version] mirror loop",
                Some("of-a-later-version"),
                false,
            ),
            (
                "[truncating] [of-a-later-version] x; the destination topic is to be deleted",
                Some("truncating"),
                false,
            ),
        ] {
            let reason = decode_failure(text, None);

            assert_eq!(reason.code_name(), name);
            assert_eq!(reason.may_need_new_copy(), needs_new_copy);
            assert!(encode(&reason).ends_with(text), "{text}");
            assert_eq!(decode(&encode(&reason)), reason);
        }
    }
}
