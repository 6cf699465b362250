//! The settings of a login with Kerberos, from the security table and from a JAAS line. Must not
//! read the keytab.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::client_settings::Settings;
use crate::document::Section;
use crate::{Location, Login, Sasl, SecretSource};

const SERVICE: &str = "kafka";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keytab {
    pub file: PathBuf,
    /// The first part of the brokers' principals.
    pub service: String,
    /// Empty: the KDCs of `krb5.conf`.
    pub kdcs: Vec<String>,
}

impl Keytab {
    /// [`Sasl`] is released, and has no variant for Kerberos. So the keytab stands in the place of
    /// a password.
    fn login(self, username: String) -> Sasl {
        Sasl::Plain(Login {
            username,
            password: SecretSource::File(Location::Keytab(self).into_path()),
        })
    }
}

pub(crate) fn from_table(section: &Section<'_>, is_chosen: bool) -> Option<Sasl> {
    if is_chosen {
        section.require("kerberos_principal", "\"truemirror@EXAMPLE.ORG\"");
        section.require(
            "kerberos_keytab_file",
            "\"/etc/truemirror/truemirror.keytab\"",
        );
    }
    section.only_if(
        is_chosen,
        "has no effect without sasl_mechanism = \"GSSAPI\"",
        || {
            let principal = section.optional_text("kerberos_principal");
            let file = section.optional_text("kerberos_keytab_file");
            let service = section.text("kerberos_service_name", SERVICE).text;
            let kdcs = section
                .texts("kerberos_kdcs", &[])
                .into_iter()
                .map(|one| one.text)
                .collect();
            Some(
                Keytab {
                    file: file?.text.into(),
                    service,
                    kdcs,
                }
                .login(principal?.text),
            )
        },
    )?
}

pub(crate) fn from_properties(settings: &mut Settings<'_>) -> Option<Sasl> {
    const REMEDY: &str = "Kerberos needs keyTab and principal in sasl.jaas.config; truemirror \
                          reads no ticket cache and no JAAS file";
    for option in [
        "useKeyTab",
        "storeKey",
        "doNotPrompt",
        "useTicketCache",
        "renewTGT",
        "renewTicket",
        "refreshKrb5Config",
        "client",
    ] {
        settings.take(&[&format!("jaas:{option}")]);
    }
    let service = settings.take(&["sasl.kerberos.service.name", "jaas:serviceName"]);
    let file = settings.require(&["sasl.kerberos.keytab", "jaas:keyTab"], REMEDY);
    let principal = settings.require(&["sasl.kerberos.principal", "jaas:principal"], REMEDY);
    let service = service.as_ref().map_or(SERVICE, |one| &one.text).to_owned();
    Some(
        Keytab {
            file: file?.text.trim_start_matches("file:").into(),
            service,
            kdcs: Vec::new(),
        }
        .login(principal?.text.as_str().to_owned()),
    )
}
