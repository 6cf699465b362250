//! The include and exclude filters for topic, group and config names. Each pattern is a regular
//! expression that must match the whole name. A configuration can list thousands of plain names, so
//! simple patterns are matched by binary search instead of being compiled.

use std::fmt;
use std::sync::{Arc, OnceLock};

use regex::Regex;
use regex_automata::hybrid::dfa::DFA;
use regex_automata::util::start;
use regex_automata::{Anchored, MatchKind};
use regex_syntax::ast::ErrorKind;
use regex_syntax::ast::parse::Parser;
use truemirror_domain::topics::prefix::TopicPrefix;

/// An invalid regular expression. The error message fits on one line.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{}{hint}", cause_of(.error))]
pub struct PatternError {
    error: regex::Error,
    hint: &'static str,
}

/// A list of regular expressions, each of which must match a whole name.
#[derive(Clone, Default)]
pub struct NamePatterns {
    /// Shared, because many tasks of a mirror have a clone.
    compiled: Arc<Compiled>,
}

#[derive(Clone, Default)]
struct Compiled {
    texts: Vec<Arc<str>>,
    /// The patterns that need no regex engine, sorted by their `symbols`.
    simple: Vec<Simple>,
    regexes: Vec<(Arc<str>, Regex)>,
    /// All `regexes` as one automaton, built on first use. `None` if one of them has none.
    automaton: OnceLock<Option<DFA>>,
}

/// A name that only a pattern for all names matches.
const ANY_NAME: &str = "\0";

/// A pattern of literal characters and dots, optionally ending in `.*`. It needs no [`Regex`],
/// which is large and slow to build.
#[derive(Clone)]
struct Simple {
    /// ASCII characters and [`ANY_CHAR`], optionally followed by [`ANY_REST`].
    symbols: Vec<u8>,
    text: Arc<str>,
}

/// `.`: any character but a line feed.
const ANY_CHAR: u8 = 0xfe;
/// `.*`
const ANY_REST: u8 = 0xff;
/// Bounds the recursion of [`search`]. The longest topic name fits, also with escapes.
const LONGEST_SIMPLE: usize = 512;

impl NamePatterns {
    /// Adds one pattern.
    pub fn push(&mut self, pattern: &str) -> Result<(), PatternError> {
        let compiled = Arc::make_mut(&mut self.compiled);
        let text = Arc::<str>::from(pattern);

        if let Some(symbols) = symbols(pattern) {
            let text = Arc::clone(&text);
            let at = compiled
                .simple
                .partition_point(|simple| simple.symbols <= symbols);
            compiled.simple.insert(at, Simple { symbols, text });
        } else {
            // Parse the pattern alone first: between the parentheses below, the broken pattern
            // `a)|(b` would be valid.
            compile(pattern)?;
            let whole = compile(&format!("^(?:{pattern})$"))?;
            compiled.regexes.push((Arc::clone(&text), whole));
            compiled.automaton = OnceLock::new();
        }

        compiled.texts.push(text);
        Ok(())
    }

    /// True if one of the patterns matches the whole of `name`.
    pub fn matches(&self, name: &str) -> bool {
        self.matching(name).next().is_some()
    }

    /// The patterns that match the whole of `name`, as they were written, in any order.
    pub fn matching<'p>(&'p self, name: &'p str) -> impl Iterator<Item = &'p str> {
        let mut simple_matches = Vec::new();
        search(&self.compiled.simple, 0, name, &mut simple_matches);

        let regexes = self.compiled.regexes.iter();
        let regex_matches = regexes.filter(move |(_, regex)| regex.is_match(name));
        simple_matches
            .into_iter()
            .chain(regex_matches.map(|(text, _)| &**text))
    }

    /// Like [`Self::matches`], but a pattern may also leave out the type `User:`.
    pub fn matches_principal(&self, principal: &str) -> bool {
        let user = principal.strip_prefix("User:");
        self.matches(principal) || user.is_some_and(|user| self.matches(user))
    }

