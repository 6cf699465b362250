//! Parses the value of `sasl.jaas.config` into a login module and its options. The caller
//! interprets the module. Errors never quote a value, because it may be a password.

use std::collections::BTreeMap;
use std::str::Chars;

use zeroize::Zeroizing;

const MALFORMED: &str = "cannot be parsed, allowed: one login module, such as MODULE required \
                         username=\"a\" password=\"b\";";

/// A login module.
pub(super) struct Jaas {
    /// Its Java class.
    pub(super) module: String,
    pub(super) options: BTreeMap<String, Zeroizing<String>>,
}

impl Jaas {
    /// Reads `MODULE FLAG NAME=VALUE ...;`. The semicolon may be missing.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        Self::parse_module(text).ok_or(MALFORMED)
    }

    fn parse_module(text: &str) -> Option<Self> {
        let (module, rest) = split_word(text)?;
        let (flag, mut rest) = split_word(rest)?;
        let flags = ["required", "requisite", "sufficient", "optional"];
        if !flags.iter().any(|known| known.eq_ignore_ascii_case(flag)) {
            return None;
        }

        let mut options = BTreeMap::new();
        while let Some((name, rest_of_text)) = split_word(rest) {
            let after_equals = skip_blanks(rest_of_text).strip_prefix('=')?;
            let (value, rest_of_text) = split_value(skip_blanks(after_equals))?;
            options.insert(name.to_owned(), value);
            rest = rest_of_text;
        }

        let rest = skip_blanks(rest);
        let is_end = skip_blanks(rest.strip_prefix(';').unwrap_or(rest)).is_empty();
        is_end.then(|| Self {
            module: module.to_owned(),
            options,
        })
    }
}

/// The text after any leading whitespace and comments.
fn skip_blanks(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let end = match text.get(..2) {
            Some("//") => "\n",
            Some("/*") => "*/",
            _ => return text,
        };
        text = text.split_once(end).map_or("", |(_, rest)| rest);
    }
}

/// The next name, and the text after it.
fn split_word(text: &str) -> Option<(&str, &str)> {
    let text = skip_blanks(text);
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && !"._-$".contains(c));
    let (word, rest_of_text) = text.split_at(end.unwrap_or(text.len()));
    (!word.is_empty()).then_some((word, rest_of_text))
}

/// The value at the start of `text`, and the text after it.
fn split_value(text: &str) -> Option<(Zeroizing<String>, &str)> {
    let mut value = Zeroizing::new(String::with_capacity(text.len()));
    let mut rest = text.chars();
    let quote = rest.next()?;
    if !matches!(quote, '"' | '\'') {
        let end = text.find(|c: char| c.is_whitespace() || c == ';');
        let (bare, rest_of_text) = text.split_at(end.unwrap_or(text.len()));
        value.push_str(bare);
        // Typographic quotes would silently become part of the password.
        return (!bare.contains(['"', '\'', '“', '”', '„', '‘', '’']))
            .then_some((value, rest_of_text));
    }

    loop {
        match rest.next()? {
            end if end == quote => return Some((value, rest.as_str())),
            '\\' => value.push(unescape(&mut rest)?),
            other => value.push(other),
        }
    }
}

/// Takes the escape that follows a backslash from `rest`. Escapes are those of Java's
/// `StreamTokenizer`.
fn unescape(rest: &mut Chars<'_>) -> Option<char> {
    Some(match rest.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        first @ '0'..='7' => {
            // An octal code is at most 377.
            let further_digits = if first <= '3' { 2 } else { 1 };
            let mut code = first.to_digit(8)?;
            for digit in rest
                .clone()
                .take(further_digits)
                .map_while(|c| c.to_digit(8))
            {
                code = (code << 3) | digit;
                rest.next();
            }
            char::from_u32(code)?
        }
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_module_is_read_as_kafka_reads_it() {
        for (text, wanted) in [
            (r#"a.B required u="x" p="y z;";"#, Some("a.B p>y z; u>x")),
            ("a.B REQUIRED\n u = 'x\"' p=y-1 ;", Some("a.B p>y-1 u>x\"")),
            (r#"B optional u="x"p="""#, Some("B p> u>x")),
            (r#"B required p="\\\"\t\101\q";"#, Some("B p>\\\"\tAq")),
            (r#"B /* c */ required p="//"; // d"#, Some("B p>//")),
            ("B required;", Some("B")),
            (r#"B u="x";"#, None),
            (r#"B required p="x;"#, None),
            (r#"B required p="x"y";"#, None),
            ("B required p=“x”;", None),
            ("B required p;", None),
            ("B required; C required;", None),
            ("", None),
        ] {
            let found = Jaas::parse(text).ok().map(|jaas| {
                let options = jaas.options.iter();
                let options = options.map(|(name, value)| format!("{name}>{}", value.as_str()));
                let words: Vec<_> = [jaas.module.clone()].into_iter().chain(options).collect();
                words.join(" ")
            });
            assert_eq!(found.as_deref(), wanted, "{text}");
        }
    }
}
