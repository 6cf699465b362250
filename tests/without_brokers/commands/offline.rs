//! Tests `check --offline`, which validates the configuration file, the files that it refers to and
//! their permissions, without connecting to any server.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

const LOGIN: &str = "protocol = 'SASL_PLAINTEXT'\nsasl_mechanism = 'PLAIN'\nusername = 'u'";
const SOURCE: &str = "[mirror.source.security]";

/// Checks a file that ends with `tables`, and proves that no server was called.
fn assert_checked(dir: &Path, tables: &str, site: &str, code: i32, part: &str) {
    let servers = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [eu, us] = servers.each_ref().map(|port| port.local_addr().unwrap());
    let text = format!(
        "[destination]\nname = 'us'\nbootstrap_servers = '{us}'\n\
         [[mirror]]\nname = 'm'\ntopics.include = 't'\n\
         [mirror.source]\nname = 'eu'\nbootstrap_servers = '{eu}'\n{tables}"
    );
    fs::write(dir.join("t.toml"), text.replace("SERVER", &us.to_string())).unwrap();

    let output = Command::new(env!("CARGO_BIN_EXE_truemirror"))
        .args(["check", "--offline", "--config", "t.toml"])
        .env("TRUEMIRROR_SITE", site)
        .env("KRB5_CONFIG", "krb5.conf")
        .env_remove("MAINPID")
        .current_dir(dir)
        .output()
        .unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{tables}\n{said}");
    assert!(said.contains(part), "{tables}\n{said}");

    for server in servers {
        server.set_nonblocking(true).unwrap();
        assert_eq!(server.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}

#[test]
fn an_invalid_config_or_referenced_file_is_reported_and_exits_with_78() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("words"), "some words").unwrap();
    let sasl = format!("{SOURCE}\nprotocol = 'SASL_PLAINTEXT'\nsasl_mechanism");
    let oauth = format!("{sasl} = 'OAUTHBEARER'");
    let kerberos = format!("{sasl} = 'GSSAPI'\nkerberos_principal = 'u@R'");
    let endpoint = format!("{oauth}\noauth_token_url = 'https://SERVER'\noauth_client_id = 'c'");
    let gone = "gone cannot be read";

    for (tables, part) in [
        ("[limits]\nmemroy = '1MiB'".to_owned(), "memroy"),
        ("[log]\nlevel =\u{a0}\"info\"".to_owned(), "no-break space"),
        (
            format!("[mirror.groups]\ninclude = ['({}']", "x".repeat(200_000)),
            "x...x",
        ),
        ("[log]\nlevel = 'a=b=c'".to_owned(), "log.level"),
        ("[http]\ntoken_file = 'gone'".to_owned(), gone),
        (format!("{SOURCE}\n{LOGIN}\npassword_file = 'gone'"), gone),
        (
            format!("[destination.security]\n{LOGIN}\npassword_env = 'NO_SUCH'"),
            "NO_SUCH is not set",
        ),
        (
            format!("{SOURCE}\nprotocol = 'SSL'\nca_file = 'words'"),
            "(m): words",
        ),
        (format!("{oauth}\noauth_token_file = 'gone'"), gone),
        (
            format!("{oauth}\noauth_token_command = ['./words']"),
            "not an executable program",
        ),
        (
            format!("{endpoint}\noauth_client_secret_file = 'gone'"),
            gone,
        ),
        (
            format!("{kerberos}\nkerberos_keytab_file = 'words'"),
            "words is not a keytab",
        ),
    ] {
        assert_checked(dir.path(), &tables, "", 78, part);
    }

    for tables in [
        format!("{SOURCE}\n{LOGIN}\npassword_file = 'words'"),
        format!("{endpoint}\noauth_client_secret_file = 'words'"),
        format!("{oauth}\noauth_token_command = ['false']"),
    ] {
        assert_checked(dir.path(), &tables, "", 0, "0 WARN, 0 FAIL");
    }
}

#[test]
fn a_listener_that_is_open_to_other_hosts_is_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("users"), "[alice]\nroles = ['operator']").unwrap();

    for (settings, part) in [
        ("bind = '0.0.0.0:9494'", "0.0.0.0:9494 accepts commands"),
        (
            "bind = '0.0.0.0:9494'\nsasl.users_file = 'users'",
            " 0 WARN",
        ),
        ("bind = '127.0.0.1:9494'", " 0 WARN"),
    ] {
        let tables = format!("[listener]\ninsecure = true\n{settings}");
        assert_checked(dir.path(), &tables, "", 0, part);
    }
}

