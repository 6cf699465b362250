//! The top of the status page: its headline and colour, the roles of the clusters, and the rows and
//! findings of `status`. The page only prints it.
//!
//! A verdict can take longer than a switch. So the page asks often for an overview without verdicts,
//! and shows one with verdicts only while it is of the present *moment*: the time between two
//! changes of a direction or of the state of a move.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde::Serialize;
use truemirror_domain::failback::active::{Answer, State, Unknown};
use truemirror_domain::names::counted;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::switch::SwitchStep;

use crate::status::{Row, Status};
use crate::verdict::{Finding, Verdict};

const MOVING: &str = "A switch or failover is in progress.";
const UNCHECKED: &str = "The standby has not been checked yet.";

/// Where the clients of a mirror or a pair belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Roles {
    Active(Side),
    /// Each cluster is active for some topics.
    Shared,
    Moving,
    Conflict,
    NoTopics,
    Finished,
    Unknown,
}

impl From<Result<Answer<Side>, Unknown>> for Roles {
    fn from(answer: Result<Answer<Side>, Unknown>) -> Self {
        match answer.map(|answer| answer.state) {
            Ok(State::Active(side)) => Self::Active(side),
            Ok(State::Moving) => Self::Moving,
            Ok(State::Conflict) => Self::Conflict,
            Err(Unknown::BothClusters) => Self::Shared,
            Err(Unknown::NoDirection) => Self::NoTopics,
            Err(Unknown::OtherSiteUnread | Unknown::SwitchAtOtherSite) => Self::Unknown,
        }
    }
}

impl From<&Verdict> for Roles {
    fn from(verdict: &Verdict) -> Self {
        let clusters = [&verdict.source, &verdict.destination];
        match clusters.map(|cluster| cluster.active_topics) {
            _ if verdict.has_only_finished() => Self::Finished,
            [0, 0] => Self::NoTopics,
            [_, 0] => Self::Active(Side::Source),
            [0, _] => Self::Active(Side::Destination),
            _ => Self::Shared,
        }
    }
}

/// The facts about a mirror that its process has without a verdict.
#[derive(Clone, Debug, Default, Hash)]
pub struct MirrorMoment {
    pub mirror: String,
    pub names: BySide<String>,
    /// `None` for a one-way mirror, whose verdict has the roles.
    pub roles: Option<Roles>,
    /// The step of a running switch to each cluster.
    pub switches: BySide<Option<SwitchStep>>,
    pub is_failing_over: bool,
    /// Changes with every move, even if that begins and ends between two requests.
    pub generation: i64,
}

impl MirrorMoment {
    fn is_moving(&self) -> bool {
        self.is_failing_over || self.switches != BySide::default()
    }

    fn roles(&self, verdict: Option<&Verdict>) -> Roles {
        match (self.roles, verdict.map(Roles::from)) {
            // A process that is cut off gets its verdict from another one, which may know more.
            (Some(Roles::Active(own)), Some(Roles::Active(other))) if own != other => {
                Roles::Unknown
            }
            (_, Some(Roles::Finished)) => Roles::Finished,
            (Some(roles), _) | (None, Some(roles)) => roles,
            (None, None) if self.is_moving() => Roles::Moving,
            (None, None) => Roles::Unknown,
        }
    }
}

/// The colour of the page, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Tone {
    Good,
    Unknown,
    Warn,
    Bad,
}

