//! Handles `${...}` placeholders in values. truemirror resolves them in Kafka properties files, but
//! not in its own TOML file, where it suggests an alternative instead. The suggestions never quote
//! a value.

use super::placeholders::resolve;
use super::properties::Properties;

/// Resolves the placeholders in a non-secret value of `properties`. If that fails, the value is
/// returned unchanged.
pub fn resolved(value: &str, properties: &Properties) -> String {
    match resolve(value, properties) {
        Ok(resolved) => resolved.text.trim().to_owned(),
        Err(_) => value.to_owned(),
    }
}

/// What to do instead, if the value of `key` contains `${NAME}`. `key` is the bare name, without
/// its tables.
pub fn variable_remedy(key: &str, value: &str) -> Option<String> {
    let (_, rest) = value.split_once("${")?;
    if !rest.contains('}') {
        return None;
    }

    let stem = key.trim_end_matches("_file").trim_end_matches("_env");
    Some(match key {
        _ if stem.ends_with("password") || ["oauth_client_secret", "token"].contains(&stem) => {
            format!("set {stem}_env to the name of the variable, without ${{}}")
        }
        "username" => "write the name itself, or use properties_file, in which ${env:NAME} is \
                       replaced"
            .to_owned(),
        "broker_id" => "remove this setting, and set the variable TRUEMIRROR_BROKER_ID".to_owned(),
        "member_id" => {
            "remove this setting, and set the variable TRUEMIRROR_BROKER_ID or rely on the host \
             name"
                .to_owned()
        }
        "level" => "remove this setting, and set the variable RUST_LOG".to_owned(),
        _ => "write the value itself, or fill in the file before the start, such as with envsubst"
            .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_in_toml_gets_a_hint_about_what_to_use_instead() {
        for (key, value, wanted) in [
            ("password_file", "${P}", Some("set password_env ")),
            ("password_env", "${P}", Some("set password_env ")),
            ("key_password_file", "/${P}", Some("set key_password_env ")),
            ("token_file", "${P}", Some("set token_env ")),
            ("username", "${U}", Some("properties_file")),
            ("broker_id", "${ID}", Some("TRUEMIRROR_BROKER_ID")),
            ("ca_file", "${HOME}/ca.pem", Some("write the value itself")),
            ("username", "$ConnectionString", None),
            ("client_id", "a}${b", None),
        ] {
            match (variable_remedy(key, value), wanted) {
                (Some(found), Some(wanted)) => assert!(found.contains(wanted), "{found}"),
                (found, wanted) => assert_eq!(found.as_deref(), wanted, "{key}"),
            }
        }
    }
}
