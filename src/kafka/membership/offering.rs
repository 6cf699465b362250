//! Exchanges offers within the group of truemirror processes. Processes in one group can have
//! different configurations, so each member's JoinGroup metadata includes an *offer*: the mirrors
//! that it can run, their topics, and a report on its network connectivity. The group leader
//! assigns partitions from these offers with `domain::assign::offers`.

use std::sync::Arc;

use bytes::Bytes;
use tracing::error;
use truemirror_domain::assign::offers::{Offer, OfferedTopic, Offers};
use truemirror_domain::types::BrokerId;
use truemirror_wire::bounded::EncodeError;
use truemirror_wire::consumer_protocol::{MemberData, MemberMirror, MemberTopic};
use truemirror_wire::member_page::{self, MemberPage};
use truemirror_wire::paths::{self, Reports};

use super::GroupMember;

/// The offers in the group, as far as this member knows them.
#[derive(Debug, Default)]
pub(super) struct Offering {
    /// The offers of the last generation, without their lists of topics.
    group: Offers,
    /// True if a member of the last generation runs alongside a broker. The assignment then depends
    /// on which broker leads each partition, so offers must include the leaders.
    needs_leaders: bool,
    /// The offer in our last JoinGroup.
    sent: Option<Offer>,
    /// The status page of this member.
    page: Option<MemberPage>,
}

/// The offer of a member; `None` if its version sends none.
pub(super) fn offer_of(data: &MemberData, reports: &Reports) -> Option<Offer> {
    let topic = |topic: &MemberTopic| {
        let leaders = topic
            .leaders
            .iter()
            .map(|leader| (leader.0 >= 0).then_some(*leader));
        OfferedTopic {
            name: Arc::clone(&topic.name),
            leaders: leaders.collect(),
            is_active: topic.active,
        }
    };
    let mirrors = data.mirrors.iter().map(|mirror| {
        let topics = mirror.topics.as_ref();
        let topics = topics.map(|topics| topics.iter().map(topic).collect());
        (Arc::clone(&mirror.name), topics)
    });

    Some(Offer {
        state_topic: data.state_topic.clone()?,
        paths: reports.get(&data.sidecar_id).cloned().unwrap_or_default(),
        state_partitions: i32::from(data.state_partitions),
        mirrors: mirrors.collect(),
    })
}

fn write_offer(offer: &Offer, data: &mut MemberData) {
    let topic = |topic: &OfferedTopic| {
        let leaders = topic
            .leaders
            .iter()
            .map(|leader| leader.unwrap_or(BrokerId(-1)));
        MemberTopic {
            name: Arc::clone(&topic.name),
            leaders: leaders.collect(),
            active: topic.is_active,
        }
    };
    let mirrors = offer.mirrors.iter().map(|(name, topics)| MemberMirror {
        name: Arc::clone(name),
        topics: topics
            .as_ref()
            .map(|topics| topics.iter().map(topic).collect()),
    });

    data.state_topic = Some(Arc::clone(&offer.state_topic));
    data.state_partitions = i16::try_from(offer.state_partitions).unwrap_or(i16::MAX);
    data.mirrors = mirrors.collect();
}

impl GroupMember {
    /// Sets the address of this process's status page, which goes into its member metadata. The
    /// truemirror processes at the other cluster read it there to link to the page.
    pub fn set_page(&mut self, page: MemberPage) {
        self.offering.page = Some(page);
    }

    fn offer_to_send(&self) -> Option<Offer> {
        let id = &self.options.identity.sidecar_id;
        let known = &self.offering;
        let offer = self.mailbox.offer()?;
        Some(offer.sent(id, &known.group, known.needs_leaders))
    }

    /// On the first assignment after a start, takes over the connectivity report that the group
    /// still has from the previous process with our ID. The assignment depends on that report, so
    /// this keeps the partitions from moving after a restart.
    fn resume_report(&self, group: &Offers) {
        let has_had_assignment = self.generation >= 0;
        if has_had_assignment {
            return;
        }

        if let Some(offer) = group.get(&self.options.identity.sidecar_id) {
            self.mailbox.paths.send_replace(offer.paths.clone());
        }
    }

    /// The identity and the offer of this member, for a JoinGroup.
    pub(super) fn member_data(&mut self) -> Result<Bytes, EncodeError> {
        let mut reports = Reports::new();
        let mut data = self.options.identity.to_data();

        self.offering.sent = self.offer_to_send();
        if let Some(offer) = &self.offering.sent {
            write_offer(offer, &mut data);
            reports.insert(Arc::clone(&data.sidecar_id), offer.paths.clone());
        }

        let user_data = paths::encode(&data, &reports)?;
        match &self.offering.page {
            Some(page) => member_page::append(user_data, page),
            None => Ok(user_data),
        }
    }

    /// True if the offer has changed since it was last sent to the group leader.
    pub(super) fn has_new_offer(&self) -> bool {
        self.offer_to_send() != self.offering.sent
    }

    /// Stores the offers of a new generation.
    pub(super) fn take_offers(&mut self, group: Offers, needs_leaders: bool) {
        let clash = |group| self.mailbox.offer()?.clash(group);
        let known_clash = clash(&self.offering.group);
        let new_clash = clash(&group).filter(|clash| Some(clash) != known_clash.as_ref());
        if let Some((mirror, other)) = new_clash {
            error!(
                %mirror, %other, group = %self.options.group_id,
                "two mirrors need the same partition of the state topic, and no process has both. \
                 The newer mirror cannot begin: rename it, or give its processes their own \
                 group.id and state.topic"
            );
        }

        self.resume_report(&group);
        self.mailbox.offers.send_replace(Arc::new(group.clone()));
        self.offering.group = group;
        self.offering.needs_leaders = needs_leaders;
    }
}
