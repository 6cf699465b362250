//! The request for the polls that a site has received from the followers of a shared address.

use std::sync::Arc;

use truemirror_domain::failback::polls::{Progress, SeenPoll, SitePolls};

use crate::error_code::ErrorCode;
use crate::failover_record::age_to_millis;
use crate::optional::known_duration;
use crate::schema::{wire_api, wire_struct};

const UNSTATED: i8 = 0;
const SPLIT: i8 = 1;
const NOT_HERE: i8 = 2;
const BEHIND: i8 = 3;
const HERE: i8 = 4;

wire_api! {
    "DescribeFollowers" key 10010, versions 0..=0, flexible from 0:
    DescribeFollowersRequest => DescribeFollowersResponse
}

wire_struct! {
    pub struct DescribeFollowersRequest {
        mirror_name: Arc<str> [0..],
        /// True if another process has forwarded the request. The receiver then answers only with
        /// the polls that it has received itself.
        is_forwarded: bool [0..],
    }
}

wire_struct! {
    pub struct DescribeFollowersResponse {
        error_code: ErrorCode [0..],
        error_message: Option<Arc<str>> [0..],
        /// Always false. It keeps its place, because the field is not tagged.
        unused: bool [0..],
        polls: Vec<DescribedPoll> [0..],
    }
}

wire_struct! {
    pub struct DescribedPoll {
        /// Null if the follower serves all topics.
        topic_name: Option<Arc<str>> [0..],
        age_ms: i64 [0..],
        /// The number of a [`Progress`].
        progress: i8 [0..],
        /// For how long the follower has been behind, or -1.
        behind_ms: i64 [0..],
    }
}

impl DescribeFollowersResponse {
    pub fn of(site: SitePolls) -> Self {
        let polls = site.polls.into_iter().map(|poll| {
            let (progress, time_behind) = match poll.progress {
                Progress::Unstated => (UNSTATED, None),
                Progress::Split => (SPLIT, None),
                Progress::NotHere => (NOT_HERE, None),
                Progress::Behind(time) => (BEHIND, Some(time)),
                Progress::Here => (HERE, None),
            };
            DescribedPoll {
                topic_name: poll.topic,
                age_ms: age_to_millis(Some(poll.age)),
                progress,
                behind_ms: age_to_millis(time_behind),
            }
        });
        Self {
            polls: polls.collect(),
            ..Self::default()
        }
    }

    pub fn into_polls(self) -> SitePolls {
        let polls = self.polls.into_iter().filter_map(|poll| {
            let progress = match poll.progress {
                SPLIT => Progress::Split,
                NOT_HERE => Progress::NotHere,
                BEHIND => Progress::Behind(known_duration(poll.behind_ms)?),
                HERE => Progress::Here,
                _ => Progress::Unstated,
            };
            Some(SeenPoll {
                topic: poll.topic_name,
                age: known_duration(poll.age_ms)?,
                progress,
            })
        });
        SitePolls {
            polls: polls.collect(),
        }
    }
}
