//! Compares the running configuration with a reloaded one: which mirrors were added, changed or
//! removed, and which changed TOML tables only take effect after a restart. The caller applies the
//! changes.

use std::collections::BTreeMap;

use super::{Config, Destination, Mirror};

/// The difference between the active configuration and a new one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Names of new mirrors.
    pub added: Vec<String>,
    /// Names of mirrors whose settings changed.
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
        let old_mirrors = by_name(self);
        let new_mirrors = by_name(new);
        // Only the mirrors use the name of the destination, so a new name needs no restart.
        let is_renamed = self.destination.name != new.destination.name;

        let mut changes = Changes::default();
        for (name, mirror) in &new_mirrors {
            match old_mirrors.get(name) {
                None => changes.added.push((*name).to_owned()),
                Some(old) if old != mirror || is_renamed => {
                    changes.changed.push((*name).to_owned())
                }
                Some(_) => {}
            }
        }

        let removed = old_mirrors
            .keys()
            .filter(|name| !new_mirrors.contains_key(*name));
        changes.removed = removed.map(|name| (*name).to_owned()).collect();
        changes.at_restart = self.tables_that_need_a_restart(new);
        changes
    }

    /// Takes the part of `new` that needs no restart: its mirrors, and the name of the destination.
    pub fn take_mirrors(&mut self, new: Self) {
        self.mirrors = new.mirrors;
        self.destination.name = new.destination.name;
    }

    fn tables_that_need_a_restart(&self, new: &Self) -> Vec<&'static str> {
        // The pattern lists every field, so adding a table forces a decision here.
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
            site: _,
            other_site: _,
            first_active: _,
        } = self;

        // Ignore the destination's name here. `changes_to` counts a new name as a change of the
        // mirrors.
        let renamed_destination = Destination {
            name: new.destination.name.clone(),
            ..destination.clone()
        };

        let tables = [
            ("[destination]", renamed_destination != new.destination),
            ("[listener]", *listener != new.listener),
            ("[http]", *http != new.http),
            ("[state]", *state != new.state),
            ("[group]", *group != new.group),
            ("[peers]", *peers != new.peers),
            ("[limits]", *limits != new.limits),
            ("[verify]", *verify != new.verify),
            ("[log]", *log != new.log),
        ];
        let changed = tables.into_iter().filter(|(_, has_changed)| *has_changed);
        changed.map(|(table, _)| table).collect()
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
        Config::parse("t", &parts.concat(), None).unwrap()
    }

    #[test]
    fn reports_added_changed_and_removed_mirrors_and_tables_that_need_a_restart() {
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