    /// Like [`Self::list_with`], for patterns that match exactly these `names`.
    pub fn list_with_names<'n>(&self, names: impl IntoIterator<Item = &'n str>) -> String {
        let escaped = names.into_iter().map(regex::escape);
        self.list_with(escaped.map(|pattern| pattern.replace(r"\-", "-")))
    }

    /// True if a pattern such as `.*` matches all names.
    pub fn matches_all(&self) -> bool {
        self.matches(ANY_NAME)
    }

    /// True if the patterns match all names that begin with `prefix`.
    pub fn matches_all_with(&self, prefix: &str) -> bool {
        self.matches(prefix) && self.matches(&format!("{prefix}{ANY_NAME}"))
    }

    /// True if one of the patterns may match a name that begins with `prefix`.
    pub fn may_match_with(&self, prefix: &str) -> bool {
        let mut simple = self.compiled.simple.iter();
        simple.any(|pattern| pattern.may_match_with(prefix))
            || self.compiled.regex_may_match_with(prefix).unwrap_or(true)
    }

    /// The patterns as they were written.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.compiled.texts.iter().map(|text| &**text)
    }

    /// The list in TOML syntax, with `more` patterns appended. Suggested fixes print the whole
    /// list, because a list in the configuration file replaces the default entries.
    pub fn list_with(&self, more: impl IntoIterator<Item = String>) -> String {
        let texts = self.texts().map(str::to_owned).chain(more);
        format!("{:?}", Vec::from_iter(texts))
    }
}

impl Simple {
    fn may_match_with(&self, prefix: &str) -> bool {
        let mut symbols = self.symbols.iter().copied();
        for character in prefix.chars() {
            match symbols.next() {
                Some(ANY_REST) => return true,
                Some(symbol) if symbol == ANY_CHAR || char::from(symbol) == character => {}
                Some(_) | None => return false,
            }
        }
        true
    }
}

impl Compiled {
    /// `None` if the automaton cannot tell.
    fn regex_may_match_with(&self, prefix: &str) -> Option<bool> {
        if self.regexes.is_empty() {
            return Some(false);
        }

        let automaton = self.automaton.get_or_init(|| {
            let patterns = Vec::from_iter(self.regexes.iter().map(|(_, regex)| regex.as_str()));
            let config = DFA::config().match_kind(MatchKind::All);
            DFA::builder().configure(config).build_many(&patterns).ok()
        });
        let automaton = automaton.as_ref()?;

        let mut cache = automaton.create_cache();
        let at_start = start::Config::new().anchored(Anchored::Yes);
        let mut state = automaton.start_state(&mut cache, &at_start).ok()?;
        for byte in prefix.bytes() {
            state = automaton.next_state(&mut cache, state, byte).ok()?;
        }
        Some(!state.is_dead())
    }
}

fn compile(pattern: &str) -> Result<Regex, PatternError> {
    Regex::new(pattern).map_err(|error| PatternError {
        error,
        hint: hint_for(pattern),
    })
}

/// The symbols of a [`Simple`] pattern; `None` for any other pattern.
fn symbols(pattern: &str) -> Option<Vec<u8>> {
    if pattern.len() > LONGEST_SIMPLE {
        return None;
    }

    let is_literal = |c: u8| c.is_ascii() && !regex_syntax::is_meta_character(char::from(c));
    let mut symbols = Vec::with_capacity(pattern.len());
    let mut rest = pattern.as_bytes();

    loop {
        let (symbol, after) = match rest {
            [] => return Some(symbols),
            [b'.', b'*'] => (ANY_REST, &[][..]),
            [b'.', after @ ..] => (ANY_CHAR, after),
            [b'\\', c @ (b'.' | b'-'), after @ ..] => (*c, after),
            [c, after @ ..] if *c == b'-' || is_literal(*c) => (*c, after),
            _ => return None,
        };
        symbols.push(symbol);
        rest = after;
    }
}

/// Adds the patterns whose symbols from `at` on match `rest`. The patterns are sorted and have the
/// same symbols before `at`, so each character narrows them by binary search.
fn search<'p>(patterns: &'p [Simple], at: usize, rest: &str, matches: &mut Vec<&'p str>) {
    if patterns.is_empty() {
        return;
    }

    let with_symbol = |symbol: Option<u8>| -> &'p [Simple] {
        let start = patterns.partition_point(|simple| simple.symbols.get(at).copied() < symbol);
        let end = patterns.partition_point(|simple| simple.symbols.get(at).copied() <= symbol);
        patterns.get(start..end).unwrap_or_default()
    };

    let prefixes = with_symbol(Some(ANY_REST));
    if !prefixes.is_empty() && !rest.contains('\n') {
        matches.extend(prefixes.iter().map(|simple| &*simple.text));
    }

    let mut chars = rest.chars();
    let Some(c) = chars.next() else {
        matches.extend(with_symbol(None).iter().map(|simple| &*simple.text));
        return;
    };

    let itself = u8::try_from(c).ok().filter(u8::is_ascii);
    let any = (c != '\n').then_some(ANY_CHAR);
    for symbol in [itself, any].into_iter().flatten() {
        search(
            with_symbol(Some(symbol)),
            at.saturating_add(1),
            chars.as_str(),
            matches,
        );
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

/// The names that match `include` and not `exclude`.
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
}

