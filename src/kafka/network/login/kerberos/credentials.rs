//! Reads the keytab and `krb5.conf`, and determines which key, encryption types, realms and KDCs to
//! use for Kerberos authentication. It does not use the network.

use truemirror_config::{Keytab, read_limited};

use super::enctypes::{Enctypes, KdcRequest};
use super::key::{Key, KeyType};
use super::keytab::{self, Account};
use super::krb5_conf::Krb5Conf;

const LARGEST_KEYTAB_BYTES: usize = 1 << 20;

pub(super) struct Credentials {
    pub(super) account: Account,
    pub(super) conf: Krb5Conf,
    settings: Keytab,
}

impl Credentials {
    /// Reads `krb5.conf` and the keys of `principal`, and checks that its realm has a KDC. Uses
    /// blocking file I/O.
    pub(super) fn read(principal: &str, settings: Keytab) -> Result<Self, String> {
        let conf = Krb5Conf::from_process_env();

        let file = settings.file.display();
        let bytes = read_limited(&settings.file, LARGEST_KEYTAB_BYTES)
            .map_err(|error| format!("{file} cannot be read: {error}"))?;
        let account = keytab::account_of(&bytes, principal, conf.default_realm())
            .map_err(|why| format!("{file} {why}"))?;

        let credentials = Self {
            account,
            conf,
            settings,
        };
        credentials.kdcs(&credentials.account.realm)?;
        Ok(credentials)
    }

    /// At least one KDC of `realm`. The error has the cause and the remedy.
    pub(super) fn kdcs(&self, realm: &str) -> Result<Vec<String>, String> {
        let is_ours = realm == self.account.realm;
        if is_ours && !self.settings.kdcs.is_empty() {
            return Ok(self.settings.kdcs.clone());
        }

        let listed = self.conf.kdcs(realm).into_iter();
        let (proxies, kdcs): (Vec<_>, Vec<_>) = listed.partition(|kdc| kdc.contains("://"));
        if !kdcs.is_empty() {
            return Ok(kdcs);
        }

        let cause = if !proxies.is_empty() {
            "truemirror does not support KDC proxies".to_owned()
        } else if let Some(unread) = self.conf.unread.first() {
            unread.clone()
        } else {
            format!("truemirror does not ask DNS; `dig SRV _kerberos._tcp.{realm}` does")
        };
        let or_key = if is_ours { ", or in kerberos_kdcs" } else { "" };
        Err(format!(
            "{} names no KDC for the realm {realm} ({cause}): name the KDCs in that file, or in \
             another one with KRB5_CONFIG{or_key}",
            self.conf.paths
        ))
    }

    /// The primary KDCs of our realm, which know a new key first. There are none if truemirror's
    /// setting `kerberos_kdcs` is set, because it replaces all KDCs that `krb5.conf` has for our
    /// realm.
    pub(super) fn primary_kdcs(&self) -> Vec<String> {
        if !self.settings.kdcs.is_empty() {
            return Vec::new();
        }
        self.conf.primary_kdcs(&self.account.realm)
    }

    /// The realms that may have the principal of a broker, in the order in which they are asked.
    /// Without an entry in `[domain_realm]`, MIT Kerberos asks our realm, and Java asks the default
    /// realm, so both are tried.
    pub(super) fn realms_of(&self, host: &str) -> Vec<&str> {
        let ours = self.account.realm.as_str();
        let mut realms = match self.conf.realm_of_host(host) {
            Some(mapped) => vec![mapped, ours],
            None => vec![ours, self.conf.default_realm().unwrap_or(ours)],
        };
        realms.dedup();
        realms
    }

    /// The encryption types that a request offers, in order of preference. Fails if `krb5.conf`
    /// allows none that is usable.
    pub(super) fn key_types(&self, request: KdcRequest) -> Result<Vec<KeyType>, String> {
        // Order the types like the keys of the keytab, which has its newest keys first. A type that
        // has no key there comes last, because it can still be used for a session key.
        let keys = &self.account.keys;
        let place = |kind: &KeyType| {
            keys.iter()
                .position(|key| key.kind == *kind)
                .unwrap_or(keys.len())
        };
        let mut usable = KeyType::ALL.to_vec();
        usable.sort_by_key(place);

        let Some(Enctypes { key, mut types }) = Enctypes::of(&self.conf, request) else {
            return Ok(usable);
        };

        if request == KdcRequest::Initial {
            types.sort_by_key(place);
            usable.retain(|kind| self.key_of(*kind).is_some());
        }
        if types.iter().any(|kind| usable.contains(kind)) {
            return Ok(types);
        }

        Err(format!(
            "{key} in {} allows no encryption type that truemirror can use with {}: allow {}",
            self.conf.paths,
            self.settings.file.display(),
            Vec::from_iter(usable.into_iter().map(KeyType::name)).join(" or ")
        ))
    }

    fn key_of(&self, kind: KeyType) -> Option<&Key> {
        self.account.keys.iter().find(|key| key.kind == kind)
    }

    /// Our best allowed key among the types that the KDC has named, or among all if it has named
    /// none.
    pub(super) fn key_among(&self, named: &[KeyType]) -> Result<&Key, String> {
        let offered = self.key_types(KdcRequest::Initial)?.into_iter();
        let key = offered
            .filter(|kind| named.is_empty() || named.contains(kind))
            .find_map(|kind| self.key_of(kind));

        key.ok_or_else(|| {
            let names: Vec<_> = named.iter().map(|kind| kind.name()).collect();
            format!(
                "the KDC wants a key of the type {}, and {} has none: export the keytab with this \
                 type",
                names.join(" or "),
                self.settings.file.display()
            )
        })
    }
}
