//! Parses the Kerberos (GSSAPI) settings, either from a TOML security table or from a Kafka
//! client's properties file. It only records the path of the keytab, and does not read it.

use std::path::PathBuf;

use crate::client_settings::Settings;
use crate::document::Section;

const DEFAULT_SERVICE: &str = "kafka";
pub(crate) const KDCS: &str = "kerberos_kdcs";

/// A principal, and the keytab with its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosLogin {
    pub principal: String,
    pub keytab: Keytab,
}

/// A keytab, and the settings for obtaining service tickets for the brokers with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keytab {
    pub file: PathBuf,
    /// The first part of the brokers' principals.
    pub service: String,
    /// If empty, the KDCs in `krb5.conf` are used.
    pub kdcs: Vec<String>,
}

/// Reads the `kerberos_*` settings. They are errors unless `is_gssapi` is true.
pub(crate) fn from_table(section: &Section<'_>, is_gssapi: bool) -> Option<KerberosLogin> {
    const NEEDS_GSSAPI: &str = "has no effect without sasl_mechanism = \"GSSAPI\"";

    if is_gssapi {
        section.require("kerberos_principal", "\"truemirror@EXAMPLE.ORG\"");
        section.require(
            "kerberos_keytab_file",
            "\"/etc/truemirror/truemirror.keytab\"",
        );
    }
    section.only_if(is_gssapi, NEEDS_GSSAPI, || read_keys(section))?
}

fn read_keys(section: &Section<'_>) -> Option<KerberosLogin> {
    let principal = section.optional_text("kerberos_principal");
    let file = section.optional_text("kerberos_keytab_file");
    let service = section.text("kerberos_service_name", DEFAULT_SERVICE).text;
    let kdcs = read_kdcs(section);

    Some(KerberosLogin {
        principal: principal?.text,
        keytab: Keytab {
            file: file?.text.into(),
            service,
            kdcs,
        },
    })
}

pub(crate) fn read_kdcs(section: &Section<'_>) -> Vec<String> {
    let kdcs = section.texts(KDCS, &[]);
    kdcs.into_iter().map(|kdc| kdc.text).collect()
}

/// Returns the path in a keytab name. As in Java, the name may have a `FILE:` prefix.
fn keytab_path(name: &str) -> PathBuf {
    match name.split_once(':') {
        Some((kind, path)) if kind.eq_ignore_ascii_case("FILE") => path.into(),
        _ => name.into(),
    }
}

pub(crate) fn from_properties(settings: &mut Settings<'_>) -> Option<KerberosLogin> {
    const REMEDY: &str = "Kerberos needs keyTab and principal in sasl.jaas.config; truemirror does \
                          not read ticket caches or JAAS files";

    // These options of Java's login module make no difference when authenticating with a keytab.
    for option in [
        "useKeyTab",
        "storeKey",
        "doNotPrompt",
        "useTicketCache",
        "ticketCache",
        "isInitiator",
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
    let service = service
        .as_ref()
        .map_or(DEFAULT_SERVICE, |service| &service.text);

    Some(KerberosLogin {
        principal: principal?.text.as_str().to_owned(),
        keytab: Keytab {
            file: keytab_path(&file?.text),
            service: service.to_owned(),
            kdcs: Vec::new(),
        },
    })
}