/// Selects the topics of a mirror. The patterns apply to the names on the source, but the methods
/// take the name on the destination (`copy`), which begins with the topic prefix.
///
/// Callers that list topics also leave out the internal topics of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicFilter {
    /// Topics to include.
    pub include: NamePatterns,
    /// Topics to leave out. Wins over `include`.
    pub exclude: NamePatterns,
    /// The prefix of each topic name on the destination.
    pub prefix: TopicPrefix,
}

impl TopicFilter {
    /// True if the mirror selects the topic whose destination name is `copy`.
    pub fn matches(&self, copy: &str) -> bool {
        self.patterns_select(copy) && !self.closes_cycle(copy)
    }

    /// True if the mirror may select a topic, existing or not, whose destination name begins with
    /// `start`.
    pub fn may_match_with(&self, start: &str) -> bool {
        let start = self.prefix.at_source(start);
        self.include.may_match_with(start) && !self.exclude.matches_all_with(start)
    }

    /// True if the source name of `copy` matches `include` and not `exclude`.
    pub fn patterns_select(&self, copy: &str) -> bool {
        let Some(original) = self.prefix.original(copy) else {
            return false;
        };
        self.include.matches(original) && !self.exclude.matches(original)
    }

    /// The patterns of `include` that match the source name of `copy`.
    pub fn matching_includes<'f>(&'f self, copy: &'f str) -> impl Iterator<Item = &'f str> {
        let original = self.prefix.original(copy);
        original
            .into_iter()
            .flat_map(|original| self.include.matching(original))
    }

    /// True if the mirror must skip `copy`, because mirrors that form a cycle (such as east to west
    /// and west to east) would replicate it endlessly, adding a topic prefix each time: see
    /// [`TopicPrefix::closes_cycle`]. A topic that is included by its exact name is still mirrored,
    /// since such a pattern cannot match a longer name.
    pub fn closes_cycle(&self, copy: &str) -> bool {
        let is_its_name = |pattern: &str| pattern.replace('\\', "") == self.prefix.at_source(copy);
        self.prefix.closes_cycle(copy) && !self.matching_includes(copy).any(is_its_name)
    }

    /// True if the filter selects both destination topics, and a single `include` pattern matches
    /// both.
    pub fn selects_together(&self, first: &str, second: &str) -> bool {
        let matches_second =
            |pattern: &str| self.matching_includes(second).any(|other| other == pattern);
        self.matches(first)
            && self.matches(second)
            && self.matching_includes(first).any(matches_second)
    }
}

/// The last line of the error, which states the cause. The earlier lines only display the pattern.
fn cause_of(error: &regex::Error) -> String {
    let text = error.to_string();
    let last_line = text.lines().last().unwrap_or_default().trim();
    last_line
        .strip_prefix("error: ")
        .unwrap_or(last_line)
        .to_owned()
}

