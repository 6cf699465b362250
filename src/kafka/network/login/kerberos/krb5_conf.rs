//! Parses `krb5.conf` and the files that it includes, accepting the syntax of both MIT Kerberos and
//! Java. It provides the KDCs, realms and trust paths that authentication needs.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use truemirror_config::{read_text, refuse_pipe, require_utf8_outside_comments};

const LARGEST_BYTES: usize = 1 << 20;
const MOST_FILES: usize = 200;

#[derive(Default)]
pub(super) struct Krb5Conf {
    /// The value of `KRB5_CONFIG`, for messages.
    pub(super) paths: String,
    /// The files that cannot be read, with their errors. This is not an error as long as the other
    /// files have what authentication needs.
    pub(super) unread: Vec<String>,
    settings: Vec<Setting>,
    visited: BTreeSet<PathBuf>,
}

struct Setting {
    /// The section, the block if there is one, and the key.
    names: Vec<String>,
    value: String,
}

impl Setting {
    fn words(&self) -> impl Iterator<Item = &str> {
        let words = self.value.split([' ', '\t', ',', '"', '\'']);
        words
            .take_while(|word| !word.starts_with(['#', ';', '}']))
            .filter(|word| !word.is_empty())
    }
}

impl Krb5Conf {
    /// Reads the files that `KRB5_CONFIG` names, or else `/etc/krb5.conf`. Uses blocking file I/O.
    pub(super) fn from_process_env() -> Self {
        let paths = std::env::var("KRB5_CONFIG");
        Self::read(paths.as_deref().unwrap_or("/etc/krb5.conf"))
    }

    fn read(paths: &str) -> Self {
        let mut conf = Self {
            paths: paths.to_owned(),
            ..Self::default()
        };
        for path in paths.split(':') {
            conf.include(Path::new(path));
        }
        conf
    }

    fn include(&mut self, path: &Path) {
        if let Err(error) = self.read_file_or_directory(path) {
            let path = path.display();
            self.unread.push(format!("{path} cannot be read: {error}"));
        }
    }

    fn read_file_or_directory(&mut self, path: &Path) -> io::Result<()> {
        // Files can include each other.
        if !self.visited.insert(path.to_owned()) {
            return Ok(());
        }
        if self.visited.len() > MOST_FILES {
            let message = format!("more than {MOST_FILES} files are included");
            return Err(io::Error::other(message));
        }

        if path.is_dir() {
            for file in included_files(path)? {
                self.include(&file);
            }
            return Ok(());
        }

        refuse_pipe(path)?;
        let text = read_text(path, LARGEST_BYTES)?;
        require_utf8_outside_comments(&text).map_err(io::Error::other)?;

        let mut place = ParserPosition::default();
        for line in text.lines().map(str::trim) {
            match line.split_once(char::is_whitespace) {
                Some(("include" | "includedir", path)) => self.include(Path::new(path.trim())),
                _ => self.settings.extend(place.read_line(line)),
            }
        }
        Ok(())
    }

    /// All values of a key, in file order. Java accepts several on one line.
    fn values(&self, names: &[&str]) -> Vec<&str> {
        let settings = self.settings.iter().filter(|one| one.names == names);
        settings.flat_map(Setting::words).collect()
    }

    /// The words of a key of `[libdefaults]`. Only its first line counts.
    pub(super) fn default_list(&self, key: &str) -> Option<Vec<&str>> {
        let first = self
            .settings
            .iter()
            .find(|one| one.names == ["libdefaults", key])?;
        Some(first.words().collect())
    }

    fn addresses(&self, realm: &str, key: &str) -> Vec<String> {
        let values = self.values(&["realms", realm, key]).into_iter();
        let addresses = values.map(|kdc| kdc.trim_start_matches("tcp/").trim_start_matches("udp/"));
        addresses.map(str::to_owned).collect()
    }

    pub(super) fn kdcs(&self, realm: &str) -> Vec<String> {
        self.addresses(realm, "kdc")
    }

    /// The KDCs that know a new key first.
    pub(super) fn primary_kdcs(&self, realm: &str) -> Vec<String> {
        let keys = ["primary_kdc", "master_kdc"];
        keys.map(|key| self.addresses(realm, key)).concat()
    }

    pub(super) fn default_realm(&self) -> Option<&str> {
        let realms = self.values(&["libdefaults", "default_realm"]);
        realms.first().copied()
    }

    /// The realm of the longest match in `[domain_realm]`. A domain counts with and without its
    /// first dot.
    pub(super) fn realm_of_host(&self, host: &str) -> Option<&str> {
        let domain_starts = host.match_indices('.').flat_map(|(dot, _)| [dot, dot + 1]);
        std::iter::once(host)
            .chain(domain_starts.filter_map(|start| host.get(start..)))
            .find_map(|name| self.values(&["domain_realm", name]).first().copied())
    }

