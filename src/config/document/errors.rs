//! The errors in a configuration file, each with its position, and how they are printed.

use std::fmt;

/// One error of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// Path of the file.
    pub file: String,
    /// Line and column, both 1-based, if known.
    pub place: Option<(usize, usize)>,
    /// The full dotted key, such as `mirror.fetch.max_wait`. Empty if the error concerns the whole
    /// file.
    pub key: String,
    /// The found value and the allowed values.
    pub message: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file)?;
        if let Some((line, column)) = self.place {
            write!(f, ":{line}:{column}")?;
        }
        if !self.key.is_empty() {
            write!(f, ": {}", self.key)?;
        }
        write!(f, ": {}", self.message)
    }
}

/// All errors of a configuration file, in file order. Never empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigErrors {
    /// The errors.
    pub faults: Vec<ConfigError>,
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<_> = self.faults.iter().map(ConfigError::to_string).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl ConfigErrors {
    /// A single error that concerns the whole file.
    pub fn whole_file(file: &str, message: String) -> Self {
        Self {
            faults: vec![ConfigError {
                file: file.to_owned(),
                place: None,
                key: String::new(),
                message,
            }],
        }
    }
}
