//! Computes fingerprints of the `[[mirror]]` tables, so that processes that share work can detect
//! that their configuration files differ. A fingerprint is independent of the compiler, and ignores
//! TLS settings and credentials, which may differ from host to host.

use std::fmt::Display;
use std::time::Duration;

use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::fill::Method;
use truemirror_domain::records::align::OnGap;
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::topics::read_only::ReadOnlyPolicy;

use super::{Config, Mirror, OnUnselected};

/// The upper 32 bits of each fingerprint identify the hash scheme. It changes whenever a default
/// does, because the same file then gives other settings.
const SCHEME: u64 = 0x746d_0002;

/// True if two fingerprints prove that the configurations differ. False if one of them is absent or
/// uses another hash scheme, as during an upgrade.
pub fn are_known_to_differ(first: u64, second: u64) -> bool {
    first >> 32 == second >> 32 && first != second
}

#[derive(Default)]
struct Checksum(u32);

impl Checksum {
    /// Adds a setting to the checksum. A key without values adds nothing. So pass no value for a
    /// new setting while it has its default, and existing fingerprints stay the same.
    fn add(&mut self, key: &str, values: impl IntoIterator<Item: Display>) {
        for value in values {
            self.0 = crc32c::crc32c_append(self.0, format!("{key}={value}\0").as_bytes());
        }
    }

    /// Adds all settings of a mirror. Neither the keys nor their order may change: the result is
    /// compared with fingerprints that other versions have computed, in running processes and in
    /// the state topic.
    fn add_mirror(&mut self, mirror: &Mirror) {
        self.add_selection(mirror);
        self.add_numbers(mirror);
        self.add_choices(mirror);
    }

    fn add_selection(&mut self, mirror: &Mirror) {
        let Mirror {
            source,
            topics,
            groups,
            ..
        } = mirror;
        let start = match topics.start {
            Start::Earliest => None,
            Start::Latest => Some(-1),
            Start::Time(time) => Some(time),
        };

        self.add("name", [&mirror.name]);
        self.add("pair", &mirror.pair);
        self.add("servers", &source.bootstrap_servers);
        self.add("cluster_id", &source.cluster_id);

        self.add("topics.include", topics.filter.include.texts());
        self.add("topics.exclude", topics.filter.exclude.texts());
        self.add("config_exclude", topics.config_exclude.texts());
        self.add("join_exclude", topics.join_exclude.texts());
        self.add("groups.include", groups.filter.include.texts());
        self.add("groups.exclude", groups.filter.exclude.texts());
        self.add("acls", mirror.acls.filter.texts());
        self.add("prefix", [topics.filter.prefix.text()]);
        self.add("start", start);
        self.add("standby_readers", mirror.policy.standby_readers.texts());
        self.add("ignore_principals", mirror.acls.ignore_principals.texts());
        self.add("public_topics", mirror.acls.public_topics.texts());
    }

    fn add_numbers(&mut self, mirror: &Mirror) {
        let Mirror {
            fetch,
            append,
            fill,
            retry,
            ..
        } = mirror;
        let replicas = [mirror.topics.replication_factor, append.acks.number()];
        let sizes = [fetch.max_bytes, fetch.partition_max_bytes, fetch.min_bytes];
        let requests = [fetch.fetchers_per_broker, append.max_in_flight];
        let times = [
            mirror.metadata_refresh_interval,
            mirror.groups.interval,
            fetch.max_wait,
            fill.threshold,
            retry.initial,
            retry.max,
        ];
        let nanos = |time: Option<Duration>| time.map(|time| time.as_nanos());

        self.add("replicas", replicas);
        self.add("sizes", sizes);
        self.add("requests", requests);
        self.add("fetch.rate", fetch.max_bytes_per_second);
        self.add("append.rate", append.max_bytes_per_second);
        self.add("limits", [fill.prefix_limit, retry.max_attempts.into()]);
        self.add("times", times.map(|time| time.as_nanos()));
        self.add("keep_deleted", nanos(mirror.policy.keep_deleted));
        self.add("groups.max_wait", nanos(mirror.groups.max_wait));
    }

