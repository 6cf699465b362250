//! Parses the INI files `~/.aws/config` and `~/.aws/credentials` into named profiles. `chain`
//! interprets their settings.

use std::collections::BTreeMap;

use truemirror_security::Secret;

/// The profiles of both files, by name.
#[derive(Debug, Default)]
pub(super) struct Profiles(BTreeMap<String, Profile>);

/// The settings of one profile.
#[derive(Debug, Default)]
pub(super) struct Profile(BTreeMap<String, Secret>);

impl Profiles {
    /// Parses the texts of both files. A key of `credentials` replaces the same key of `config`.
    pub(super) fn parse(config: &str, credentials: &str) -> Self {
        let mut profiles = Self::default();
        // In `config`, only `[default]` and `[profile NAME]` are profiles. It has other sections
        // too.
        profiles.add(config, |header| match header.strip_prefix("profile ") {
            Some(name) => Some(name.trim().trim_matches('"')),
            None => (header == "default").then_some(header),
        });
        profiles.add(credentials, |header| Some(header));
        profiles
    }

    pub(super) fn get(&self, name: &str) -> Option<&Profile> {
        self.0.get(name)
    }

    /// `name_of` returns the name of the profile that a section header begins.
    fn add(&mut self, text: &str, name_of: fn(&str) -> Option<&str>) {
        let mut name = None;
        let mut key_indent = usize::MAX;
        for whole in text.lines() {
            let line = whole.trim();
            let indent = whole.chars().take_while(|c| c.is_whitespace()).count();
            // A line with more indentation belongs to the key above it.
            if line.is_empty() || line.starts_with(['#', ';']) || indent > key_indent {
                continue;
            }

            if let Some(rest) = line.strip_prefix('[') {
                name = name_of(rest.split(']').next().unwrap_or_default().trim());
                key_indent = usize::MAX;
                if let Some(name) = name {
                    self.0.entry(name.to_owned()).or_default();
                }
            } else if let Some((key, value)) = line.split_once('=') {
                key_indent = indent;
                if let Some(profile) = name.and_then(|name| self.0.get_mut(name)) {
                    let value = Secret::from(value.trim().to_owned());
                    profile.0.insert(key.trim().to_ascii_lowercase(), value);
                }
            }
        }
    }
}

impl Profile {
    /// The value of a key. An empty value counts as not set.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        let value = self.0.get(key)?.expose();
        (!value.is_empty()).then_some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_profiles_from_both_files_with_comments_nesting_and_overrides() {
        let config = "a = no section\n[default]\r\na=1\r\n# b = 2\n[ profile eu ] ; comment\n  A \
                      = x=y \n  s3 =\n    b = nested\n  c = old\n[sso-session eu]\nd = 4\n[us]\na \
                      = 5\n[profile empty]";
        let profiles = Profiles::parse(config, "[eu]\nc = new\n[asia]\na = 6");
        for (name, key, wanted) in [
            ("default", "a", Some("1")),
            ("default", "b", None),
            ("eu", "a", Some("x=y")),
            ("eu", "s3", None),
            ("eu", "b", None),
            ("eu", "c", Some("new")),
            ("eu", "d", None),
            ("asia", "a", Some("6")),
            ("empty", "a", None),
        ] {
            assert_eq!(profiles.get(name).unwrap().get(key), wanted, "{name} {key}");
        }
        assert!(profiles.get("us").is_none());
    }
}
