//! Reads typed values from a TOML document and records every error with its position. The names and
//! defaults of the settings come from the callers.
//!
//! serde stops at the first error, but an operator wants to see all errors at once. So a
//! [`Section`] (one TOML table) always returns a value: for an invalid value it records an error
//! and returns the default.

mod errors;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

pub use self::errors::{ConfigError, ConfigErrors};
use super::lists::split_list;
use super::text::{look_alike, require_utf8_in_toml};
use super::variables::variable_remedy;

/// The type of value that a setting accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyType {
    Table,
    Text,
    /// A list of strings, or a single string.
    Texts,
    Flag,
    Integer,
    Duration,
    Size,
    /// Each choice as it is written in the file, so a string includes its quotes.
    Choice(Vec<String>),
}

/// The text of a file and the errors found so far.
#[derive(Debug)]
pub(super) struct Document<'t> {
    file: &'t str,
    text: &'t str,
    faults: RefCell<Vec<(usize, ConfigError)>>,
    key_types: RefCell<BTreeMap<String, KeyType>>,
}

impl<'t> Document<'t> {
    pub(super) fn new(file: &'t str, text: &'t str) -> Self {
        Self {
            file,
            text,
            faults: RefCell::default(),
            key_types: RefCell::default(),
        }
    }

    /// Parses the document and returns it with its root table. Parsing stops at a syntax error.
    pub(super) fn parse(
        file: &'t str,
        text: &'t str,
    ) -> Result<(Self, Spanned<DeTable<'t>>), ConfigErrors> {
        require_utf8_in_toml(text)
            .map_err(|error| ConfigErrors::whole_file(file, error.to_string()))?;
        let document = Self::new(file, text);

        match DeTable::parse(text) {
            Ok(root) => Ok((document, root)),
            Err(error) => {
                let at = error.span().map_or(0, |span| span.start);
                let mut message = format!("not valid TOML: {}", one_line(error.message()));
                let (line, _) = document.place(at);
                let line = text.lines().nth(line.saturating_sub(1));
                if let Some(character) = line.and_then(look_alike) {
                    message.push_str(&format!("; the line contains {character}, so retype it"));
                }
                document.report(at, String::new(), message);
                Err(ConfigErrors {
                    faults: document.into_errors(),
                })
            }
        }
    }

    /// The root table as a section.
    pub(super) fn root<'d>(&'d self, root: &'d DeTable<'d>) -> Section<'d> {
        Section {
            document: self,
            path: String::new(),
            at: 0,
            table: Some(root),
            known: RefCell::default(),
            is_muted: Cell::new(false),
        }
    }

    /// Records an error at byte `at`.
    pub(super) fn report(&self, at: usize, key: String, message: String) {
        let error = ConfigError {
            file: self.file.to_owned(),
            place: Some(self.place(at)),
            key: without_middle(key),
            message: without_middle(message),
        };
        self.faults.borrow_mut().push((at, error));
    }

    /// All errors in file order.
    pub(super) fn into_errors(self) -> Vec<ConfigError> {
        let mut faults = self.faults.into_inner();
        faults.sort_by_key(|(at, _)| *at);
        faults.into_iter().map(|(_, error)| error).collect()
    }

    /// The keys that were asked for, whether or not the file has them.
    pub(super) fn into_key_types(self) -> BTreeMap<String, KeyType> {
        self.key_types.into_inner()
    }

    fn place(&self, at: usize) -> (usize, usize) {
        let before = self.text.get(..at).unwrap_or(self.text);
        let line = before.matches('\n').count().saturating_add(1);
        let start_of_line = before.rsplit('\n').next().unwrap_or_default();
        let column = start_of_line.chars().count().saturating_add(1);
        (line, column)
    }

    /// The text of a value, shortened for a message.
    fn quote(&self, value: &Spanned<DeValue<'_>>) -> String {
        const LONGEST: usize = 60;
        let text = self.text.get(value.span()).unwrap_or_default();
        let line = text.lines().next().unwrap_or_default();
        let mut short: String = line.chars().take(LONGEST).collect();
        if short.len() < text.len() {
            short.push_str("...");
        }
        short
    }
}

/// A string value and its byte position in the file.
#[derive(Clone, Debug)]
pub(super) struct Text {
    pub(super) text: String,
    pub(super) at: usize,
}

