//! Parses the `*_enctypes` settings of `krb5.conf`, which limit the encryption types that a request
//! to a Kerberos KDC may offer.

use super::key::KeyType;
use super::krb5_conf::Krb5Conf;

const PERMITTED: &str = "permitted_enctypes";

/// The two kinds of requests to a KDC.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KdcRequest {
    /// For the ticket-granting ticket, with a key of the keytab.
    Initial,
    /// For the ticket of a service, with the ticket-granting ticket.
    Service,
}

/// One `*_enctypes` setting of `[libdefaults]`, without the types that truemirror does not support.
/// `key` is the name of the setting.
pub(super) struct Enctypes {
    pub(super) key: &'static str,
    /// The preferred type comes first.
    pub(super) types: Vec<KeyType>,
}

impl Enctypes {
    /// Reads the types that this kind of request may offer. `None` if the files set no limit. As in
    /// MIT Kerberos and Java, `permitted_enctypes` is the default of the other two keys.
    pub(super) fn of(conf: &Krb5Conf, request: KdcRequest) -> Option<Self> {
        let own_key = match request {
            KdcRequest::Initial => "default_tkt_enctypes",
            KdcRequest::Service => "default_tgs_enctypes",
        };
        let read = |key| {
            Some(Self {
                key,
                types: parse(&conf.default_list(key)?),
            })
        };
        let mut list = read(own_key).or_else(|| read(PERMITTED))?;

        // Prefer the permitted types, because a broker with the same file rejects a session key of
        // any other type.
        if let Some(permitted) = read(PERMITTED) {
            list.types
                .sort_by_key(|kind| !permitted.types.contains(kind));
        }
        Some(list)
    }
}

/// Converts a list of names to encryption types. A name with a leading minus removes types that
/// earlier names have added.
fn parse(names: &[&str]) -> Vec<KeyType> {
    let mut types = Vec::new();
    for word in names {
        let name = word.trim_start_matches(['+', '-']).to_ascii_lowercase();
        for kind in KeyType::ALL
            .into_iter()
            .filter(|kind| is_named(*kind, &name))
        {
            if word.starts_with('-') {
                types.retain(|listed| *listed != kind);
            } else if !types.contains(&kind) {
                types.push(kind);
            }
        }
    }
    types
}

/// True if `name` stands for this type. Besides the full name, MIT Kerberos accepts short names and
/// families, and Java accepts numbers.
fn is_named(kind: KeyType, name: &str) -> bool {
    let short_names: &[&str] = match kind {
        KeyType::Aes256Sha1 => &["aes256-cts", "aes256-sha1"],
        KeyType::Aes128Sha1 => &["aes128-cts", "aes128-sha1"],
        KeyType::Aes256Sha2 => &["aes256-sha2"],
        KeyType::Aes128Sha2 => &["aes128-sha2"],
    };
    [kind.name(), "aes", "default"].contains(&name)
        || short_names.contains(&name)
        || name.parse() == Ok(kind.number())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_kdc_request_offers_its_configured_enctypes_in_order() {
        let cases: [(_, [&[u16]; 2]); 7] = [
            (
                "permitted = aes128-cts-hmac-sha256-128, AES256-CTS # 17",
                [&[19, 18]; 2],
            ),
            (
                "permitted = DEFAULT -aes256-sha1 -17 +camellia",
                [&[20, 19]; 2],
            ),
            ("permitted = aes256-sha2 aes", [&[20, 18, 17, 19]; 2]),
            ("permitted = 20\npermitted = 18", [&[20]; 2]),
            ("permitted = des3-cbc-sha1", [&[]; 2]),
            ("permitted = 20\ndefault_tkt = 18", [&[18], &[20]]),
            ("permitted = 20\ndefault_tgs = 18 20", [&[20], &[20, 18]]),
        ];
        for (lines, expected) in cases {
            let text = format!("[libdefaults]\n{}", lines.replace(" =", "_enctypes ="));
            let conf = Krb5Conf::from_text(text.as_bytes());

            let offered = [KdcRequest::Initial, KdcRequest::Service].map(|request| {
                let types = Enctypes::of(&conf, request).unwrap().types;
                Vec::from_iter(types.into_iter().map(KeyType::number))
            });
            assert_eq!(offered, expected, "{lines}");
        }
    }
}
