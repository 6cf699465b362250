//! Edits the text of a configuration file by the names of its settings. An edit takes effect
//! whatever the layout of the file is, and truemirror rejects a name that it does not know.

use toml_edit::{Array, DocumentMut, Item, Table, Value};

/// A name is a path such as `mirror.topics.prefix`, in which `mirror` is the first `[[mirror]]`.
pub trait Settings {
    /// Adds the setting, or changes its value.
    #[must_use]
    fn set(&self, name: &str, value: impl Into<Value>) -> String;

    /// Sets a list of strings.
    #[must_use]
    fn set_list(&self, name: &str, items: &[&str]) -> String {
        self.set(name, Array::from_iter(items.iter().copied()))
    }

    /// Sets `bootstrap_servers` in the table of a cluster. Commas separate the `addresses`.
    #[must_use]
    fn set_servers(&self, cluster: &str, addresses: &str) -> String {
        let name = format!("{cluster}.bootstrap_servers");
        self.set(&name, Array::from_iter(addresses.split(',')))
    }

    /// Applies each of the `key = value` lines to this table.
    #[must_use]
    fn set_lines(&self, table: &str, lines: &str) -> String;

    /// Removes a setting or a table. Panics if the file does not have it.
    #[must_use]
    fn unset(&self, name: &str) -> String;

    fn has(&self, name: &str) -> bool;
}

impl Settings for str {
    fn set(&self, name: &str, value: impl Into<Value>) -> String {
        let mut file = parse(self);
        let (table, key) = locate(&mut file, name);
        table.insert(key, Item::Value(value.into()));
        file.to_string()
    }

    fn set_lines(&self, table: &str, lines: &str) -> String {
        let lines = parse(lines);
        let has_header = |item: &Item| item.as_table().is_some_and(|table| !table.is_dotted());
        assert!(
            !lines.iter().any(|(_, item)| has_header(item)),
            "expected lines without a table header:\n{lines}"
        );

        let mut text = self.to_owned();
        for (path, value) in lines.get_values() {
            let path: Vec<_> = path.iter().map(|key| key.get()).collect();
            text = text.set(&format!("{table}.{}", path.join(".")), value.clone());
        }
        text
    }

    fn has(&self, name: &str) -> bool {
        let mut file = parse(self);
        let (table, key) = locate(&mut file, name);
        table.contains_key(key)
    }

    fn unset(&self, name: &str) -> String {
        let mut file = parse(self);
        let (table, key) = locate(&mut file, name);
        assert!(table.remove(key).is_some(), "{name} is not set in:\n{self}");
        file.to_string()
    }
}

/// The tables of the file's mirror under another name, to be appended to the file.
pub fn mirror_as(file: &str, name: &str) -> String {
    let mut copy = parse(&file.set("mirror.name", name));
    copy.retain(|key, _| key == "mirror");
    copy.to_string()
}

/// Replaces a placeholder, such as an address in an example of the manual. Panics if the text does
/// not have it.
#[must_use]
pub fn fill_in(text: &str, placeholder: &str, value: &str) -> String {
    assert!(text.contains(placeholder), "no {placeholder} in:\n{text}");
    text.replace(placeholder, value)
}

fn parse(text: &str) -> DocumentMut {
    text.parse()
        .unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Returns the table of a setting, and its key in that table. Creates the missing tables.
fn locate<'f, 'n>(file: &'f mut Table, name: &'n str) -> (&'f mut Table, &'n str) {
    let Some((head, rest)) = name.split_once('.') else {
        return (file, name);
    };

    // Without a header, a new table cannot capture the lines that a test appends to the file.
    let mut dotted = Table::new();
    dotted.set_dotted(true);
    match file.entry(head).or_insert(Item::Table(dotted)) {
        Item::Table(table) => locate(table, rest),
        Item::ArrayOfTables(tables) => locate(tables.get_mut(0).unwrap(), rest),
        other => panic!("{head} is not a table: {other}"),
    }
}