impl Text {
    /// The non-empty parts, each with the position of the whole string.
    fn parts<'p>(&self, parts: impl Iterator<Item = &'p str>) -> Vec<Self> {
        let parts = parts.filter(|part| !part.is_empty());
        let parts = parts.map(|part| Self {
            text: part.to_owned(),
            at: self.at,
        });
        parts.collect()
    }
}

/// A table of the document. The table can be missing.
#[derive(Debug)]
pub(super) struct Section<'d> {
    document: &'d Document<'d>,
    path: String,
    at: usize,
    table: Option<&'d DeTable<'d>>,
    /// The keys that were asked for. Each other key of the table is unknown.
    known: RefCell<Vec<&'static str>>,
    /// True if one error explains the whole table, so missing and unknown keys are not reported.
    is_muted: Cell<bool>,
}

impl<'d> Section<'d> {
    /// The sub-table `key`. A missing table returns the default for every key.
    pub(super) fn section(&self, key: &'static str) -> Self {
        let Some(value) = self.value(key, KeyType::Table) else {
            return self.child(key, self.at, None);
        };
        let section = self.child(key, value.span().start, value.get_ref().as_table());
        if !section.is_there() {
            self.refuse(key, value, "a table");
            // Report only the wrong type, not the missing keys.
            section.is_muted.set(true);
        }
        section
    }

    fn child(&self, key: &str, at: usize, table: Option<&'d DeTable<'d>>) -> Self {
        Self {
            document: self.document,
            path: self.key(key),
            at,
            table,
            known: RefCell::default(),
            is_muted: Cell::new(false),
        }
    }

    /// Reads the sub-table `key`, and records its unknown keys.
    pub(super) fn read<T>(&self, key: &'static str, read: impl FnOnce(&Self) -> T) -> T {
        let section = self.section(key);
        let value = read(&section);
        section.finish();
        value
    }

    /// The tables of the list `[[key]]`.
    pub(super) fn sections(&self, key: &'static str) -> Vec<Self> {
        let Some(value) = self.value(key, KeyType::Table) else {
            return Vec::new();
        };
        let allowed = format!("a list of tables, each under its own [[{key}]]");
        let Some(array) = value.get_ref().as_array() else {
            self.refuse(key, value, &allowed);
            return Vec::new();
        };

        let mut sections = Vec::new();
        for item in array.iter() {
            match item.get_ref().as_table() {
                Some(table) => sections.push(self.child(key, item.span().start, Some(table))),
                None => self.refuse(key, item, &allowed),
            }
        }
        sections
    }

    /// Reads keys that have an effect only if `applies`. Otherwise records `message` for each of
    /// them that the table has.
    pub(super) fn only_if<T>(
        &self,
        applies: bool,
        message: &str,
        read: impl FnOnce() -> T,
    ) -> Option<T> {
        let before = self.known.borrow().len();
        let value = read();

        for key in self.known.borrow().iter().skip(before) {
            if !applies && self.has(key) {
                self.report_at_value(key, message);
            }
        }
        applies.then_some(value)
    }

    /// True if the table has this key.
    pub(super) fn has(&self, key: &str) -> bool {
        self.lookup(key).is_some()
    }

    /// True if the file has this table.
    pub(super) fn is_there(&self) -> bool {
        self.table.is_some()
    }

    /// Records an error if `key` is missing.
    pub(super) fn require(&self, key: &str, example: &str) {
        if !self.has(key) && !self.is_muted.get() {
            let message = format!("is missing; it must be set, such as {key} = {example}");
            self.report(key, self.at, &message);
        }
    }

    /// True if `key` is a list without entries.
    pub(super) fn is_empty_list(&self, key: &str) -> bool {
        self.lookup(key)
            .and_then(|value| value.get_ref().as_array())
            .is_some_and(|array| array.is_empty())
    }

    /// The value of `key`, if it is a single string.
    fn one_text(&self, key: &'static str) -> Option<Text> {
        let value = self.value(key, KeyType::Texts)?;
        Some(Text {
            text: value.get_ref().as_str()?.to_owned(),
            at: value.span().start,
        })
    }

