//! Resolves the placeholders of Kafka's config providers in a properties file: `${env:NAME}`,
//! `${file:PATH:KEY}` and `${dir:PATH:NAME}`. Errors never quote a resolved value, because it may
//! be a secret.

use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use super::files::read_value;
use super::properties::Properties;

/// The size limit for a file that `${dir:...}` refers to.
const LARGEST_BYTES: usize = 1 << 20;

/// A value without placeholders.
#[derive(Default)]
pub(super) struct Resolved {
    pub(super) text: Zeroizing<String>,
    /// The files that the placeholders name.
    pub(super) files: Vec<PathBuf>,
}

/// Resolves the placeholders in `value`, once. `properties` can declare providers under other
/// names. As in Kafka, a placeholder of an unknown provider is plain text: a password may look like
/// one.
pub(super) fn resolve(value: &str, properties: &Properties) -> Result<Resolved, String> {
    let mut resolved = Resolved::default();
    let mut rest = value;
    while let Some((before, rest_of_text)) = rest.split_once("${") {
        resolved.text.push_str(before);
        match rest_of_text.split_once('}') {
            Some((inner, after)) if append(inner, properties, &mut resolved)? => rest = after,
            _ => {
                resolved.text.push_str("${");
                rest = rest_of_text;
            }
        }
    }
    resolved.text.push_str(rest);
    Ok(resolved)
}

/// Appends the value of `${inner}`. Returns false if that is not a placeholder.
fn append(inner: &str, properties: &Properties, resolved: &mut Resolved) -> Result<bool, String> {
    let Some((provider, argument)) = inner.split_once(':') else {
        return Ok(false);
    };

    let class = properties.get(&format!("config.providers.{provider}.class"));
    let class = class.and_then(|class| class.rsplit('.').next());
    let split_argument = |form: &str| {
        let parts = argument.split_once(':');
        parts.ok_or_else(|| {
            format!("has an incomplete placeholder, allowed: ${{{provider}:{form}}}")
        })
    };

    match (class, provider) {
        (Some("EnvVarConfigProvider"), _) | (None, "env") => {
            let name = argument.strip_prefix(':').unwrap_or(argument);
            let value = std::env::var(name).map(Zeroizing::new);
            let value = value.map_err(|_| format!("the environment variable {name} is not set"))?;
            resolved.text.push_str(&value);
        }

        (Some("FileConfigProvider"), _) | (None, "file") => {
            let (path, key) = split_argument("PATH:KEY")?;
            let other = Properties::read(Path::new(path)).map_err(|error| error.to_string())?;
            let value = other.get(key);
            let value = value.ok_or_else(|| format!("{path} has no key {key}"))?;
            resolved.text.push_str(value);
            resolved.files.push(path.into());
        }

        (Some("DirectoryConfigProvider"), _) | (None, "dir" | "directory") => {
            let (directory, name) = split_argument("DIRECTORY:FILE")?;
            let path = Path::new(directory).join(name);
            let text = read_value(&path, LARGEST_BYTES)
                .map_err(|cause| format!("{} cannot be read: {cause}", path.display()))?;
            resolved.text.push_str(&text);
            resolved.files.push(path);
        }
        (Some(_), _) => {
            return Err(format!(
                "needs config.providers.{provider}.class, which truemirror does not support, \
                 allowed: Kafka's EnvVarConfigProvider, FileConfigProvider or \
                 DirectoryConfigProvider"
            ));
        }
        (None, _) => return Ok(false),
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_resolved_once_or_rejected_with_the_cause() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("other"), "key = ${env:PATH}\n").unwrap();
        std::fs::write(dir.path().join("password"), "hunter2\n").unwrap();
        let declared = "config.providers.secrets.class=org.apache.kafka.common.config.provider.\
                        FileConfigProvider\nconfig.providers.vault.class=com.example.VaultProvider";
        let properties = Properties::parse(declared).unwrap();
        let path = std::env::var("PATH").unwrap();
        for (value, wanted) in [
            ("${env:PATH}", Ok(path.as_str())),
            ("a${file:DIR/other:key}b", Ok("a${env:PATH}b")),
            ("${secrets:DIR/other:key}", Ok("${env:PATH}")),
            ("${x ${dir:DIR:password}}", Ok("${x hunter2}")),
            ("${a}${b:c}${", Ok("${a}${b:c}${")),
            ("${env:TRUEMIRROR_NO_SUCH}", Err("NO_SUCH is not set")),
            ("${file:DIR/other:absent}", Err("other has no key absent")),
            ("${file:DIR/absent:key}", Err("absent cannot be read")),
            ("${file:DIR/other}", Err("allowed: ${file:PATH:KEY}")),
            ("${vault:a:b}", Err("config.providers.vault.class")),
        ] {
            let value = value.replace("DIR", dir.path().to_str().unwrap());
            let found = resolve(&value, &properties).map(|found| found.text.as_str().to_owned());
            match (found, wanted) {
                (Err(found), Err(wanted)) => assert!(found.contains(wanted), "{found}"),
                (found, wanted) => assert_eq!(found.ok().as_deref(), wanted.ok(), "{value}"),
            }
        }
    }
}
