//! Filters names with regular expressions for whole names. Must not know where the names come from.

use std::fmt;

use regex::Regex;

/// A list of regular expressions, each of which must match a whole name.
#[derive(Clone, Default)]
pub struct NamePatterns {
    patterns: Vec<(String, Pattern)>,
}

/// A regular expression is large and slow to build, so the usual patterns have none.
#[derive(Clone)]
enum Pattern {
    /// `.*`
    Any,
    Name,
    Regex(Regex),
}

impl NamePatterns {
    /// Adds one pattern. The error is the fault in one line.
    pub fn push(&mut self, pattern: &str) -> Result<(), String> {
        let parsed = if pattern == ".*" {
            Pattern::Any
        } else if pattern
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
        {
            Pattern::Name
        } else {
            // Parse the pattern alone first: between the parentheses below, the broken pattern `a)|(b` would be valid.
            Regex::new(pattern).map_err(|error| reason(&error))?;
            Pattern::Regex(Regex::new(&format!("^(?:{pattern})$")).map_err(|error| reason(&error))?)
        };
        self.patterns.push((pattern.to_owned(), parsed));
        Ok(())
    }

    /// True if one of the patterns matches the whole of `name`.
    pub fn matches(&self, name: &str) -> bool {
        self.match_all(&[name])
    }

    /// True if a single pattern matches all of these names.
    fn match_all(&self, names: &[&str]) -> bool {
        self.patterns.iter().any(|(text, pattern)| {
            names.iter().all(|name| match pattern {
                Pattern::Any => !name.contains('\n'),
                Pattern::Name => name == text,
                Pattern::Regex(regex) => regex.is_match(name),
            })
        })
    }

    /// The patterns as they were written.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.patterns.iter().map(|(text, _)| text.as_str())
    }
}

impl fmt::Debug for NamePatterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.texts()).finish()
    }
}

impl PartialEq for NamePatterns {
    fn eq(&self, other: &Self) -> bool {
        self.texts().eq(other.texts())
    }
}

impl Eq for NamePatterns {}

/// The topics or groups of a mirror: names that match `include` and not `exclude`.
///
/// Callers that list topics also leave out the internal topics of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameFilter {
    /// Names to include.
    pub include: NamePatterns,
    /// Names to leave out. Wins over `include`.
    pub exclude: NamePatterns,
}

impl NameFilter {
    /// True if the filter selects `name`.
    pub fn matches(&self, name: &str) -> bool {
        self.include.matches(name) && !self.exclude.matches(name)
    }

    /// True if the filter selects both names with the same pattern.
    pub(crate) fn selects_together(&self, one: &str, other: &str) -> bool {
        self.matches(one) && self.matches(other) && self.include.match_all(&[one, other])
    }
}

/// The reason of a regex error, which is its last line, with a hint for patterns of other tools.
fn reason(error: &regex::Error) -> String {
    let text = error.to_string();
    let last = text.lines().last().unwrap_or_default().trim();
    let reason = last.strip_prefix("error: ").unwrap_or(last);
    let hint = if reason.contains("look-ahead") {
        "; list the names to leave out under exclude"
    } else if reason.contains("repetition operator missing expression") {
        "; this is a regular expression: \".*\" matches everything, and \"orders-.*\" matches names that begin with orders-"
    } else {
        ""
    };
    format!("{reason}{hint}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patterns(texts: &[&str]) -> NamePatterns {
        let mut patterns = NamePatterns::default();
        for text in texts {
            patterns.push(text).unwrap();
        }
        patterns
    }

    #[test]
    fn two_names_are_selected_together_only_by_a_single_pattern() {
        let filter = NameFilter {
            include: patterns(&["orders", "stock", "pay-.*"]),
            exclude: patterns(&["pay-test"]),
        };
        assert!(filter.selects_together("pay-eu", "pay-us"));
        assert!(!filter.selects_together("pay-eu", "pay-test"));
        assert!(!filter.selects_together("pay-eu", "orders"));
        assert!(!filter.selects_together("stock", "orders"));
    }

    #[test]
    fn a_pattern_means_the_whole_name() {
        for (pattern, name, wanted) in [
            ("orders", "orders", true),
            ("orders", "orders2", false),
            ("orders", "my-orders", false),
            ("a|b", "b", true),
            ("a|b", "ab", false),
            ("a|b", "xb", false),
            ("payments-.*", "payments-", true),
            ("payments-.*", "payments-eu\n", false),
            ("(?i)orders", "ORDERS", true),
        ] {
            assert_eq!(
                patterns(&[pattern]).matches(name),
                wanted,
                "{pattern} against {name:?}"
            );
        }
    }

    #[test]
    fn broken_patterns_are_refused_in_one_line() {
        for pattern in ["(", "a)|(b", "*", "[z-a]", "(?x)a # b"] {
            let mut patterns = NamePatterns::default();
            let error = patterns.push(pattern).unwrap_err();
            assert!(
                !error.is_empty() && !error.contains('\n'),
                "{pattern}: {error:?}"
            );
        }
    }

    #[test]
    fn habits_of_other_tools_get_a_hint() {
        for (pattern, hint) in [
            ("*", "\".*\" matches everything"),
            ("(?!__).*", "under exclude"),
            ("(?<!x)y", "under exclude"),
        ] {
            let error = NamePatterns::default().push(pattern).unwrap_err();
            assert!(error.contains(hint), "{pattern}: {error}");
        }
    }

    #[test]
    fn exclude_wins() {
        let filter = NameFilter {
            include: patterns(&["orders.*", "__x"]),
            exclude: patterns(&["__.*", "orders-tmp"]),
        };
        for (name, wanted) in [
            ("orders", true),
            ("orders-tmp", false),
            ("__x", false),
            ("other", false),
        ] {
            assert_eq!(filter.matches(name), wanted, "{name}");
        }
    }
}