    /// A program and its arguments: a list of strings, or a single string that is split at spaces.
    pub(super) fn words(&self, key: &'static str) -> Vec<Text> {
        const SHELL_CHARACTERS: [char; 10] = ['"', '\'', '\\', '|', '<', '>', ';', '&', '`', '$'];
        let Some(line) = self.one_text(key) else {
            return self.texts(key, &[]);
        };

        if line.text.contains(SHELL_CHARACTERS) {
            let message = "contains shell syntax, but is not run by a shell, allowed: a list with \
                           one string for each argument, such as [\"sh\", \"-c\", \"a | b\"]";
            self.report(key, line.at, message);
        }
        line.parts(line.text.split_whitespace())
    }

    /// The string value of `key`, or `default`.
    pub(super) fn text(&self, key: &'static str, default: &str) -> Text {
        self.optional_text(key).unwrap_or_else(|| Text {
            text: default.to_owned(),
            at: self.at,
        })
    }

    /// The string value of `key`, if the key exists.
    pub(super) fn optional_text(&self, key: &'static str) -> Option<Text> {
        let value = self.value(key, KeyType::Text)?;
        match value.get_ref().as_str() {
            Some("") => self.refuse(key, value, "a non-empty string"),
            Some(text) => {
                return Some(Text {
                    text: text.to_owned(),
                    at: value.span().start,
                });
            }
            None => self.refuse(key, value, "a quoted string"),
        }
        None
    }

    /// The string value of the required `key`.
    pub(super) fn required_text(&self, key: &'static str, example: &str) -> Option<Text> {
        self.require(key, example);
        self.optional_text(key)
    }

    /// The list of strings in `key`, or `default`. A single string is split at commas.
    pub(super) fn texts(&self, key: &'static str, default: &[&str]) -> Vec<Text> {
        if let Some(list) = self.one_text(key) {
            return list.parts(split_list(&list.text));
        }

        let Some(value) = self.value(key, KeyType::Texts) else {
            return default
                .iter()
                .map(|text| Text {
                    text: (*text).to_owned(),
                    at: self.at,
                })
                .collect();
        };
        let Some(array) = value.get_ref().as_array() else {
            self.refuse(key, value, "a list of strings, such as [\"a\", \"b\"]");
            return Vec::new();
        };

        let mut texts = Vec::new();
        for item in array.iter() {
            match item.get_ref().as_str() {
                Some(text) => texts.push(Text {
                    text: text.to_owned(),
                    at: item.span().start,
                }),
                None => self.refuse(key, item, "a quoted string"),
            }
        }
        texts
    }

    /// The list of strings in the required `key`. It must not be empty.
    pub(super) fn required_texts(&self, key: &'static str, example: &str) -> Vec<Text> {
        self.require(key, example);
        let texts = self.texts(key, &[]);
        if self.is_empty_list(key) || (texts.is_empty() && self.one_text(key).is_some()) {
            self.report_at_value(
                key,
                &format!("is an empty list, allowed: at least one entry, such as {example}"),
            );
        }
        texts
    }

    /// True or false, or `default`.
    pub(super) fn flag(&self, key: &'static str, default: bool) -> bool {
        self.parsed(key, KeyType::Flag, "true or false", DeValue::as_bool)
            .unwrap_or(default)
    }

    /// A whole number within `range`, or `default`. `allowed` describes the range.
    pub(super) fn integer<T: TryFrom<i64> + PartialOrd>(
        &self,
        key: &'static str,
        default: T,
        range: RangeInclusive<T>,
        allowed: &str,
    ) -> T {
        let number = self.parsed(key, KeyType::Integer, allowed, |value| {
            within(integer(value)?, range)
        });
        number.unwrap_or(default)
    }

    /// A duration from one millisecond to about 24 days (what a Kafka request can carry), or
    /// `default`.
    pub(super) fn duration(&self, key: &'static str, default: Duration) -> Duration {
        const ALLOWED: &str =
            "a duration in quotes from \"1ms\" to \"24days\", such as \"30s\" or \"500ms\"";
        let duration = self.parsed(key, KeyType::Duration, ALLOWED, |value| {
            let duration = humantime::parse_duration(value.as_str()?).ok()?;
            within(duration, SHORTEST..=LONGEST)
        });
        duration.unwrap_or(default)
    }

