//! Serializes a configuration as TOML text, with comments before sections and in place of omitted
//! settings. `reverse` and other commands that derive a configuration choose its content.

use toml::{Table, Value};

/// Comments in a written configuration.
#[derive(Clone, Copy, Debug, Default)]
pub struct Marks<'m> {
    /// Section names, and the comment lines that precede them.
    pub notes: &'m [(&'m str, &'m str)],
    pub fill_in: &'m [FillIn],
}

/// A key that is left out, and the comment in its place.
#[derive(Clone, Copy, Debug)]
pub struct FillIn {
    pub table: &'static str,
    pub key: &'static str,
    pub comment: &'static str,
}

/// A copy of the `[[mirror]]` table with this name; empty if there is none.
pub fn mirror_table(tables: &Table, name: &str) -> Table {
    let mirrors = tables.get("mirror").and_then(Value::as_array);
    let mut mirrors = mirrors.into_iter().flatten().filter_map(Value::as_table);
    let mirror = mirrors.find(|mirror| mirror.get("name").and_then(Value::as_str) == Some(name));
    mirror.cloned().unwrap_or_default()
}

/// The text of a configuration with one mirror. `[destination]` comes first.
pub fn written(tables: &Table, mirror: &Table, marks: &Marks<'_>) -> String {
    let mut out = String::new();
    let (first, others): (Vec<_>, Vec<_>) =
        tables.iter().partition(|(name, _)| *name == "destination");
    for (name, value) in first.into_iter().chain(others) {
        if let Value::Table(values) = value {
            write_table(&mut out, name, values, marks);
        }
    }
    write_table(&mut out, "mirror", mirror, marks);
    out
}

/// Writes a table and the tables in it.
fn write_table(out: &mut String, path: &str, values: &Table, marks: &Marks<'_>) {
    out.push('\n');
    for (_, note) in marks.notes.iter().filter(|(table, _)| *table == path) {
        out.push_str(note);
        out.push('\n');
    }
    out.push_str(&match path {
        "mirror" => "[[mirror]]\n".to_owned(),
        path => format!("[{path}]\n"),
    });

    let fill_in = marks.fill_in.iter().filter(|entry| entry.table == path);
    for (key, value) in values.iter().filter(|(_, value)| !value.is_table()) {
        if !fill_in.clone().any(|entry| entry.key == key) {
            out.push_str(&format!("{key} = {value}\n"));
        }
    }
    for entry in fill_in {
        out.push_str(entry.comment);
        out.push('\n');
    }

    for (key, value) in values {
        if let Value::Table(inner) = value {
            write_table(out, &format!("{path}.{key}"), inner, marks);
        }
    }
}