/// The two clusters of a mirror or a pair.
#[derive(Debug, Serialize)]
struct Picture {
    mirror: String,
    /// The source and the destination, each with its role.
    clusters: [(String, &'static str); 2],
    #[serde(skip)]
    sentence: String,
    #[serde(skip)]
    tone: Tone,
}

impl Picture {
    fn new(moment: &MirrorMoment, roles: Roles) -> Self {
        let both = format!("{} and {}", moment.names.source, moment.names.destination);
        let (sentence, tone) = match roles {
            Roles::Active(side) => (format!("{} is active.", moment.names[side]), Tone::Good),
            Roles::Shared => (format!("{both} each have active topics."), Tone::Good),
            Roles::Moving => (MOVING.to_owned(), Tone::Warn),
            Roles::Conflict => (format!("Conflict: {both} are both active."), Tone::Bad),
            Roles::NoTopics => ("No topic is being mirrored yet.".to_owned(), Tone::Unknown),
            Roles::Finished => ("Mirroring is finished.".to_owned(), Tone::Good),
            Roles::Unknown => ("The active cluster is unknown.".to_owned(), Tone::Unknown),
        };
        let role_of = |side| match roles {
            Roles::Active(active) if active == side => "active",
            Roles::Active(Side::Destination) if moment.roles.is_none() => "no longer active",
            Roles::Active(_) => "standby",
            Roles::Shared => "active",
            Roles::Conflict => "conflict",
            Roles::Finished => "finished",
            Roles::Moving | Roles::NoTopics | Roles::Unknown => "role unknown",
        };

        Self {
            mirror: moment.mirror.clone(),
            clusters: Side::BOTH.map(|side| (moment.names[side].clone(), role_of(side))),
            sentence,
            tone,
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Overview {
    /// Equal in two overviews only if they are of the same moment.
    moment: String,
    headline: String,
    tone: Tone,
    pictures: Vec<Picture>,
    sections: Vec<Vec<Row>>,
    /// `None` without verdicts.
    findings: Option<Vec<Finding>>,
}

impl Overview {
    /// `started_ms` identifies the process, because a restart begins a new moment too.
    pub fn new(
        moments: &[MirrorMoment],
        started_ms: i64,
        status: Option<&Status>,
        now_ms: i64,
    ) -> Self {
        let mut hasher = DefaultHasher::new();
        (started_ms, moments).hash(&mut hasher);

        let mut pictures = Vec::new();
        let mut sections = status
            .map(|status| status.sections(now_ms))
            .unwrap_or_default();
        for moment in moments {
            let mut verdicts = status.into_iter().flat_map(|status| &status.mirrors);
            let roles = moment.roles(verdicts.find(|verdict| verdict.mirror == moment.mirror));
            pictures.push(Picture::new(moment, roles));

            // The rows name an active cluster, on which an operator would start the clients.
            if matches!(roles, Roles::Moving | Roles::NoTopics | Roles::Unknown) {
                sections.clear();
            }
        }

        let mut sentences = Vec::from_iter(pictures.iter().map(|one| one.sentence.clone()));
        sentences.dedup();
        if sentences.len() > 1 {
            sentences = vec![format!(
                "This site has {}.",
                counted(moments.len(), "mirror")
            )];
        }

        let is_moving = moments.iter().any(MirrorMoment::is_moving);
        let tones = pictures.iter().map(|picture| picture.tone);
        let tone_of_roles = tones.max().unwrap_or(Tone::Unknown);
        let (news, tone) = match status.map(news) {
            Some((_, Tone::Good | Tone::Warn)) | None if is_moving => {
                (Some(MOVING.to_owned()), Tone::Warn)
            }
            Some((_, Tone::Good)) | None if tone_of_roles != Tone::Good => (None, Tone::Unknown),
            Some(news) => news,
            None => (Some(UNCHECKED.to_owned()), Tone::Unknown),
        };
        sentences.extend(news);
        sentences.dedup();

        Self {
            moment: format!("{:x}", hasher.finish()),
            headline: sentences.join(" "),
            tone: tone.max(tone_of_roles),
            pictures,
            sections,
            findings: status.map(|status| status.findings().into_iter().cloned().collect()),
        }
    }
}

/// The worst news of the status in a sentence, and its colour.
fn news(status: &Status) -> (Option<String>, Tone) {
    let findings = status.findings();
    let open = findings.iter().filter(|one| one.needs_attention()).count();
    let tone = match findings.first() {
        Some(worst) if worst.is_blocker() => Tone::Bad,
        _ if open > 0 => Tone::Warn,
        _ => Tone::Good,
    };

    let leading = Vec::from_iter(status.mirrors.iter().filter(|verdict| verdict.leads()));
    let unready = leading.iter().filter(|verdict| !verdict.is_ready());
    let worst = unready.min_by_key(|verdict| verdict.findings.first().map(|one| one.severity));
    let sentence = match (worst, leading.as_slice()) {
        (Some(verdict), _) => Some(why_unready(verdict)),
        _ if open > 0 => Some(format!("Action is needed on {}.", counted(open, "item"))),
        (None, []) => None,
        (None, [verdict]) => Some(format!(
            "The standby {} is ready.",
            verdict.destination.name
        )),
        (None, _) => Some("Each direction is ready for a switch.".to_owned()),
    };
    (sentence, tone)
}

fn why_unready(verdict: &Verdict) -> String {
    let standby = &verdict.destination.name;
    let clusters = [&verdict.source, &verdict.destination].into_iter();
    let unreachable = clusters.filter(|cluster| cluster.answers == Some(false));
    let unreachable = Vec::from_iter(unreachable.map(|cluster| cluster.name.as_str()));

    let counts = verdict.partitions.clone().unwrap_or_default();
    let failed = counts
        .by_state
        .get(PartitionState::Failed.name())
        .unwrap_or(&0);
    let failed = failed.saturating_sub(counts.under_repair);

    if !unreachable.is_empty() {
        format!("truemirror cannot reach {}.", unreachable.join(" or "))
    } else if verdict.has(Code::NoProcess) {
        format!("truemirror is not running at {standby}.")
    } else if failed > 0 {
        format!(
            "The standby {standby} has {}.",
            counted(failed, "FAILED partition")
        )
    } else if counts.under_repair > 0 {
        format!("The standby {standby} is being repaired.")
    } else if verdict.findings.iter().any(Finding::is_blocker) {
        format!("A switch to {standby} is blocked.")
    } else {
        format!("The standby {standby} is not ready yet.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::{ClusterState, PartitionCounts, Severity};

    /// The standby's site of a healthy pair.
    struct Site {
        moment: MirrorMoment,
        verdict: Verdict,
        has_verdict: bool,
    }

    impl Site {
        fn healthy() -> Self {
            let cluster = |name: &str, active_topics| ClusterState {
                name: name.to_owned(),
                active_topics,
                ..ClusterState::default()
            };
            let names = BySide {
                source: "east",
                destination: "west",
            };
            Self {
                moment: MirrorMoment {
                    names: names.map(str::to_owned),
                    roles: Some(Roles::Active(Side::Source)),
                    ..MirrorMoment::default()
                },
                verdict: Verdict {
                    is_local: true,
                    source: cluster("east", 1),
                    destination: cluster("west", 0),
                    ..Verdict::default()
                },
                has_verdict: true,
            }
        }

        fn find(&mut self, severity: Severity) {
            self.verdict
                .findings
                .push(Finding::new(severity, Code::NotCopied, "", ""));
        }

        fn fail(&mut self, under_repair: usize) {
            self.find(Severity::Blocker);
            let by_state = [("FAILED".to_owned(), 2)].into();
            self.verdict.partitions = Some(PartitionCounts {
                by_state,
                under_repair,
            });
        }

        fn overview(self) -> Overview {
            let status = self
                .has_verdict
                .then(|| Status::new(vec![self.verdict], None));
            Overview::new(&[self.moment], 0, status.as_ref(), 0)
        }
    }

    #[test]
    fn the_headline_has_the_direction_and_the_worst_news() {
        let cases: [(fn(&mut Site), _, _); 14] = [
            (
                |_| {},
                "east is active. The standby west is ready.",
                Tone::Good,
            ),
            (
                |site| site.find(Severity::Note),
                "east is active. The standby west is ready.",
                Tone::Good,
            ),
            (
                |site| site.find(Severity::ActionNeeded),
                "east is active. Action is needed on 1 item.",
                Tone::Warn,
            ),
            (
                |site| site.find(Severity::Wait),
                "east is active. The standby west is not ready yet.",
                Tone::Warn,
            ),
            (
                |site| site.find(Severity::Blocker),
                "east is active. A switch to west is blocked.",
                Tone::Bad,
            ),
            (
                |site| site.fail(1),
                "east is active. The standby west has 1 FAILED partition.",
                Tone::Bad,
            ),
            (
                |site| site.fail(2),
                "east is active. The standby west is being repaired.",
                Tone::Bad,
            ),
            (
                |site| site.has_verdict = false,
                "east is active. The standby has not been checked yet.",
                Tone::Unknown,
            ),
            (
                |site| site.moment.roles = Some(Roles::Moving),
                MOVING,
                Tone::Warn,
            ),
            (
                |site| site.moment.roles = Some(Roles::Unknown),
                "The active cluster is unknown.",
                Tone::Unknown,
            ),
            (
                |site| site.moment.roles = Some(Roles::Active(Side::Destination)),
                "The active cluster is unknown.",
                Tone::Unknown,
            ),
            (
                |site| site.moment.roles = None,
                "east is active. The standby west is ready.",
                Tone::Good,
            ),
            (
                |site| (site.moment.roles, site.has_verdict) = (None, false),
                "The active cluster is unknown.",
                Tone::Unknown,
            ),
            (
                |site| site.moment.switches.source = Some(SwitchStep::Restore),
                "east is active. A switch or failover is in progress.",
                Tone::Warn,
            ),
        ];
        for (change, headline, tone) in cases {
            let mut site = Site::healthy();
            change(&mut site);

            let overview = site.overview();
            assert_eq!(
                (overview.headline.as_str(), overview.tone),
                (headline, tone)
            );
            assert!(
                headline.starts_with("east is active") || overview.sections.is_empty(),
                "{headline}"
            );
        }
    }

    #[test]
    fn only_a_move_begins_a_new_moment() {
        let cases: [(fn(&mut Site), _); 5] = [
            (|site| site.fail(0), false),
            (|site| site.moment.roles = Some(Roles::Moving), true),
            (
                |site| site.moment.switches.destination = Some(SwitchStep::Check),
                true,
            ),
            (|site| site.moment.is_failing_over = true, true),
            (|site| site.moment.generation = 1, true),
        ];
        for (row, (change, is_new)) in cases.into_iter().enumerate() {
            let mut site = Site::healthy();
            change(&mut site);
            assert_eq!(
                site.overview().moment != Site::healthy().overview().moment,
                is_new,
                "row {row}"
            );
        }
    }
}