    /// Like `duration`, but zero is allowed.
    pub(super) fn duration_from_zero(&self, key: &'static str, default: Duration) -> Duration {
        const ALLOWED: &str = "a duration in quotes from \"0s\" to \"24days\", such as \"10s\"";
        let duration = self.parsed(key, KeyType::Duration, ALLOWED, |value| {
            let duration = humantime::parse_duration(value.as_str()?).ok()?;
            within(duration, Duration::ZERO..=LONGEST)
        });
        duration.unwrap_or(default)
    }

    /// How long records are kept; `None` if the setting is absent. No timer waits for this time, so
    /// it can be longer than other durations.
    pub(super) fn retention(&self, key: &'static str) -> Option<Duration> {
        const ALLOWED: &str = "a duration in quotes from \"1s\" to \"3650days\", such as \"7d\"";
        const TEN_YEARS: Duration = Duration::from_hours(3_650 * 24);
        self.parsed(key, KeyType::Duration, ALLOWED, |value| {
            let duration = humantime::parse_duration(value.as_str()?).ok()?;
            within(duration, Duration::from_secs(1)..=TEN_YEARS)
        })
    }

    /// A number of bytes from 1 to 2 GiB - 1 (what a Kafka request can carry), or `default`. Text
    /// with a unit, or a bare number.
    pub(super) fn size(&self, key: &'static str, default: i32) -> i32 {
        const ALLOWED: &str = "a size in quotes from \"1B\" to below \"2GiB\", such as \"16MiB\"";
        let bytes = self.parsed(key, KeyType::Size, ALLOWED, |value| {
            within(size_bytes(value)?, 1..=i32::MAX)
        });
        bytes.unwrap_or(default)
    }

    /// A number of bytes above zero, or `default`; for memory of this process.
    pub(super) fn memory(&self, key: &'static str, default: usize) -> usize {
        const ALLOWED: &str = "a size in quotes from \"1B\" to \"1PiB\", such as \"48MiB\"";
        // More than 1 PiB is a typo, or an overflow in the parser.
        let bytes = self.parsed(key, KeyType::Size, ALLOWED, |value| {
            within(size_bytes(value)?, 1..=1 << 50)
        });
        bytes.unwrap_or(default)
    }

    /// A value of `choices`, or `default`.
    pub(super) fn choice<T: Copy>(
        &self,
        key: &'static str,
        default: T,
        choices: &[(&str, T)],
    ) -> T {
        let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
        let key_type = KeyType::Choice(names.iter().map(ToString::to_string).collect());

        let chosen = self.parsed(key, key_type, &names.join(" or "), |value| {
            let written = as_choice_name(value)?;
            choices.iter().find(|(name, _)| *name == written)
        });
        chosen.map_or(default, |(_, choice)| *choice)
    }