#[test]
fn kerberos_encryption_types_that_prevent_authentication_are_reported() {
    // Version 2 of the format, with one key of the type aes128-cts for u@R.
    let entry = [
        b"\0\x01\0\x01R\0\x01u\0\0\0\x01\0\0\0\0\x01\0\x11\0\x10".as_slice(),
        &[7; 16],
    ]
    .concat();
    let keytab = [vec![5, 2, 0, 0, 0, entry.len().try_into().unwrap()], entry].concat();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("keytab"), keytab).unwrap();
    let tables = format!(
        "{SOURCE}\nprotocol = 'SASL_PLAINTEXT'\nsasl_mechanism = 'GSSAPI'\n\
         kerberos_principal = 'u@R'\nkerberos_keytab_file = 'keytab'\nkerberos_kdcs = 'SERVER'"
    );

    for (line, part) in [
        (
            "permitted_enctypes = des3-cbc-sha1",
            "permitted_enctypes in",
        ),
        (
            "default_tkt_enctypes = aes256-sha2",
            "default_tkt_enctypes in",
        ),
        ("default_tgs_enctypes = rc4", "default_tgs_enctypes in"),
        ("default_tgs_enctypes = aes256-sha2", "0 WARN"),
    ] {
        fs::write(
            dir.path().join("krb5.conf"),
            format!("[libdefaults]\n{line}"),
        )
        .unwrap();
        assert_checked(dir.path(), &tables, "", 0, part);
    }
}

#[test]
fn check_needs_the_files_of_the_selected_site_or_of_both_sites() {
    let dir = tempfile::tempdir().unwrap();
    let tables = "[site.eu]\ndestination.security.properties_file = 'gone'";

    assert_checked(dir.path(), tables, "", 78, "gone cannot be read");
    assert_checked(dir.path(), "[site.eu]", "", 0, "0 FAIL");
    assert_checked(dir.path(), tables, "eu", 78, "gone cannot be read");
    assert_checked(dir.path(), tables, "us", 0, "0 FAIL");
}

#[test]
fn a_file_that_the_directory_owner_cannot_read_is_reported() {
    const OWNER: u32 = 54_321;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("client");
    fs::write(&file, "security.protocol=PLAINTEXT").unwrap();

    // If the test does not run as root, it is the owner itself and is denied without switching
    // users.
    let (code, part) = if file.metadata().unwrap().uid() == 0 {
        chown(dir.path(), Some(OWNER), Some(OWNER)).unwrap();
        (0, "cannot read client: Permission denied")
    } else {
        (78, "client cannot be read")
    };

    for keys in [
        "properties_file = 'client'".to_owned(),
        format!("{LOGIN}\npassword_file = 'client'"),
    ] {
        let tables = format!("{SOURCE}\n{keys}");
        fs::set_permissions(&file, Permissions::from_mode(0o000)).unwrap();
        assert_checked(dir.path(), &tables, "", code, part);

        fs::set_permissions(&file, Permissions::from_mode(0o444)).unwrap();
        assert_checked(dir.path(), &tables, "", 0, "0 WARN, 0 FAIL");
    }
}

#[test]
fn a_properties_file_that_would_not_secure_the_connection_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let jaas = include_str!("../../data/imports/jaas-as-properties.conf");
    let only_a_login = "sasl.mechanism=PLAIN\nsasl.jaas.config=PlainLoginModule required;";
    let quoted = include_str!("../../data/imports/quoted-protocol.properties");
    let tables = format!("{SOURCE}\nproperties_file = 'client'");

    for (text, code, part) in [
        (jaas, 0, "client is a JAAS file, not a properties file"),
        ("", 0, "client has no security.protocol"),
        (only_a_login, 0, "client has no security.protocol"),
        ("\u{feff}a.b=c\r\n\u{feff}security.protocol=TLS", 78, "TLS"),
        (
            "security.protocol\u{a0}=SSL",
            78,
            "line 1 has a no-break space",
        ),
        (quoted, 78, "found \"SSL\" with quotes"),
        ("security.protocol=PLAINTEXT", 0, " 0 WARN"),
    ] {
        fs::write(dir.path().join("client"), text).unwrap();
        assert_checked(dir.path(), &tables, "", code, part);
    }
}
