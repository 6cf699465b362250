//! Converts the `ssl.*` settings of a Kafka client properties file into truemirror's TLS settings.
//! It accepts the names of both the Java client and librdkafka.

use super::take_one_of;
use crate::client_settings::{HOSTNAME_VERIFICATION, Setting, Settings};
use crate::location::Location;
use crate::security::{ClientTls, Identity};

pub(super) fn read_tls(settings: &mut Settings<'_>) -> ClientTls {
    let protocols = ["TLS", "SSL", "TLSv1.2", "TLSv1.3"];
    take_one_of(settings, &["ssl.protocol"], &protocols);

    let offers_tls_1_2 = enables_tls_1_2(settings);

    take_one_of(
        settings,
        &["enable.ssl.certificate.verification"],
        &["true"],
    );

    // An empty path would fall back to the system's CAs.
    settings.refuse_empty("ssl.truststore.location", "the path of a trust store");

    // Java disables host name verification with an empty value, and librdkafka with "none".
    let verify_hostname = !settings.has(HOSTNAME_VERIFICATION)
        || take_one_of(settings, &[HOSTNAME_VERIFICATION], &["https", "none"]).as_deref()
            == Some("https");
    ClientTls {
        ca_file: read_trust(settings, &[""], "ssl.ca"),
        identity: read_identity(settings),
        verify_hostname,
        offers_tls_1_2,
    }
}

/// Whether to offer TLS 1.2. TLS 1.3 is always offered, and versions before 1.2 never are.
fn enables_tls_1_2(settings: &mut Settings<'_>) -> bool {
    let Some(versions) = settings.take(&["ssl.enabled.protocols"]) else {
        return true;
    };
    let has = |wanted| versions.text.split(',').any(|item| item.trim() == wanted);

    if !has("TLSv1.2") && !has("TLSv1.3") {
        settings.refuse_value(&versions, "a list with TLSv1.2 or TLSv1.3");
    }
    has("TLSv1.2")
}

/// The location of the trusted certificates. Java's settings begin with one of `starts`, and
/// librdkafka's with `stem`.
pub(super) fn read_trust(
    settings: &mut Settings<'_>,
    starts: &[&str],
    stem: &str,
) -> Option<Location> {
    let mut take = |java: &str, librdkafka: Option<&str>| {
        let names = starts
            .iter()
            .map(|start| format!("{start}ssl.truststore.{java}"));
        let names: Vec<_> = names
            .chain(librdkafka.map(|end| format!("{stem}.{end}")))
            .collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        settings.take(&names)
    };
    // "probe" tells librdkafka to use the system's CAs.
    let file = take("location", Some("location")).filter(|file| file.text.as_str() != "probe");
    let pem = take("certificates", Some("pem"));
    let password = take("password", None);
    let kind = take("type", None);
    check_store_type(settings, kind);
    file_or_pem(settings, file, password, pem)
}

/// Only validates the declared type. The actual type is detected from the store's content.
fn check_store_type(settings: &mut Settings<'_>, kind: Option<Setting>) {
    let is_known = |kind: &Setting| {
        matches!(
            kind.text.to_ascii_uppercase().as_str(),
            "JKS" | "PKCS12" | "PEM"
        )
    };
    if let Some(kind) = kind.filter(|kind| !is_known(kind)) {
        settings.refuse_value(&kind, "JKS, PKCS12 or PEM");
    }
}

/// The location of either a file with its password, or PEM text inside the properties file.
fn file_or_pem(
    settings: &mut Settings<'_>,
    file: Option<Setting>,
    password: Option<Setting>,
    pem: Option<Setting>,
) -> Option<Location> {
    let Some(file) = file else {
        return pem.map(Setting::into_location);
    };

    if let Some(pem) = &pem {
        settings.refuse_both(&file, pem);
    }

    // Reject a path that contains another setting. A stray backslash at the end of the line appends
    // the next line, which may be a secret, and later errors would print it as part of the path.
    let has = |part: &str| file.text.contains(part);
    let has_setting = has("=") && ["ssl.", "sasl.", "password"].into_iter().any(has);
    if has_setting || has("-----BEGIN") || has("\0") {
        let message = "contains more than a file path; look for a backslash at the end of its line";
        settings.refuse(&file, message);
    }

    let password = password.map(Setting::into_secret);
    Some(Location::store(file.text.as_str().into(), password))
}

fn read_identity(settings: &mut Settings<'_>) -> Option<Identity> {
    const CHAIN: &str = "ssl.keystore.certificate.chain";
    const KEY: &str = "ssl.keystore.key";

    let kind = settings.take(&["ssl.keystore.type"]);
    check_store_type(settings, kind);
    let key_password = settings
        .take(&["ssl.key.password"])
        .map(Setting::into_secret);
    let store_password = settings.take(&["ssl.keystore.password"]);
    let store = settings.take(&["ssl.keystore.location"]);
    let cert_file = settings.take(&["ssl.certificate.location"]);
    let cert_pem = settings.take(&[CHAIN, "ssl.certificate.pem"]);
    let key_file = settings.take(&["ssl.key.location"]);
    let key_pem = settings.take(&[KEY, "ssl.key.pem"]);

    let (cert_file, key_file) = if store.is_some() {
        let other = cert_file.or(cert_pem).or(key_file).or(key_pem);
        let store = file_or_pem(settings, store, store_password, other);
        (store.clone(), store)
    } else {
        let cert_file = file_or_pem(settings, cert_file, None, cert_pem);
        (cert_file, file_or_pem(settings, key_file, None, key_pem))
    };

    match (&cert_file, &key_file) {
        (Some(_), None) => {
            settings.report_missing(KEY, "a certificate needs it, or ssl.key.location");
        }
        (None, Some(_)) => {
            settings.report_missing(CHAIN, "a key needs it, or ssl.certificate.location");
        }
        _ => {}
    }

    Some(Identity {
        cert_file: cert_file?,
        key_file: key_file?,
        key_password,
    })
}