/// A hint for common mistakes: a Java pattern with a look-around, or a shell glob.
fn hint_for(pattern: &str) -> &'static str {
    let Err(error) = Parser::new().parse(pattern) else {
        return "";
    };

    match error.kind() {
        ErrorKind::UnsupportedLookAround => "; list the names to leave out under exclude",
        ErrorKind::RepetitionMissing => {
            "; this is a regular expression: \".*\" matches everything, and \"orders-.*\" matches \
             names that begin with orders-"
        }
        _ => "",
    }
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
    fn a_principal_matches_with_or_without_its_type() {
        for (pattern, matches) in [("User:anna", true), ("anna", true), ("ann", false)] {
            let mut patterns = NamePatterns::default();
            patterns.push(pattern).unwrap();
            assert_eq!(
                patterns.matches_principal("User:anna"),
                matches,
                "{pattern}"
            );
            assert!(!patterns.matches_principal("Group:anna"), "{pattern}");
        }
    }

    #[test]
    fn a_pattern_may_match_a_name_with_a_prefix_only_if_the_prefix_fits() {
        for (pattern, fitting, others) in [
            ("orders", "o orders", "pay orders-"),
            ("shop-.*", "s shop- shop-x", "shops"),
            ("a.b", "ax axb", "axc"),
            ("orders|pay-[0-9]+", "ord pay- pay-12", "orders2 pay-x q"),
            ("(?i)orders", "ORD", "X"),
            // No automaton can be built for this pattern, so every prefix may fit.
            (r"\borders", "ord pay", ""),
        ] {
            let mut patterns = NamePatterns::default();
            patterns.push(pattern).unwrap();
            for (prefixes, may_match) in [(fitting, true), (others, false)] {
                for prefix in prefixes.split_whitespace() {
                    let found = patterns.may_match_with(prefix);
                    assert_eq!(found, may_match, "{pattern} with {prefix}");
                }
            }
        }
    }

    #[test]
    fn two_topics_count_as_selected_together_only_if_one_include_pattern_matches_both() {
        let filter = TopicFilter {
            include: patterns(&["orders", "stock", "pay-.*"]),
            exclude: patterns(&["pay-test"]),
            prefix: TopicPrefix::default(),
        };
        assert!(filter.selects_together("pay-eu", "pay-us"));
        assert!(!filter.selects_together("pay-eu", "pay-test"));
        assert!(!filter.selects_together("pay-eu", "orders"));
        assert!(!filter.selects_together("stock", "orders"));
    }

    #[test]
    fn a_pattern_must_match_the_whole_name() {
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
    fn simple_patterns_match_the_same_names_as_their_regular_expressions() {
        let texts = [
            "", ".", "..", ".*", "a", "a.*", "a.b", r"a\.b", "a-b", r"a\-b", "a.b", "a..", "a.b.*",
            r"a\..*", r"a\.*", "a.*b", "a.*?", "a b", "a:b", "aéb", r"a\\.", "a.+", ".b",
        ];
        let all = patterns(&texts);
        let regexes = texts.map(|text| (text, Regex::new(&format!("^(?:{text})$")).unwrap()));
        for name in [
            "", "a", "b", "\n", "ab", "a.", "a..", "a.b", "a-b", "a b", "a:b", "aéb", "aþb", "aÿ",
            "a€b", "a\nb", "a\rb", "a.b\n", "a.bc", r"a\b", "A.b",
        ] {
            let matching = regexes.iter().filter(|(_, regex)| regex.is_match(name));
            let mut wanted: Vec<&str> = matching.map(|(text, _)| *text).collect();
            let mut found: Vec<&str> = all.matching(name).collect();
            wanted.sort_unstable();
            found.sort_unstable();
            assert_eq!(found, wanted, "{name:?}");
        }
        assert!(all.texts().eq(texts));
    }

    #[test]
    fn a_long_list_of_names_compiles_no_regex_and_is_shared_between_clones() {
        let mut names = NamePatterns::default();
        for number in 0..2500 {
            for end in ["", ".eu", r"\.us", "-old.*"] {
                names.push(&format!("orders-{number}{end}")).unwrap();
            }
        }
        assert!(names.compiled.regexes.is_empty());
        assert!(names.matching("orders-77_eu").eq(["orders-77.eu"]));
        assert!(!names.matches("orders-77_us"));
        let mut clone = names.clone();
        assert!(Arc::ptr_eq(&clone.compiled, &names.compiled));
        clone.push("stock").unwrap();
        assert!(clone.matches("stock") && !names.matches("stock"));
    }

    #[test]
    fn invalid_patterns_are_rejected_with_a_one_line_error() {
        for pattern in ["(", "a)|(b", "*", "[z-a]", "(?x)a # b"] {
            let mut patterns = NamePatterns::default();
            let error = patterns.push(pattern).unwrap_err().to_string();
            assert!(
                !error.is_empty() && !error.contains('\n'),
                "{pattern}: {error:?}"
            );
        }
    }

    #[test]
    fn shell_globs_and_look_arounds_get_a_hint() {
        for (pattern, hint) in [
            ("*", "\".*\" matches everything"),
            ("(?!__).*", "under exclude"),
            ("(?<!x)y", "under exclude"),
        ] {
            let error = NamePatterns::default()
                .push(pattern)
                .unwrap_err()
                .to_string();
            assert!(error.contains(hint), "{pattern}: {error}");
        }
    }

    #[test]
    fn exclude_takes_precedence_over_include() {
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
