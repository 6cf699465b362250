//! The reports of members about their network paths. They follow the released user data of a
//! subscription or an assignment, where older versions ignore them. Must not judge a report.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use truemirror_domain::assign::offers::{Duty, Paths, Target};
use truemirror_domain::types::BrokerId;

use crate::bounded::{EncodeError, Reader, Writer};
use crate::consumer_protocol;
use crate::schema::{Field, Layout, Message, wire_struct};

const LAYOUT: Layout = Layout {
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

/// By member id.
pub type Reports = BTreeMap<Arc<str>, Paths>;

/// The released `data`, and the reports behind it.
pub fn encode<M: Message>(data: &M, reports: &Reports) -> Result<Bytes, EncodeError> {
    let members = reports.iter().map(|(member, paths)| {
        let broken = paths.broken.iter().map(|target| match target {
            Target::Source(mirror) => (0, &**mirror, -1),
            Target::SourceBroker(mirror, id) => (1, &**mirror, id.0),
            Target::DestinationBroker(id) => (2, "", id.0),
            Target::Listener(member) => (3, &**member, -1),
        });
        let withdrawn = paths.withdrawn.iter().map(|duty| match duty {
            Duty::States => (4, "", -1),
            Duty::Mirror(mirror) => (5, &**mirror, -1),
        });
        let entries = broken.chain(withdrawn).map(|(kind, name, id)| PathEntry {
            kind,
            name: name.into(),
            broker_id: BrokerId(id),
        });
        MemberPaths {
            member: Arc::clone(member),
            entries: entries.collect(),
        }
    });
    let mut w = Writer::new();
    members.collect::<Vec<_>>().encode(LAYOUT, &mut w);
    Ok([consumer_protocol::encode(data)?, w.into_bytes()?]
        .concat()
        .into())
}

/// The reports behind an `M`; none if an older version has written it.
pub fn decode<M: Message>(bytes: Option<Bytes>) -> Reports {
    let mut r = Reader::new(bytes.unwrap_or_default());
    let members = r
        .i16()
        .and_then(|_| M::decode(LAYOUT, &mut r))
        .and_then(|_| Vec::<MemberPaths>::decode(LAYOUT, &mut r));
    let mut reports = Reports::new();
    for MemberPaths { member, entries } in members.unwrap_or_default() {
        let Paths { broken, withdrawn } = reports.entry(member).or_default();
        for PathEntry {
            kind,
            name,
            broker_id,
        } in entries
        {
            match kind {
                0 => broken.insert(Target::Source(name)),
                1 => broken.insert(Target::SourceBroker(name, broker_id)),
                2 => broken.insert(Target::DestinationBroker(broker_id)),
                3 => broken.insert(Target::Listener(name)),
                4 => withdrawn.insert(Duty::States),
                5 => withdrawn.insert(Duty::Mirror(name)),
                _ => false,
            };
        }
    }
    reports
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer_protocol::MemberData;

    #[test]
    fn members_of_two_versions_read_each_other() {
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
