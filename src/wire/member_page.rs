//! Lets each truemirror process tell the other members of its Kafka group the URL of its status
//! page. The URL is appended to the user data of the member's subscription, after the reports of
//! [`paths`](crate::paths).

use std::sync::Arc;

use bytes::Bytes;

use crate::bounded::{EncodeError, Reader, Writer};
use crate::consumer_protocol::MemberData;
use crate::paths::{LAYOUT, take_members};
use crate::schema::{Field, wire_struct};

wire_struct! {
    pub struct MemberPage {
        url: Arc<str> [0..],
        /// The name of the member's host, which a URL with a loopback address does not reveal.
        host_name: Arc<str> [0..],
    }
}

/// Appends the status page's address to the result of [`paths::encode`](crate::paths::encode).
pub fn append(user_data: Bytes, page: &MemberPage) -> Result<Bytes, EncodeError> {
    let mut w = Writer::new();
    page.encode(LAYOUT, &mut w);
    Ok([user_data, w.into_bytes()?].concat().into())
}

/// Reads the status page's address from a member's user data; `None` if it has none.
pub fn decode(user_data: Bytes) -> Option<MemberPage> {
    let mut r = Reader::new(user_data);
    take_members::<MemberData>(&mut r).ok()?;
    MemberPage::decode(LAYOUT, &mut r).ok()
}

#[cfg(test)]
mod tests {
    use truemirror_domain::assign::offers::Paths;

    use super::*;
    use crate::{consumer_protocol, paths};

    #[test]
    fn subscriptions_with_and_without_a_status_page_are_compatible() {
        let data = MemberData::default();
        let reports = paths::Reports::from([("us-1".into(), Paths::default())]);
        let page = MemberPage {
            url: "http://127.0.0.1:9495/".into(),
            host_name: "us-1".into(),
        };

        let without_page = paths::encode(&data, &reports).unwrap();
        assert_eq!(decode(without_page.clone()), None);

        let bytes = append(without_page, &page).unwrap();
        assert_eq!(decode(bytes.clone()), Some(page));
        assert_eq!(paths::decode::<MemberData>(Some(bytes.clone())), reports);
        assert_eq!(consumer_protocol::decode(bytes), Ok(data));
    }
}
