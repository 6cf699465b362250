//! Prompts for the security keys that a connection lacks, and stores typed passwords. Must not connect.

use super::files::Files;
use super::prompt::Prompt;
use super::security::{Keys, MECHANISMS, MissingSetting};
use super::{InitError, may_replace};
use crate::kafka::cluster::Side;

/// The keys of one cluster, and the prompt that completes them.
pub(super) struct Missing<'a> {
    pub(super) side: Side,
    /// The defaults of the prompts.
    pub(super) like: &'a Keys,
    pub(super) keys: &'a mut Keys,
    pub(super) prompt: &'a Prompt,
    pub(super) files: &'a mut Files,
}

impl Missing<'_> {
    /// Prompts for the keys that a connection lacks.
    pub(super) fn prompt_for(&mut self, missing_setting: MissingSetting) -> Result<(), InitError> {
        let side = self.side;
        match missing_setting {
            MissingSetting::Tls => self.keys.tls = true,
            MissingSetting::Authority => {
                let question =
                    format!("File with the authority of the {side}'s certificates (PEM)");
                self.read("ca_file", &question, None)?;
            }
            MissingSetting::Certificate => {
                self.read("cert_file", "File with our certificate (PEM)", None)?;
                let key = self.read("key_file", "File with its key (PEM)", None)?;
                if std::fs::read_to_string(key).is_ok_and(|text| text.contains("ENCRYPTED")) {
                    let name = format!("{side}-key-password");
                    self.password("key_password_file", "Password of the key", &name)?;
                }
            }
            // The broker has not looked at the user and the password yet.
            MissingSetting::Mechanism(name) if self.keys.get("username").is_some() => {
                self.keys.set("sasl_mechanism", name);
                self.mechanism()?;
            }
            MissingSetting::Login | MissingSetting::Mechanism(_) => {
                self.mechanism()?;
                let question = format!("User at the {side}");
                self.read("username", &question, Some("truemirror"))?;
                self.password("password_file", "Password", &format!("{side}-password"))?;
            }
        }
        Ok(())
    }

    fn mechanism(&mut self) -> Result<(), InitError> {
        const KEY: &str = "sasl_mechanism";
        let known = [
            self.keys.get(KEY),
            self.like.get(KEY),
            Some("SCRAM-SHA-512"),
        ];
        let known = known
            .into_iter()
            .flatten()
            .find(|name| MECHANISMS.contains(name));
        let question = "SASL mechanism: SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN";
        let chosen = self.prompt.read(question, known, |answer| {
            let mut names = MECHANISMS.into_iter();
            names.find(|name| name.eq_ignore_ascii_case(answer)).ok_or_else(|| {
                let flag = format!("--{}-security", self.side);
                format!("type one of the three names; for another login start init with {flag} properties_file=FILE")
            })
        })?;
        self.keys.set(KEY, chosen);
        Ok(())
    }

    /// Prompts for the value of a key, and sets it.
    fn read(
        &mut self,
        key: &str,
        question: &str,
        usual: Option<&str>,
    ) -> Result<String, InitError> {
        let known = [self.keys.get(key), self.like.get(key), usual];
        let known = known.into_iter().flatten().next();
        let answer = self.prompt.read(question, known, |answer| {
            if answer.is_empty() {
                return Err("an answer is needed".to_owned());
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
    fn password(&mut self, key: &str, question: &str, name: &str) -> Result<(), InitError> {
        let place = self.files.place(name);
        let password = self.prompt.password(question)?;
        if self.files.is_foreign(&place) {
            may_replace(&place, Some(self.prompt))?;
        }
        let written = self.files.write_password(&place, &password);
        written.map_err(|source| InitError::Write {
            path: place.clone(),
            source,
        })?;
        let stored = format!("  stored in {}", place.display());
        self.prompt.show(&stored)?;
        self.keys.remove(&key.replace("_file", "_env"));
        self.keys.set(key, &place.to_string_lossy());
        Ok(())
    }
}