    /// The value of `key`, if the key exists. Records an error if `parse` rejects the value.
    fn parsed<T>(
        &self,
        key: &'static str,
        key_type: KeyType,
        allowed: &str,
        parse: impl FnOnce(&DeValue<'d>) -> Option<T>,
    ) -> Option<T> {
        let value = self.value(key, key_type)?;
        let parsed = parse(value.get_ref());
        if parsed.is_none() {
            self.refuse(key, value, allowed);
        }
        parsed
    }

    /// Records an error for `key` at byte `at`.
    pub(super) fn report(&self, key: &str, at: usize, message: &str) {
        let span = self.lookup(key).map(Spanned::span);
        let written = span.and_then(|span| self.document.text.get(span));
        let message = match written.and_then(|written| variable_remedy(key, written)) {
            Some(remedy) => format!("{message}; truemirror does not expand ${{...}}: {remedy}"),
            None => message.to_owned(),
        };
        self.document.report(at, self.key(key), message);
    }

    /// Records an error for `key` at its value, or at the table if the default value is the cause.
    pub(super) fn report_at_value(&self, key: &str, message: &str) {
        let at = self.lookup(key).map_or(self.at, |value| value.span().start);
        self.report(key, at, message);
    }

    /// Records `message` for each key that has not been read yet, instead of the usual message for
    /// an unknown key.
    pub(super) fn refuse_others(&self, message: &str) {
        let Some(table) = self.table else { return };

        for (name, _) in table.iter() {
            let key: &str = name.get_ref();
            let is_known = self.known.borrow().contains(&key);
            if !is_known {
                self.report(key, name.span().start, message);
            }
        }
        self.is_muted.set(true);
    }

    /// Records unknown keys. Call this after reading all known keys.
    pub(super) fn finish(self) {
        let known = self.known.borrow();
        let Some(table) = self.table else { return };

        for (name, _) in table.iter() {
            let key: &str = name.get_ref();
            if known.contains(&key) || self.is_muted.get() {
                continue;
            }
            let message = match nearest(key, &known) {
                Some(near) => format!("unknown setting; did you mean {near}?"),
                None => format!("unknown setting; allowed here: {}", known.join(", ")),
            };
            self.report(key, name.span().start, &message);
        }
    }

    fn key(&self, key: &str) -> String {
        if self.path.is_empty() {
            key.to_owned()
        } else {
            format!("{}.{key}", self.path)
        }
    }

    fn lookup(&self, key: &str) -> Option<&'d Spanned<DeValue<'d>>> {
        self.table?
            .iter()
            .find(|(name, _)| name.get_ref() == key)
            .map(|(_, value)| value)
    }

    fn value(&self, key: &'static str, key_type: KeyType) -> Option<&'d Spanned<DeValue<'d>>> {
        let mut key_types = self.document.key_types.borrow_mut();
        key_types.insert(self.key(key), key_type);

        let mut known = self.known.borrow_mut();
        if !known.contains(&key) {
            known.push(key);
        }
        self.lookup(key)
    }

    fn refuse(&self, key: &str, value: &Spanned<DeValue<'_>>, allowed: &str) {
        let found = self.document.quote(value);
        let kind = value.get_ref().type_str();
        let message = format!("found {found} ({kind}), allowed: {allowed}");
        self.report(key, value.span().start, &message);
    }
}

const SHORTEST: Duration = Duration::from_millis(1);
const LONGEST: Duration = Duration::from_secs(24 * 86_400);

fn within<F, T: TryFrom<F> + PartialOrd>(number: F, range: RangeInclusive<T>) -> Option<T> {
    T::try_from(number)
        .ok()
        .filter(|number| range.contains(number))
}

fn integer(value: &DeValue<'_>) -> Option<i64> {
    let number = value.as_integer()?;
    i64::from_str_radix(number.as_str(), number.radix()).ok()
}

fn size_bytes(value: &DeValue<'_>) -> Option<u64> {
    match value.as_str() {
        Some(text) => text
            .trim()
            .parse::<bytesize::ByteSize>()
            .ok()
            .map(|size| size.as_u64()),
        None => integer(value).and_then(|number| u64::try_from(number).ok()),
    }
}

/// A string with its quotes, or a plain number: `1` and `"1"` are different choices.
fn as_choice_name(value: &DeValue<'_>) -> Option<String> {
    match value.as_str() {
        Some(text) => Some(format!("\"{text}\"")),
        None => integer(value).map(|number| number.to_string()),
    }
}

/// The known key that is most similar to `unknown`.
fn nearest<'k>(unknown: &str, known: &[&'k str]) -> Option<&'k str> {
    const ALIKE: f64 = 0.8;
    let likeness = |name: &str| {
        let by_edits = strsim::normalized_damerau_levenshtein(unknown, name);
        let by_common_start = strsim::jaro_winkler(unknown, name) - 0.1;
        by_edits.max(by_common_start)
    };

    known
        .iter()
        .map(|name| (likeness(name), *name))
        .filter(|(likeness, _)| *likeness >= ALIKE)
        .max_by(|(left, _), (right, _)| left.total_cmp(right))
        .map(|(_, name)| name)
}

/// Shortens a message that quotes a huge value. It keeps both ends, which have the cause and the
/// remedy.
fn without_middle(text: String) -> String {
    const KEPT_AT_EACH_END: usize = 500;

    let starts = || text.char_indices().map(|(start, _)| start);
    match starts()
        .nth(KEPT_AT_EACH_END)
        .zip(starts().nth_back(KEPT_AT_EACH_END))
    {
        Some((first, last)) if first < last => {
            let (head, tail) = (text.get(..first), text.get(last..));
            format!(
                "{}...{}",
                head.unwrap_or_default(),
                tail.unwrap_or_default()
            )
        }
        _ => text,
    }
}

fn one_line(text: &str) -> String {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect::<Vec<_>>()
        .join("; ")
}
