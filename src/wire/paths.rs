//! Encodes and decodes the connectivity reports that truemirror processes exchange in their Kafka
//! group. Each process reports its broken paths, and the duties that it has withdrawn from (see
//! `domain::assign::paths`). That work can then go to a better-connected process. The reports
//! follow the user data of a subscription or assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::assign::offers::{Duty, Paths, Target};
use truemirror_domain::types::BrokerId;

use crate::bounded::{DecodeError, EncodeError, Reader, Writer};
use crate::consumer_protocol;
use crate::schema::{Field, Layout, Message, wire_struct};

pub(crate) const LAYOUT: Layout = Layout {
    version: 0,
    flexible: true,
};

wire_struct! {
    pub struct MemberPaths {
        member: Arc<str> [0..],
        entries: Vec<PathEntry> [0..],
    }
}

wire_struct! {
    /// A broken path, or a duty that the member has withdrawn from.
    pub struct PathEntry {
        kind: i8 [0..],
        name: Arc<str> [0..],
        broker_id: BrokerId [0..] = BrokerId(-1),
    }
}

/// The report of each process, by member id.
pub type Reports = BTreeMap<Arc<str>, Paths>;

// The kinds of a `PathEntry`.
const SOURCE: i8 = 0;
const SOURCE_BROKER: i8 = 1;
const DESTINATION_BROKER: i8 = 2;
const LISTENER: i8 = 3;
const WITHDRAWN_FROM_STATES: i8 = 4;
const WITHDRAWN_FROM_MIRROR: i8 = 5;

const NO_BROKER: BrokerId = BrokerId(-1);

/// Encodes `data`, followed by the reports.
pub fn encode<M: Message>(data: &M, reports: &Reports) -> Result<Bytes, EncodeError> {
    let members = reports.iter().map(|(member, paths)| MemberPaths {
        member: Arc::clone(member),
        entries: entries_of(paths),
    });
    let mut w = Writer::new();
    members.collect::<Vec<_>>().encode(LAYOUT, &mut w);

    let parts = [consumer_protocol::encode(data)?, w.into_bytes()?];
    Ok(parts.concat().into())
}

/// Reads the reports that follow an `M`; empty if there are none.
pub fn decode<M: Message>(bytes: Option<Bytes>) -> Reports {
    let members = take_members::<M>(&mut Reader::new(bytes.unwrap_or_default()));

    let mut reports = Reports::new();
    for MemberPaths { member, entries } in members.unwrap_or_default() {
        let paths = reports.entry(member).or_default();
        for entry in entries {
            add_entry(paths, entry);
        }
    }
    reports
}

pub(crate) fn take_members<M: Message>(r: &mut Reader) -> Result<Vec<MemberPaths>, DecodeError> {
    let _version = r.i16()?;
    let _data = M::decode(LAYOUT, r)?;
    Vec::decode(LAYOUT, r)
}

fn entries_of(paths: &Paths) -> Vec<PathEntry> {
    let entry = |kind, name: &str, broker_id| PathEntry {
        kind,
        name: name.into(),
        broker_id,
    };

    let broken = paths.broken.iter().map(|target| match target {
        Target::Source(mirror) => entry(SOURCE, mirror, NO_BROKER),
        Target::SourceBroker(mirror, id) => entry(SOURCE_BROKER, mirror, *id),
        Target::DestinationBroker(id) => entry(DESTINATION_BROKER, "", *id),
        Target::Listener(member) => entry(LISTENER, member, NO_BROKER),
    });
    let withdrawn = paths.withdrawn.iter().map(|duty| match duty {
        Duty::States => entry(WITHDRAWN_FROM_STATES, "", NO_BROKER),
        Duty::Mirror(mirror) => entry(WITHDRAWN_FROM_MIRROR, mirror, NO_BROKER),
    });
    broken.chain(withdrawn).collect()
}

/// Adds an entry to `paths`. Skips it if only a later version knows its kind.
fn add_entry(paths: &mut Paths, entry: PathEntry) {
    let Paths { broken, withdrawn } = paths;
    match entry.kind {
        SOURCE => broken.insert(Target::Source(entry.name)),
        SOURCE_BROKER => broken.insert(Target::SourceBroker(entry.name, entry.broker_id)),
        DESTINATION_BROKER => broken.insert(Target::DestinationBroker(entry.broker_id)),
        LISTENER => broken.insert(Target::Listener(entry.name)),
        WITHDRAWN_FROM_STATES => withdrawn.insert(Duty::States),
        WITHDRAWN_FROM_MIRROR => withdrawn.insert(Duty::Mirror(entry.name)),
        _ => false,
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer_protocol::MemberData;

    #[test]
    fn user_data_with_and_without_connectivity_reports_is_compatible() {
        let data = MemberData {
            port: 9,
            ..MemberData::default()
        };
        let name = || Arc::from("n");
        let broken = [
            Target::Source(name()),
            Target::SourceBroker(name(), BrokerId(2)),
            Target::DestinationBroker(BrokerId(3)),
            Target::Listener(name()),
        ];
        let reports = Reports::from([(
            name(),
            Paths {
                broken: broken.into(),
                withdrawn: [Duty::States, Duty::Mirror(name())].into(),
            },
        )]);
        let bytes = encode(&data, &reports).unwrap();
        assert_eq!(decode::<MemberData>(Some(bytes.clone())), reports);
        assert_eq!(
            decode::<MemberData>(consumer_protocol::encode(&data).ok()),
            Reports::new()
        );
        assert_eq!(consumer_protocol::decode(bytes), Ok(data));
    }
}