    /// Adds the boolean and enum settings. Enums are hashed as booleans, because the name of a
    /// variant may change.
    fn add_choices(&mut self, mirror: &Mirror) {
        let policy = &mirror.policy;
        let switches = [
            mirror.groups.sync,
            mirror.quotas.sync,
            mirror.fetch.has_fixed_sizes,
            mirror.append.back_off,
            mirror.append.overlap,
            policy.rescue,
            policy.fence_standby,
            policy.shared_address,
        ];
        let keeps_unselected = mirror.topics.on_unselected == OnUnselected::Keep;
        let method = [Method::Append, Method::Takeover].map(|method| method == mirror.fill.method);
        let on_divergence = [OnDivergence::Fail, OnDivergence::Recreate]
            .map(|reaction| reaction == policy.on_divergence);

        self.add("switches", switches);
        self.add("read_only", [mirror.read_only == ReadOnlyPolicy::Acl]);
        self.add("on_unselected", [keeps_unselected]);
        self.add("on_gap", [policy.on_gap == OnGap::Fail]);
        self.add("method", method);
        self.add("on_divergence", on_divergence);
    }

    fn fingerprint(self) -> u64 {
        SCHEME << 32 | u64::from(self.0)
    }
}

impl Config {
    /// A fingerprint of all mirrors. It should be the same in all processes that share work.
    pub fn fingerprint(&self) -> u64 {
        let mut checksum = Checksum::default();
        for mirror in &self.mirrors {
            checksum.add_mirror(mirror);
        }
        checksum.fingerprint()
    }
}

impl Mirror {
    /// The fingerprint of one mirror, which is stored in the state topic. Never 0, which means
    /// unknown there.
    pub fn fingerprint(&self) -> i64 {
        let mut checksum = Checksum::default();
        checksum.add_mirror(self);
        checksum.fingerprint().cast_signed()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn config(keys: &str) -> Config {
        let text = format!(
            "destination.bootstrap_servers = ['d:1']\n[[mirror]]\nname = \
             'm'\nsource.bootstrap_servers = ['s:1']\ntopics.include = ['t']\n{keys}"
        );
        Config::parse("test", &text, None).unwrap()
    }

    #[test]
    fn the_fingerprint_of_a_default_configuration_changes_only_with_the_scheme() {
        assert_eq!(config("").fingerprint(), 0x746d_0002_fffb_bf44);
        assert_eq!(
            config("groups.sync = true").fingerprint(),
            config("").fingerprint()
        );
    }

    #[test]
    fn changing_a_setting_changes_the_fingerprint_and_marks_the_mirror_as_changed() {
        let mut seen = BTreeSet::new();
        for keys in [
            "pair = 'n'",
            "read_only = 'acl'",
            "metadata_refresh_interval = '7s'",
            "source.cluster_id = 'x'",
            "topics.exclude = ['x']",
            "topics.join_exclude = ['x']",
            "topics.config_exclude = ['x']",
            "topics.on_unselected = 'stop'",
            "groups.max_wait = '1m'",
            "append.overlap = true",
            "policy.fence_standby = false",
            "topics.replication_factor = 2",
            "groups.sync = false",
            "groups.exclude = ['x']",
            "fetch.min_bytes = 7",
            "append.max_in_flight = 2",
            "fill.method = 'control-records'",
            "policy.on_divergence = 'recreate'",
        ] {
            let old = config("");
            let new = config(keys);
            assert!(seen.insert(new.fingerprint()), "{keys}");
            assert!(are_known_to_differ(old.fingerprint(), new.fingerprint()));
            assert_eq!(old.changes_to(&new).changed, ["m"], "{keys}");
        }
    }

    #[test]
    fn a_fingerprint_from_an_older_hash_scheme_does_not_count_as_a_different_configuration() {
        for theirs in [0, 0x9d3c_51e2_07aa_41f8, 0x746d_0002_fffb_bf44] {
            assert!(!are_known_to_differ(config("").fingerprint(), theirs));
        }
    }
}
