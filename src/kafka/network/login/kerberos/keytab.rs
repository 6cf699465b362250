//! Reads a keytab in the format of MIT, version 0x502. Must not read files.

use std::collections::BTreeSet;

use bytes::Buf;

use super::messages::Key;

struct Entry {
    principal: String,
    version: u32,
    /// `None` for another encryption type than AES with SHA-1.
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

    // The type of the name, and a time.
    bytes.split_off(..8)?;
    let short_version = bytes.try_get_u8().ok()?;
    let kind = bytes.try_get_u16().ok()?;
    let key = Key::new(kind.try_into().unwrap_or(0), read_counted(&mut bytes)?);
    // The short version has only 8 bits, so a version of 32 bits may follow.
    let version = bytes.try_get_u32().unwrap_or(0).max(short_version.into());

    Some(Entry {
        principal: format!("{}@{realm}", parts.join("/")),
        version,
        key,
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

/// The principal with its realm, and its newest and strongest key. The error continues a sentence
/// about the file.
pub(super) fn key_of(bytes: &[u8], principal: &str) -> Result<(String, Key), String> {
    let is_of_principal = |entry: &Entry| {
        let name_and_realm = entry.principal.rsplit_once('@');
        entry.principal == principal || name_and_realm.is_some_and(|(name, _)| name == principal)
    };
    let entries = read_entries(bytes).ok_or("is no keytab")?;
    let (own, others): (Vec<_>, Vec<_>) = entries.into_iter().partition(is_of_principal);

    let rank = |entry: &Entry| (entry.version, entry.key.as_ref().map(Key::kind));
    let Some(newest) = own.into_iter().max_by_key(rank) else {
        let names = BTreeSet::from_iter(others.into_iter().map(|entry| entry.principal));
        return Err(format!(
            "has no key of this name and realm, only of {names:?}"
        ));
    };

    let key = newest
        .key
        .ok_or("needs a key of the type aes256-cts-hmac-sha1-96 or aes128-cts-hmac-sha1-96")?;
    Ok((newest.principal, key))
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
    fn the_newest_and_strongest_key_is_taken() {
        let found = |bytes: &[u8], name| {
            key_of(bytes, name)
                .map(|(name, key)| format!("{name} {}", key.kind()))
                .unwrap_or_else(|why| why)
        };
        let usual = keytab(&[(2, 17, 16), (2, 18, 32), (2, 23, 16)]);
        assert_eq!(found(&usual, "a/h"), "a/h@R 18");
        assert_eq!(
            found(&keytab(&[(2, 17, 16), (1, 18, 32)]), "a/h@R"),
            "a/h@R 17"
        );
        assert!(found(&usual, "a/h@S").ends_with("only of {\"a/h@R\"}"));
        assert!(found(&keytab(&[(1, 23, 16)]), "a/h").starts_with("needs a key"));
        assert_eq!(found(&usual[..20], "a/h"), "is no keytab");
    }
}
