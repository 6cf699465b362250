//! Lays out the findings of `truemirror status`, and shortens them to fit on one screen. The first
//! paragraph has the next step, so it stays whole. A remedy is shown whole or not at all.

use truemirror_readiness::{Finding, Severity};
use truemirror_terminal::output::grouped;

use super::layout::{ends_with_kafka_tool, labelled};

/// The maximum number of findings shown.
const SHOWN_FINDINGS: usize = 10;

/// How much of a paragraph is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Whole,
    WithoutDetails,
    Headline,
}

/// The findings that have the same remedy.
struct Paragraph<'f> {
    first: &'f Finding,
    others: Vec<&'f Finding>,
    extent: Extent,
}

impl Paragraph<'_> {
    fn text(&self) -> String {
        let findings = std::iter::once(&self.first).chain(&self.others);
        let mut rows: Vec<_> = findings.map(|finding| self.row(finding)).collect();
        // Both mirrors of a pair can report the same.
        rows.dedup();
        if self.extent != Extent::Headline {
            rows.push(labelled("  to do", &self.first.remedy));
        }
        rows.join("\n")
    }

    /// The code goes at the end of the first line, because later lines may end with a command to
    /// copy. If the first line does too, the code gets a line of its own.
    fn row(&self, finding: &Finding) -> String {
        let (fact, details) = finding.text.split_once('\n').unwrap_or((&finding.text, ""));
        let separator = if ends_with_kafka_tool(fact) {
            '\n'
        } else {
            ' '
        };
        let mut text = format!("{fact}{separator}[{}]", finding.code);
        if self.extent == Extent::Whole {
            text.extend(["\n", details]);
        }

        let label = match finding.severity {
            Severity::Blocker => "BLOCKER",
            Severity::Wait => "WAITING",
            Severity::ActionNeeded => "ACTION",
            Severity::Note => "NOTE",
        };
        labelled(label, &text)
    }
}

/// Formats `findings`, which are sorted by severity, in about `room` lines.
pub(crate) fn findings_text(findings: &[&Finding], room: usize) -> String {
    if findings.is_empty() {
        return "No action needed.".to_owned();
    }

    let shown = findings.iter().copied().take(SHOWN_FINDINGS);
    let mut paragraphs: Vec<_> = grouped(shown, |finding| &finding.remedy)
        .into_iter()
        .map(|(first, others)| Paragraph {
            first,
            others,
            extent: Extent::Whole,
        })
        .collect();

    // The details go first, and then the remedies, each starting with the least urgent paragraph.
    let later = (1..paragraphs.len()).rev();
    let cuts = [Extent::WithoutDetails, Extent::Headline]
        .into_iter()
        .flat_map(|extent| later.clone().map(move |index| (index, extent)));
    for (index, extent) in cuts {
        if joined(&paragraphs, findings.len()).lines().count() <= room {
            break;
        }
        if let Some(paragraph) = paragraphs.get_mut(index) {
            paragraph.extent = extent;
        }
    }
    joined(&paragraphs, findings.len())
}

fn joined(paragraphs: &[Paragraph<'_>], findings: usize) -> String {
    let is_headline = |paragraph: &Paragraph<'_>| paragraph.extent == Extent::Headline;
    let blocks = paragraphs.chunk_by(|one, next| is_headline(one) && is_headline(next));
    let mut parts: Vec<_> = blocks
        .map(|block| Vec::from_iter(block.iter().map(Paragraph::text)).join("\n"))
        .collect();

    let is_shortened = paragraphs.iter().any(|one| one.extent != Extent::Whole);
    if is_shortened || findings > SHOWN_FINDINGS {
        parts.push(format!(
            "Shortened. For the partitions, run truemirror describe. For all {findings} findings: \
             truemirror status --json"
        ));
    }
    parts.join("\n\n")
}

#[cfg(test)]
mod tests {
    use truemirror_domain::reasons::Code;

    use super::*;

    fn lines(findings: &[Finding], room: usize) -> Vec<String> {
        let text = findings_text(&Vec::from_iter(findings), room);
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn findings_with_the_same_remedy_share_one_paragraph() {
        let findings = [
            Finding::new(Severity::Blocker, Code::NoProcess, "a\nb", "start"),
            Finding::new(Severity::Wait, Code::NotCopied, "c", "start"),
        ];
        let wanted = [
            "BLOCKER   a [no-process]",
            "          b",
            "WAITING   c [not-copied]",
            "  to do   start",
        ];
        assert_eq!(lines(&findings, 30), wanted);
    }

    #[test]
    fn only_the_next_step_stays_whole_if_there_is_no_room() {
        let findings = [
            Finding::new(Severity::Blocker, Code::NoProcess, "a\nb", "start"),
            Finding::new(Severity::Wait, Code::NotCopied, "c\nd", "wait"),
        ];
        let wanted = [
            "BLOCKER   a [no-process]",
            "          b",
            "  to do   start",
            "",
            "WAITING   c [not-copied]",
        ];

        let shown = lines(&findings, 0);
        assert_eq!(shown[..wanted.len()], wanted);
        assert!(shown.last().unwrap().starts_with("Shortened."));
    }
}
