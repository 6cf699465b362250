//! The secret topic of a journey, and the user who must never read it.
//!
//! Only the first cluster is told to keep that user out. The law: no cluster lets the user read a
//! record that truemirror has mirrored or rescued from this topic.

use truemirror_domain::access::acls::Operation::{All, Read};
use truemirror_domain::access::acls::ResourceType::Topic;
use truemirror_domain::access::acls::{AclRule, Permission};
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::topics::rescue::rescued_topic;
use truemirror_domain::types::BatchHeader;
use truemirror_wire::batch::Batches;

use crate::kafka::log::{Log, records};
use crate::kafka::{APPLICATIONS, Authorizer, State, TRUEMIRROR, allow, allow_prefix};

/// The first topic of the mirrored applications.
const SECRET: &str = "t0";

const SNOOP: &str = "User:snoop";

/// How the first cluster keeps the user out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Secrecy {
    /// Every cluster lets the user read all mirrored topics, and the first one has a deny ACL.
    Denial,
    /// No ACL names the user. The other clusters have no ACL for the topic if they are open.
    NoGrant,
}

impl Secrecy {
    pub(super) fn set_up(self, state: &mut State, is_first: bool) {
        match self {
            Self::Denial => {
                state.acls.insert(allow_prefix(SNOOP, Read, (Topic, "t")));
                state.acls.extend(is_first.then(|| AclRule {
                    permission: Permission::Deny,
                    ..allow(SNOOP, Read, (Topic, SECRET))
                }));
            }
            Self::NoGrant if state.is_open && !is_first => {
                for principal in [APPLICATIONS, TRUEMIRROR] {
                    let grant = |prefix: &str| allow_prefix(principal, All, (Topic, prefix));
                    state.acls.remove(&grant("t"));
                    state
                        .acls
                        .extend((1..10).map(|digit| grant(&format!("t{digit}"))));
                }
            }
            Self::NoGrant => {}
        }
    }
}

pub(super) fn assert_kept(state: &State) {
    let authorizer = Authorizer {
        acls: &state.acls,
        is_open: state.is_open,
    };

    for (name, topic) in &state.topics {
        let is_secret = rescued_topic(name, []).unwrap_or(name) == SECRET;
        if is_secret && authorizer.allows(SNOOP, Read, (Topic, name)) {
            let mut partitions = topic.partitions.iter();
            assert!(
                !partitions.any(|partition| has_copied_record(&partition.log)),
                "{SNOOP} can read secret records in {name} on {}",
                state.name
            );
        }
    }
}

fn has_copied_record(log: &Log) -> bool {
    let (bytes, _) = log.read(log.start()..log.end(), usize::MAX);
    Batches::new(bytes, usize::MAX)
        .map(Result::unwrap)
        .filter(|batch| !batch.header.has(BatchHeader::CONTROL))
        .filter(|batch| is_of_truemirror(batch.header.producer_id))
        .any(|batch| records(&batch).iter().any(|record| record.key.is_some()))
}