    /// The intermediate realms that `[capaths]` lists between two realms.
    pub(super) fn realms_between(&self, from: &str, to: &str) -> Vec<&str> {
        const DIRECT: &str = ".";

        let mut realms = self.values(&["capaths", from, to]);
        realms.retain(|realm| *realm != DIRECT);
        realms
    }
}

/// The files of an `includedir`, sorted. The rule for their names leaves out the copies that
/// editors and package managers make.
fn included_files(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';

    let mut files = BTreeSet::new();
    for entry in directory.read_dir()? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_conf = name.ends_with(".conf") && !name.starts_with('.');
        if (is_conf || name.chars().all(is_plain)) && !path.is_dir() {
            files.insert(path);
        }
    }
    Ok(files)
}

/// The parser's position within one file.
#[derive(Default)]
struct ParserPosition<'t> {
    section: String,
    open_blocks: Vec<&'t str>,
    /// The name of the block that the next `{` opens, which may be on the next line.
    last_key: &'t str,
}

impl<'t> ParserPosition<'t> {
    fn read_line(&mut self, mut line: &'t str) -> Option<Setting> {
        loop {
            if let Some(header) = line.strip_prefix('[') {
                self.section = header.split_once(']')?.0.trim().to_ascii_lowercase();
                self.open_blocks.clear();
                return None;
            }
            if let Some(rest) = line.strip_prefix('{') {
                self.open_blocks.push(self.last_key);
                line = rest.trim_start();
            }
            if line.starts_with('}') {
                self.open_blocks.pop();
                return None;
            }
            if line.starts_with(['#', ';']) {
                return None;
            }

            // MIT marks a key with a star if later files must not change it.
            let (key, value) = line.split_once('=')?;
            self.last_key = key.trim_end().trim_end_matches('*');
            line = value.trim_start();
            if !line.starts_with('{') {
                break;
            }
        }

        let setting = self.setting(line);
        if line.ends_with(" }") {
            self.open_blocks.pop();
        }
        setting
    }

    /// `None` in a nested block, which has nothing that authentication needs.
    fn setting(&self, value: &str) -> Option<Setting> {
        let names = match self.open_blocks.as_slice() {
            [] => vec![self.section.as_str(), self.last_key],
            [block] => vec![self.section.as_str(), *block, self.last_key],
            _ => return None,
        };
        Some(Setting {
            names: names.into_iter().map(str::to_owned).collect(),
            value: value.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Krb5Conf {
        pub(in super::super) fn from_text(text: &[u8]) -> Self {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), text).unwrap();
            Self::read(file.path().to_str().unwrap())
        }
    }

    #[test]
    fn every_syntax_variant_yields_only_the_kdcs_of_the_requested_realm() {
        for realms in [
            "A = {\r\n kdc = a\n}\n# C = {\n B={\n names = {\n kdc = x\n }\n kdc=b:88\n #kdc = y\n \
             kdc = tcp/c\n}",
            "B =\n{\nkdc = \"b:88\"\nkdc = 'c'\n}*",
            "B = { # two sites\nkdc = b:88 c # not d\n}",
            "A = { kdc = a }\nB =\n{ kdc = b:88\nkdc* = c\n}",
            "B = {\nx = %{uid}\nkdc = b:88, c\n}\n[appdefaults]\nB = {\nkdc = x\n}",
        ] {
            let text = [b"# Z\xfcrich\n[realms]\n", realms.as_bytes()].concat();
            assert_eq!(
                Krb5Conf::from_text(&text).kdcs("B"),
                ["b:88", "c"],
                "{realms}"
            );
        }
    }

    #[test]
    fn included_files_are_read_once_and_in_order_and_a_missing_one_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let at = directory.path().display();
        for name in ["b.conf", "a", "a.rpmsave", ".c.conf", "by.name"] {
            let text = format!("[realms]\nR = {{\nkdc = {name}\n}}\nincludedir {at}/\n");
            std::fs::write(directory.path().join(name), text).unwrap();
        }

        let text = format!("includedir {at}\ninclude {at}/gone\ninclude {at}/by.name");
        let conf = Krb5Conf::from_text(text.as_bytes());
        assert_eq!(conf.kdcs("R"), ["a", "b.conf", "by.name"]);
        assert_eq!(conf.unread.len(), 1);
        assert!(conf.unread[0].starts_with(&format!("{at}/gone cannot be read")));
    }

    #[test]
    fn the_longest_match_gives_the_realm_of_a_host() {
        let conf = Krb5Conf::from_text(
            b"[domain_realm]\nexample = A\n.eu.example = B\none.eu.example = C",
        );
        for (host, realm) in [
            ("one.eu.example", Some("C")),
            ("two.eu.example", Some("B")),
            ("eu.example", Some("A")),
            ("counterexample", None),
        ] {
            assert_eq!(conf.realm_of_host(host), realm, "{host}");
        }
    }
}
