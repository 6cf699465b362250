//! `truemirror init` finds a server's security settings (`Keys`) by trial. After each failed
//! connection, this adjusts them, either automatically (enabling TLS, choosing a SASL mechanism) or
//! by prompting the operator. The caller makes the connection attempts.

use truemirror_config::Security;
use truemirror_domain::error_chain::chain;
use truemirror_kafka::cluster::ClusterError;
use truemirror_terminal::stdin::StdinError;

use super::InitError;
use super::files::Files;
use super::missing::Missing;
use super::names::Peer;
use super::prompt::Prompt;
use super::security::{Keys, MissingSetting, missing_setting};

pub(super) struct Negotiation<'a> {
    pub(super) keys: Keys,
    peer: Peer,
    /// The defaults of the prompts.
    previous_keys: &'a Keys,
    /// The error of the plaintext attempt, while TLS is only a guess.
    before_tls: Option<ClusterError>,
}

pub(super) enum Next {
    TryAgain,
    /// No other setting would help. In a terminal, the operator has already seen the reason.
    OtherAddress {
        reason: String,
    },
}

impl<'a> Negotiation<'a> {
    pub(super) const fn new(peer: Peer, keys: Keys, previous_keys: &'a Keys) -> Self {
        Self {
            keys,
            peer,
            previous_keys,
            before_tls: None,
        }
    }

    /// The settings for the next try.
    pub(super) fn security(&self) -> Result<Security, InitError> {
        let argument = self.peer.key_prefix.trim_end_matches([' ', '.']);
        self.keys.security(argument).map_err(|errors| {
            if self.keys.properties_file().is_none() {
                return errors.into();
            }

            // Errors in a properties file have no position among the arguments, so report them
            // differently.
            let name = &self.peer.name;
            let faults = errors.faults.iter();
            let lines =
                faults.map(|fault| format!("security of {name}: {}: {}", fault.key, fault.message));
            InitError::Import(lines.collect::<Vec<_>>().join("\n"))
        })
    }

    /// Adjusts the settings after a failed connection, and says what to try next. Without a
    /// terminal, a missing setting that only the operator can supply is an error.
    pub(super) fn after_failure(
        &mut self,
        error: ClusterError,
        prompt: Option<&Prompt>,
        files: &mut Files,
    ) -> Result<Next, InitError> {
        // The error message can name the files of these settings. In a terminal they are left out:
        // `init` itself has just created the password file, so its name means nothing to the
        // operator.
        let security = match prompt {
            Some(_) => Security::default(),
            None => self.security()?,
        };

        // First try what needs no input from the operator.
        let missing_setting = missing_setting(&error, &self.keys);
        if missing_setting == Some(MissingSetting::Tls) {
            self.keys.tls = true;
            self.before_tls = Some(error);
            return Ok(Next::TryAgain);
        }
        let mut plain_error = self.before_tls.take();
        if missing_setting.is_some() {
            // The server understood the TLS attempt, so the guess was right.
            plain_error = None;
        } else if plain_error.is_some() {
            // TLS did not help either.
            self.keys.tls = false;
        }
        if adapt_login(&mut self.keys, missing_setting) {
            return Ok(Next::TryAgain);
        }

        let error = error.with_label(&self.peer.name, &security);
        let reason = self.failure_text(&error, plain_error.as_ref());
        let Some(prompt) = prompt else {
            let Some(setting) = missing_setting else {
                return Ok(Next::OtherAddress { reason });
            };
            let remedy = format!("; try {}", setting.remedy(&self.peer.key_prefix));
            return Err(InitError::Unreachable { reason, remedy });
        };
        prompt.show(&format!("  {reason}"))?;

        let may_use_file = (missing_setting.is_some() && self.keys.is_empty())
            || self.keys.properties_file().is_some();
        if may_use_file && self.ask_for_properties_file(prompt)? {
            return Ok(Next::TryAgain);
        }
        let Some(setting) = missing_setting else {
            return Ok(Next::OtherAddress { reason });
        };

        let mut missing = Missing {
            peer: &self.peer,
            previous_keys: self.previous_keys,
            keys: &mut self.keys,
            prompt,
            files,
        };
        missing.prompt_for(setting)?;
        Ok(Next::TryAgain)
    }

    /// Prompts for a valid `client.properties`, and uses it. False if the operator has no such
    /// file.
    pub(super) fn ask_for_properties_file(&mut self, prompt: &Prompt) -> Result<bool, StdinError> {
        let question = format!(
            "A client.properties for {}, with truemirror's credentials",
            self.peer.name
        );
        let answer = prompt.optional(&question, |file| {
            let keys = Keys::new(&[("properties_file".to_owned(), file.to_owned())]);
            keys.security(file).map_err(|errors| errors.to_string())?;
            Ok(keys)
        })?;

        let Some(keys) = answer else {
            return Ok(false);
        };
        self.keys = keys;
        Ok(true)
    }

    /// Describes a failed connection. `plain_error` is the error of an earlier try without TLS.
    fn failure_text(&self, error: &ClusterError, plain_error: Option<&ClusterError>) -> String {
        let name = &self.peer.name;
        let reason = match (error.kind(), plain_error) {
            (ClusterError::ClosedAtOnce { .. }, _) => format!("{name} requires authentication"),
            (error, Some(plain)) => format!(
                "{name}: {}\n  a second attempt with TLS also failed: {}",
                cause(plain),
                cause(error)
            ),
            (_, None) => chain(error).to_string(),
        };

        match self.keys.properties_file() {
            Some(file) => format!("{reason}\n  the security settings of {name} are in {file}"),
            None => reason,
        }
    }
}

/// Returns the error's text without "source" or "destination", because the caller has a better name
/// for the cluster.
fn cause(error: &ClusterError) -> String {
    match error {
        ClusterError::Connect { source, .. } => chain(source.decisive()).to_string(),
        ClusterError::Request { source, .. } => chain(source).to_string(),
        _ => chain(error).to_string(),
    }
}

/// Enables SASL, or the mechanism that the broker asks for. Returns true if another attempt is then
/// worthwhile without a prompt.
fn adapt_login(keys: &mut Keys, missing_setting: Option<MissingSetting>) -> bool {
    match missing_setting {
        Some(MissingSetting::Mechanism(name)) if keys.get("sasl_mechanism").is_none() => {
            keys.set("sasl_mechanism", name);
            true
        }
        Some(MissingSetting::Login) if keys.is_protocol_unknown() && !keys.login => {
            keys.login = true;
            // The credentials may already have been given, for another protocol.
            keys.get("username").is_some()
        }
        _ => false,
    }
}
