//! The difference between two configurations, and the tables that need a restart. Must not apply
//! it.

use std::collections::BTreeMap;

use super::{Config, Mirror};

/// The difference between the active configuration and a new one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Names of new mirrors.
    pub added: Vec<String>,
    /// Names of mirrors with other settings.
    pub changed: Vec<String>,
    /// Names of removed mirrors.
    pub removed: Vec<String>,
    /// Changed tables that need a restart of the process.
    pub at_restart: Vec<&'static str>,
}

impl Changes {
    /// True if mirrors changed.
    pub fn touch_mirrors(&self) -> bool {
        !(self.added.is_empty() && self.changed.is_empty() && self.removed.is_empty())
    }
}

impl Config {
    /// The difference from this configuration to `new`.
    pub fn changes_to(&self, new: &Self) -> Changes {
        self.changes_with(new, |_| false)
    }

    /// `has_changed` is true for the name of a mirror whose added keys differ.
    pub(crate) fn changes_with(&self, new: &Self, has_changed: impl Fn(&str) -> bool) -> Changes {
        let old_mirrors = by_name(self);
        let new_mirrors = by_name(new);
        let mut changes = Changes::default();
        for (name, mirror) in &new_mirrors {
            match old_mirrors.get(name) {
                None => changes.added.push((*name).to_owned()),
                Some(old) if old != mirror || has_changed(name) => {
                    changes.changed.push((*name).to_owned())
                }
                Some(_) => {}
            }
        }
        let gone = old_mirrors
            .keys()
            .filter(|name| !new_mirrors.contains_key(*name));
        changes.removed = gone.map(|name| (*name).to_owned()).collect();
        let Self {
            destination,
            listener,
            http,
            state,
            group,
            peers,
            limits,
            verify,
            log,
            mirrors: _,
        } = self;
        let tables = [
            ("[destination]", *destination != new.destination),
            ("[listener]", *listener != new.listener),
            ("[http]", *http != new.http),
            ("[state]", *state != new.state),
            ("[group]", *group != new.group),
            ("[peers]", *peers != new.peers),
            ("[limits]", *limits != new.limits),
            ("[verify]", *verify != new.verify),
            ("[log]", *log != new.log),
        ];
        let other = tables.into_iter().filter(|(_, other)| *other);
        changes.at_restart = other.map(|(table, _)| table).collect();
        changes
    }
}

fn by_name(config: &Config) -> BTreeMap<&str, &Mirror> {
    let mirrors = config.mirrors.iter();
    mirrors
        .map(|mirror| (mirror.name.as_str(), mirror))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "[destination]\nbootstrap_servers = [\"here:9092\"]\n";

    fn mirror(name: &str, topics: &str) -> String {
        format!(
            "[[mirror]]\nname = \"{name}\"\n[mirror.source]\nbootstrap_servers = \
             [\"{name}:9092\"]\n[mirror.topics]\ninclude = [\"{topics}\"]\n"
        )
    }

    fn parse(parts: &[String]) -> Config {
        Config::parse("t", &parts.concat()).unwrap()
    }

    #[test]
    fn every_kind_of_change_is_named_where_it_belongs() {
        let old = parse(&[HEAD.to_owned(), mirror("a", "x"), mirror("b", "x")]);
        assert_eq!(old.changes_to(&old), Changes::default());
        assert!(!old.changes_to(&old).touch_mirrors());

        // Only their order differs.
        let turned = parse(&[HEAD.to_owned(), mirror("b", "x"), mirror("a", "x")]);
        assert_eq!(old.changes_to(&turned), Changes::default());

        let new = parse(&[
            HEAD.to_owned(),
            "[limits]\nmemory = \"65MiB\"\n[log]\nlevel = \"debug\"\n".to_owned(),
            mirror("b", "y"),
            mirror("c", "x"),
        ]);
        let changes = old.changes_to(&new);
        assert_eq!(
            changes,
            Changes {
                added: vec!["c".to_owned()],
                changed: vec!["b".to_owned()],
                removed: vec!["a".to_owned()],
                at_restart: vec!["[limits]", "[log]"],
            }
        );
        assert!(changes.touch_mirrors());
    }
}
