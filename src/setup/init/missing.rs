//! When a connection attempt of `truemirror init` shows that a security setting is missing, this
//! prompts for it: a CA, a client certificate or SASL credentials. Passwords are stored in files
//! next to the configuration. `negotiation` decides what to ask for.

use std::io::Read as _;
use std::path::PathBuf;

use truemirror_security::{Store, is_encrypted_key, store_kind};

use super::files::Files;
use super::names::Peer;
use super::prompt::Prompt;
use super::security::{Keys, MECHANISMS, MissingSetting};
use super::{InitError, may_replace};

/// The security settings of one server, and the prompt that completes them.
pub(super) struct Missing<'a> {
    pub(super) peer: &'a Peer,
    /// The defaults of the prompts.
    pub(super) previous_keys: &'a Keys,
    pub(super) keys: &'a mut Keys,
    pub(super) prompt: &'a Prompt,
    pub(super) files: &'a mut Files,
}

impl Missing<'_> {
    /// Prompts for the settings that the connection is missing.
    pub(super) fn prompt_for(&mut self, missing_setting: MissingSetting) -> Result<(), InitError> {
        let name = &self.peer.name;
        match missing_setting {
            MissingSetting::Tls => self.keys.tls = true,
            MissingSetting::CaChoice => self.ask_for_ca()?,
            MissingSetting::Certificate => self.ask_for_certificate()?,
            MissingSetting::KeyPassword => self.ask_for_key_password()?,
            // The broker has not checked the username and password yet, so keep them.
            MissingSetting::Mechanism(name) if self.keys.get("username").is_some() => {
                self.keys.set("sasl_mechanism", name);
                self.ask_for_mechanism()?;
            }
            MissingSetting::Login | MissingSetting::Mechanism(_) => {
                self.ask_for_mechanism()?;
                let question = format!("Username on {name}");
                let default = self.earlier_answer(&["username"]);
                self.ask_for_key(
                    "username",
                    &question,
                    default.as_deref().or(Some("truemirror")),
                )?;
                self.ask_for_password("password_file", "Password", "password")?;
            }
        }
        Ok(())
    }

    fn ask_for_ca(&mut self) -> Result<(), InitError> {
        let name = &self.peer.name;
        let question = format!("CA certificate file for {name} (PEM), or a trust store");
        let default = self.earlier_answer(&["ca_file", "truststore_file"]);
        self.keys.remove(&["ca_file", "truststore_"]);
        let file = self.ask_for_key("ca_file", &question, default.as_deref())?;

        // The certificates in a JKS store are not encrypted.
        if store_of(&file) == Some(Store::Pkcs12) {
            self.keys.remove(&["ca_file"]);
            self.keys.set("truststore_file", &file);
            self.ask_for_password(
                "truststore_password_file",
                "Trust store password",
                "truststore-password",
            )?;
        }
        Ok(())
    }

    fn ask_for_certificate(&mut self) -> Result<(), InitError> {
        let default = self.earlier_answer(&["cert_file", "keystore_file"]);
        self.keys
            .remove(&["cert_file", "keystore_", "key_password_"]);
        let question = "Client certificate file (PEM), or a key store";
        let file = self.ask_for_key("cert_file", question, default.as_deref())?;

        if store_of(&file).is_some() {
            self.keys.remove(&["cert_file", "key_file"]);
            self.keys.set("keystore_file", &file);
            return self.ask_for_password(
                "keystore_password_file",
                "Key store password",
                "keystore-password",
            );
        }

        self.ask_for_pem_key()
    }

    /// Prompts for `[destination.takeover.tls]`: the certificate that truemirror presents to the
    /// other brokers during a takeover.
    pub(super) fn ask_for_server_certificate(&mut self) -> Result<(), InitError> {
        let question = "Certificate file for that host, trusted by the brokers (PEM)";
        self.ask_for_key("cert_file", question, None)?;
        self.ask_for_pem_key()
    }

    /// Prompts for `[destination.takeover.sasl]`: the inter-broker credentials for the time in
    /// which truemirror acts as a broker.
    pub(super) fn ask_for_broker_login(&mut self) -> Result<(), InitError> {
        self.ask_for_key("username", "Username for inter-broker authentication", None)?;
        self.ask_for_password("password_file", "Password for this user", "password")
    }

    fn ask_for_pem_key(&mut self) -> Result<(), InitError> {
        let default = self.earlier_answer(&["key_file"]);
        let key = self.ask_for_key("key_file", "Private key file (PEM)", default.as_deref())?;
        if is_encrypted_key(&PathBuf::from(key).into()) {
            self.ask_for_key_password()?;
        }
        Ok(())
    }

    fn ask_for_key_password(&mut self) -> Result<(), InitError> {
        self.ask_for_password("key_password_file", "Private key password", "key-password")
    }

    /// Returns the earlier answer for one of `keys`: the one for this cluster, or else the one for
    /// the previous cluster.
    fn earlier_answer(&self, keys: &[&str]) -> Option<String> {
        let tables = [&*self.keys, self.previous_keys].into_iter();
        let mut answers =
            tables.flat_map(|table| keys.iter().filter_map(move |key| table.get(key)));
        answers.next().map(str::to_owned)
    }

    fn ask_for_mechanism(&mut self) -> Result<(), InitError> {
        const KEY: &str = "sasl_mechanism";
        let default = [
            self.keys.get(KEY),
            self.previous_keys.get(KEY),
            Some("SCRAM-SHA-512"),
        ];
        let default = default
            .into_iter()
            .flatten()
            .find(|name| MECHANISMS.contains(name));

        let question = "SASL mechanism: SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN";
        let chosen = self.prompt.read(question, default, |answer| {
            let mut names = MECHANISMS.into_iter();
            names
                .find(|name| name.eq_ignore_ascii_case(answer))
                .ok_or_else(|| {
                    let key_prefix = &self.peer.key_prefix;
                    format!(
                        "type one of the three names; for other mechanisms, run init with \
                         {key_prefix}properties_file=FILE"
                    )
                })
        })?;
        self.keys.set(KEY, chosen);
        Ok(())
    }

    /// Prompts for the value of a key, and sets it.
    fn ask_for_key(
        &mut self,
        key: &str,
        question: &str,
        default: Option<&str>,
    ) -> Result<String, InitError> {
        let answer = self.prompt.read(question, default, |answer| {
            if answer.is_empty() {
                return Err("a value is required".to_owned());
            }
            if key.ends_with("_file") {
                std::fs::File::open(answer).map_err(|error| format!("{answer}: {error}"))?;
            }
            Ok(answer.to_owned())
        })?;
        self.keys.set(key, &answer);
        Ok(answer)
    }

    /// Stores a password in a file beside the configuration, and sets `key` to this file.
    fn ask_for_password(&mut self, key: &str, question: &str, name: &str) -> Result<(), InitError> {
        let path = self
            .files
            .password_path(&format!("{}-{name}", self.peer.file_stem));
        let password = self.prompt.password(question)?;

        if self.files.is_foreign(&path) {
            may_replace(&path, Some(self.prompt))?;
        }
        let written = self.files.write_password(&path, &password);
        written.map_err(|source| InitError::Write {
            path: path.clone(),
            source,
        })?;
        let stored = format!("  stored in {}", path.display());
        self.prompt.show(&stored)?;

        self.keys.remove(&[&key.replace("_file", "_env")]);
        self.keys.set(key, &path.to_string_lossy());
        Ok(())
    }
}

/// The kind of store in a file, by its first bytes; `None` for PEM and all else.
fn store_of(file: &str) -> Option<Store> {
    let mut start = [0; 9];
    let mut file = std::fs::File::open(file).ok()?;
    file.read_exact(&mut start).ok()?;
    store_kind(&start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_of_a_key_store_is_detected_from_its_content() {
        for (name, wanted) in [
            ("stores/trust.jks", Some(Store::Jks)),
            ("stores/ec-384.p12", Some(Store::Pkcs12)),
            ("keys/plain.pem", None),
        ] {
            let file = format!("{}/../../tests/data/{name}", env!("CARGO_MANIFEST_DIR"));
            assert_eq!(store_of(&file), wanted, "{name}");
        }
    }
}
