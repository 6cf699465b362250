//! The JSON response of `/api/v1/active`, which tells `truemirror follow` and other tools which
//! cluster of a pair the clients should use. `domain::failback::active` decides the answer. Both
//! sites answer, and if the responses differ, the one with the higher generation is the newer one.

use serde::{Deserialize, Serialize};
use truemirror_domain::failback::active::{Answer, State, Unknown};
use truemirror_domain::failback::follower::SiteAnswer;
use truemirror_domain::side::{BySide, Side};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateName {
    Active,
    /// A switch or failover is in progress.
    Moving,
    /// Both clusters have become active (a split brain).
    Conflict,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveReport {
    pub state: StateName,
    /// The cluster that clients should use. Set only in the state `active`.
    pub cluster: Option<String>,
    /// `None` in the state `unknown`.
    pub generation: Option<i64>,
    /// The name of the cluster alongside which the responding process runs.
    pub site: Option<String>,
    /// Why the state is `unknown`.
    pub reason: Option<String>,
}

impl ActiveReport {
    pub fn unknown(reason: impl Into<String>) -> Self {
        Self {
            reason: Some(reason.into()),
            ..Self::default()
        }
    }

    pub fn new(answer: Result<Answer<Side>, Unknown>, names: BySide<&str>) -> Self {
        let report = match answer {
            Err(unknown) => Self::unknown(reason_of(unknown, names)),
            Ok(Answer { state, generation }) => {
                let (state, cluster) = match state {
                    State::Active(side) => (StateName::Active, Some(names[side].to_owned())),
                    State::Moving => (StateName::Moving, None),
                    State::Conflict => (StateName::Conflict, None),
                };
                Self {
                    state,
                    cluster,
                    generation: Some(generation),
                    ..Self::default()
                }
            }
        };

        Self {
            site: Some(names.destination.to_owned()),
            ..report
        }
    }

    /// Converts a parsed response back into an answer. If it has none, the error is the reason.
    pub fn into_answer(self) -> Result<SiteAnswer<String>, String> {
        let incomplete = || "the response is incomplete".to_owned();
        let state = match self.state {
            StateName::Active => State::Active(self.cluster.ok_or_else(incomplete)?),
            StateName::Moving => State::Moving,
            StateName::Conflict => State::Conflict,
            StateName::Unknown => return Err(self.reason.unwrap_or_else(incomplete)),
        };

        let generation = self.generation.ok_or_else(incomplete)?;
        Ok(SiteAnswer {
            site: self.site.ok_or_else(incomplete)?,
            answer: Answer { state, generation },
        })
    }
}

fn reason_of(unknown: Unknown, names: BySide<&str>) -> String {
    let BySide {
        source,
        destination,
    } = names;
    match unknown {
        Unknown::OtherSiteUnread => format!(
            "this process has not read the state topic on {source} since it started. If {source} \
             is down, run: truemirror failover --to {destination}"
        ),
        Unknown::NoDirection => {
            "no such topic is mirrored yet; to see why, run: truemirror status".to_owned()
        }
        Unknown::BothClusters => format!(
            "some topics are active on {source} and others on {destination}; ask for one topic"
        ),
        Unknown::SwitchAtOtherSite => format!("a switch to {source} may be in progress"),
    }
}
