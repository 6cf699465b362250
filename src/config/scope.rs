//! Converts the regular expressions of a topic or group filter into what an ACL can express: a
//! literal name, a prefix, or the wildcard `*`. Such a set of names is called a scope. truemirror
//! uses scopes to work out which ACLs it needs.

use regex_syntax::hir::literal::{Extractor, Literal};
use truemirror_domain::types::LONGEST_NAME;

use crate::filter::NamePatterns;

/// The names that one ACL applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Name(String),
    Prefix(String),
    All,
}

impl Scope {
    /// The scopes of all patterns.
    pub fn of_all(patterns: &NamePatterns) -> Vec<Self> {
        patterns.texts().flat_map(Self::of).collect()
    }

    /// Scopes that together cover all matches of a pattern. They cover more if ACLs cannot express
    /// the pattern exactly.
    pub fn of(pattern: &str) -> Vec<Self> {
        let Ok(parsed) = regex_syntax::parse(&with_literal_dots(pattern)) else {
            return vec![Self::All];
        };

        let mut extractor = Extractor::new();
        let beginnings = extractor.limit_literal_len(LONGEST_NAME).extract(&parsed);
        match beginnings.literals() {
            Some(literals) => literals.iter().filter_map(Self::from_literal).collect(),
            None => vec![Self::All],
        }
    }

    /// The names that a pattern spells out, alone or as alternatives. Matches of a character class
    /// or a repetition do not count, because the operator may not mean each of them.
    pub fn spelled_names(pattern: &str) -> Vec<String> {
        let unescaped = pattern.replace("[.]", r"\.");
        let alternatives = if unescaped.contains(['(', '[']) {
            vec![unescaped.as_str()]
        } else {
            unescaped.split('|').collect()
        };

        let is_spelled_out = |text: &&str| {
            let plain = text.replace(r"\.", ".").replace(r"\-", "-");
            plain
                .chars()
                .all(|c| is_name_character(c) || ".|()^$".contains(c))
        };
        let spelled = alternatives.into_iter().filter(is_spelled_out);
        spelled
            .flat_map(Self::of)
            .filter_map(|scope| match scope {
                Self::Name(name) => Some(name),
                Self::Prefix(_) | Self::All => None,
            })
            .collect()
    }

    fn from_literal(literal: &Literal) -> Option<Self> {
        // The length limit can split a character.
        let chunk = literal.as_bytes().utf8_chunks().next();
        let text = chunk.map_or("", |chunk| chunk.valid()).to_owned();

        // An exact literal is a complete match. Any other literal is a prefix of the matches.
        if literal.is_exact() {
            (!text.is_empty()).then_some(Self::Name(text))
        } else if text.is_empty() {
            Some(Self::All)
        } else {
            Some(Self::Prefix(text))
        }
    }

    /// The same scope with `prefix` prepended to its names.
    pub fn with_prefix(self, prefix: &str) -> Self {
        match self {
            _ if prefix.is_empty() => self,
            Self::Name(name) => Self::Name(format!("{prefix}{name}")),
            Self::Prefix(name) => Self::Prefix(format!("{prefix}{name}")),
            Self::All => Self::Prefix(prefix.to_owned()),
        }
    }

    /// The resource name of the ACL.
    pub fn name(&self) -> &str {
        match self {
            Self::Name(name) | Self::Prefix(name) => name,
            Self::All => "*",
        }
    }

    /// False if the scope contains a character that is illegal in topic names.
    pub fn can_have_topics(&self) -> bool {
        let is_legal = |c: char| c == '.' || is_name_character(c);
        *self == Self::All || self.name().chars().all(is_legal)
    }

    /// True if this scope covers all names of `other`.
    pub fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::All, _) => true,
            (Self::Prefix(prefix), Self::Name(name) | Self::Prefix(name)) => {
                name.starts_with(prefix)
            }
            (Self::Name(_), _) | (Self::Prefix(_), Self::All) => self == other,
        }
    }

    /// All scopes that are strictly wider than this one.
    pub fn wider(&self) -> Vec<Self> {
        let (Self::Name(name) | Self::Prefix(name)) = self else {
            return Vec::new();
        };
        let prefixes = (1..=name.len()).filter_map(|end| name.get(..end));
        let prefixes = prefixes.map(|prefix| Self::Prefix(prefix.to_owned()));
        let others = prefixes.filter(|prefix| prefix != self);
        others.chain([Self::All]).collect()
    }

    /// A sample resource name for probing permissions. Only an ACL of this scope, or of a wider
    /// scope, applies to it.
    pub fn example(&self) -> String {
        match self {
            Self::Name(name) => name.clone(),
            Self::Prefix(prefix) => format!("{prefix}truemirror-probe"),
            Self::All => "any.truemirror-probe".to_owned(),
        }
    }
}

const fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-')
}

/// Escapes each dot between two name characters, so that it matches only a dot. As a wildcard, the
/// first dot in `com.acme.orders` would end the literal prefix, and truemirror would need
/// permissions on all names that begin with `com`.
fn with_literal_dots(pattern: &str) -> String {
    let mut text = String::new();
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        if c == '.'
            && text.ends_with(is_name_character)
            && chars.peek().copied().is_some_and(is_name_character)
        {
            text.push('\\');
        }
        text.push(c);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spelled_names_returns_only_literal_names_and_alternatives() {
        for (pattern, wanted) in [
            ("orders", "orders"),
            (r"^com\.acme$", "com.acme"),
            ("com[.]acme.orders", "com.acme.orders"),
            ("orders|stock-.*", "orders"),
            ("orders-(eu|us)", "orders-eu orders-us"),
            ("orders-*", ""),
            ("orders-..", ""),
            ("orders?", ""),
            (r"shard\d", ""),
            ("shard[12]", ""),
            ("(?i)orders", ""),
        ] {
            assert_eq!(Scope::spelled_names(pattern).join(" "), wanted, "{pattern}");
        }
    }

    #[test]
    fn a_regex_is_converted_to_acl_names_prefixes_or_the_wildcard() {
        for (pattern, wanted) in [
            ("orders", "orders"),
            ("com.acme.orders", "com.acme.orders"),
            (r"^com\.acme$", "com.acme"),
            ("payments-.*", "payments-*"),
            ("com.acme.*", "com.acme*"),
            (r"com\.acme\..+", "com.acme.*"),
            ("orders-..", "orders-*"),
            (r"orders-\d+", "orders-*"),
            ("orders|stock-.*", "orders stock-*"),
            ("orders-(eu|us)", "orders-eu orders-us"),
            ("shard[12]", "shard1 shard2"),
            ("orders?", "order orders"),
            ("(orders)?", "orders"),
            (".*", "*"),
            (".*-events", "*"),
            ("[a-z]+", "*"),
            ("orders|.*-events", "*"),
            ("", ""),
        ] {
            let shown = |scope: &Scope| match scope {
                Scope::Prefix(prefix) => format!("{prefix}*"),
                other => other.name().to_owned(),
            };
            let mut found: Vec<String> = Scope::of(pattern).iter().map(shown).collect();
            found.sort();
            assert_eq!(found.join(" "), wanted, "{pattern}");
        }
        let long = "n".repeat(LONGEST_NAME);
        assert_eq!(Scope::of(&long), [Scope::Name(long.clone())]);
    }
}
