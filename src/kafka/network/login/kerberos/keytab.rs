//! Parses a Kerberos keytab in MIT's format, version 0x502, and finds the keys of one principal in
//! it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Buf;

use super::key::{Key, KeyType};

/// A principal with its keys.
pub(super) struct Account {
    /// The principal without its realm.
    pub(super) name: String,
    pub(super) realm: String,
    /// The newest key version comes first, and within a version the preferred encryption type.
    pub(super) keys: Vec<Key>,
}

struct Entry {
    name: String,
    realm: String,
    version: u32,
    /// `None` for an encryption type other than AES.
    key: Option<Key>,
}

fn read_counted<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
    let length = bytes.try_get_u16().ok()?;
    bytes.split_off(..usize::from(length))
}

fn read_entry(mut bytes: &[u8]) -> Option<Entry> {
    let count = bytes.try_get_u16().ok()?;
    let mut text = || read_counted(&mut bytes).map(String::from_utf8_lossy);
    let realm = text()?;
    let parts = (0..count).map(|_| text()).collect::<Option<Vec<_>>>()?;

    // Skip the name type and the timestamp.
    bytes.split_off(..8)?;
    let short_version = bytes.try_get_u8().ok()?;
    let kind = bytes.try_get_u16().ok()?;
    let key = read_counted(&mut bytes)?;
    // The short version has only 8 bits, so a version of 32 bits may follow.
    let version = bytes.try_get_u32().unwrap_or(0).max(short_version.into());

    Some(Entry {
        name: parts.join("/"),
        realm: realm.into_owned(),
        version,
        key: KeyType::of(kind).and_then(|kind| Key::new(kind, key)),
    })
}

fn read_entries(bytes: &[u8]) -> Option<Vec<Entry>> {
    let mut rest = bytes.strip_prefix(&[5, 2])?;
    let mut entries = Vec::new();
    while let Ok(size) = rest.try_get_i32() {
        let bytes = rest.split_off(..usize::try_from(size.unsigned_abs()).ok()?)?;
        // A negative size marks a removed entry.
        if size > 0 {
            entries.push(read_entry(bytes)?);
        }
    }
    Some(entries)
}

/// The newest entry of `principal`. As in Java, the match is case-insensitive. If `principal` has
/// no realm, any realm matches, and the default realm is preferred.
fn best_match<'e>(
    entries: &'e [Entry],
    principal: &str,
    default_realm: Option<&str>,
) -> Option<&'e Entry> {
    let (name, realm) = name_and_realm(principal);
    let matching = entries.iter().filter(|entry| {
        entry.name.eq_ignore_ascii_case(name)
            && realm.is_none_or(|realm| entry.realm.eq_ignore_ascii_case(realm))
    });

    matching.max_by_key(|entry| {
        let has_name = entry.name == name;
        let has_realm = realm.or(default_realm) == Some(entry.realm.as_str());
        (has_name, has_realm, entry.version, entry.key.is_some())
    })
}

fn name_and_realm(principal: &str) -> (&str, Option<&str>) {
    let parts = principal.rsplit_once('@');
    parts.map_or((principal, None), |(name, realm)| (name, Some(realm)))
}

/// The keys of `principal`. The error is a sentence fragment that follows the file's name.
pub(super) fn account_of(
    bytes: &[u8],
    principal: &str,
    default_realm: Option<&str>,
) -> Result<Account, String> {
    if bytes.starts_with(&[5, 1]) {
        return Err("has the old format 0x501: write it again with ktutil".to_owned());
    }
    let entries = read_entries(bytes).ok_or("is not a keytab")?;

    let Some(newest) = best_match(&entries, principal, default_realm) else {
        let full_name = |entry: &Entry| format!("{}@{}", entry.name, entry.realm);
        let names = BTreeSet::from_iter(entries.iter().map(full_name));
        return Err(format!(
            "has no key of this name and realm, only of {names:?}"
        ));
    };
    if newest.key.is_none() {
        return Err(
            "needs a key of an AES type, because truemirror supports no RC4, DES or \
                    Camellia: allow AES for the account, and export the keytab again"
                .to_owned(),
        );
    }

    let mut keys: Vec<_> = entries
        .iter()
        .filter(|entry| entry.name == newest.name && entry.realm == newest.realm)
        .filter_map(|entry| Some((entry.version, entry.key.clone()?)))
        .collect();
    // Of two keys with the same version and type, the later one in the file is the newer.
    keys.reverse();
    keys.sort_by_key(|(version, key)| (Reverse(*version), key.kind));

    // Keep the name as configured: Java authenticates with that spelling, so the brokers' ACLs use
    // it.
    let (name, _) = name_and_realm(principal);
    Ok(Account {
        name: name.to_owned(),
        realm: newest.realm.clone(),
        keys: keys.into_iter().map(|(_, key)| key).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keytab(keys: &[(u8, u8, u8)]) -> Vec<u8> {
        let mut bytes = b"\x05\x02\xff\xff\xff\xfe--".to_vec();
        for &(version, kind, length) in keys {
            let entry = [
                &b"\0\x02\0\x01R\0\x01a\0\x01h--------"[..],
                &[version, 0, kind, 0, length],
                &vec![7; length.into()],
            ]
            .concat();
            bytes.extend(
                i32::try_from(entry.len())
                    .unwrap()
                    .to_be_bytes()
                    .into_iter()
                    .chain(entry),
            );
        }
        bytes
    }

    #[test]
    fn the_newest_and_strongest_key_is_chosen() {
        let found = |bytes: &[u8], name| {
            account_of(bytes, name, None)
                .map(|Account { name, realm, keys }| {
                    format!("{name}@{realm} {}", keys[0].kind.number())
                })
                .unwrap_or_else(|why| why)
        };
        let usual = keytab(&[(2, 17, 16), (2, 18, 32), (2, 23, 16)]);
        assert_eq!(found(&usual, "a/h"), "a/h@R 18");
        assert_eq!(found(&usual, "A/h@r"), "A/h@R 18");
        assert_eq!(found(&keytab(&[(1, 20, 32)]), "a/h"), "a/h@R 20");
        assert_eq!(
            found(&keytab(&[(2, 17, 16), (1, 18, 32)]), "a/h@R"),
            "a/h@R 17"
        );
        assert!(found(&usual, "a/h@S").ends_with("only of {\"a/h@R\"}"));
        assert!(found(&keytab(&[(1, 23, 16)]), "a/h").starts_with("needs a key"));
        assert_eq!(found(&usual[..20], "a/h"), "is not a keytab");
    }
}
