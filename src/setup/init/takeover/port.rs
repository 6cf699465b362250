//! During a takeover, the real brokers must be able to connect to a port of truemirror. This step
//! of `truemirror init` collects and tests the address, certificate and inter-broker credentials of
//! that port. It does not bind the port, which may be on another host.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_config::{ClientTls, Takeover};
use truemirror_domain::address::Address;
use truemirror_domain::error_chain::chain;
use truemirror_security::{TlsClient, TlsServer, read_secret};
use truemirror_takeover::probes::{BrokerSecurity, Support};

use crate::init::arguments::Servers;
use crate::init::draft::{Detected, is_loopback};
use crate::init::files::Files;
use crate::init::missing::Missing;
use crate::init::prompt::{NONE, Prompt};
use crate::init::security::Keys;
use crate::init::takeover_keys::{PROTOCOL_KEY, PROTOCOLS, TakeoverKeys, broker_security};
use crate::init::{InitError, print};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const HANDSHAKE_BYTES: usize = 64 * 1024;

enum Fault {
    /// No takeover can work.
    Certain(String),
    /// A takeover will probably fail, but may work with broker settings that we cannot see.
    Likely(String),
}

/// Without a terminal: rejects incomplete settings, and names the arguments to add.
pub(super) async fn require(
    cluster: &Detected,
    keys: TakeoverKeys,
) -> Result<TakeoverKeys, InitError> {
    let name = &cluster.name;
    let flag = name.takeover_flag();
    let mut lacks = Vec::new();
    if keys.port.get("bind").is_none() {
        lacks.push(format!(
            "must be able to reach truemirror at {name}: add {flag} bind=IP:PORT"
        ));
    }

    if let Some(security) = known_security(cluster, &keys) {
        if security.has_tls && keys.tls.is_empty() {
            lacks.push(format!(
                "use inter-broker TLS: add {flag} tls.cert_file=FILE {flag} tls.key_file=FILE"
            ));
        }
        if security.has_login && keys.sasl.is_empty() {
            lacks.push(format!(
                "use inter-broker authentication: add {flag} sasl.username=NAME {flag} \
                 sasl.password_file=FILE"
            ));
        }
    } else {
        lacks.push(format!(
            "do not allow {} to read their inter-broker protocol\n  \
             it is {PROTOCOLS}: add {flag} {PROTOCOL_KEY}=PROTOCOL",
            cluster.principal
        ));
    }
    if !lacks.is_empty() {
        let lines = lacks
            .iter()
            .map(|lack| format!("the brokers of {name} {lack}"));
        return Err(InitError::Usage(lines.collect::<Vec<_>>().join("\n")));
    }

    let table = keys.parsed(&flag)?;
    read_password(&table)?;
    match test(cluster, &table).await {
        Ok(()) => {}
        Err(Fault::Likely(text)) => print(&format!("WARNING: {text}\n"))?,
        Err(Fault::Certain(text)) => return Err(InitError::Import(format!("{flag}: {text}"))),
    }
    Ok(keys)
}

/// Prompts for the missing settings. `None` if the operator decides against takeovers.
pub(super) async fn ask(
    cluster: &Detected,
    mut keys: TakeoverKeys,
    prompt: &Prompt,
    files: &mut Files,
) -> Result<Option<TakeoverKeys>, InitError> {
    let name = &cluster.name;
    prompt.show(&format!(
        "  to use them, truemirror briefly joins {name} as a broker"
    ))?;
    let Some(security) = choose_security(cluster, &keys, prompt)? else {
        return Ok(None);
    };

    let peer = name.takeover_port();
    let no_defaults = Keys::default();
    loop {
        if keys.port.get("bind").is_none() {
            let question = format!(
                "Host of truemirror at {name}, with a free port for the brokers (host:port, or \
                 none)"
            );
            let Some(port) = prompt.read(&question, None, port_keys)? else {
                return Ok(None);
            };
            keys.port = port;
        }

        let mut missing = Missing {
            peer: &peer,
            previous_keys: &no_defaults,
            keys: &mut keys.tls,
            prompt,
            files,
        };
        if security.has_tls && missing.keys.is_empty() {
            missing.ask_for_server_certificate()?;
        }

        match test(cluster, &keys.parsed(&name.takeover_flag())?).await {
            Ok(()) => break,
            Err(Fault::Certain(text)) => prompt.show(&format!("  {text}"))?,
            Err(Fault::Likely(text)) => {
                prompt.show(&format!("  {text}"))?;
                if prompt.confirm("Use it anyway?", "no")? {
                    break;
                }
            }
        }
        keys.port = Keys::default();
        keys.tls = Keys::default();
    }

    if security.has_login && keys.sasl.is_empty() {
        let mut missing = Missing {
            peer: &peer,
            previous_keys: &no_defaults,
            keys: &mut keys.sasl,
            prompt,
            files,
        };
        missing.ask_for_broker_login()?;
    }
    read_password(&keys.parsed(&name.takeover_flag())?)?;
    Ok(Some(keys))
}

/// Fails if the inter-broker password cannot be read.
fn read_password(table: &Takeover) -> Result<(), InitError> {
    if let Some(login) = &table.sasl {
        read_secret(&login.password)
            .map_err(|error| InitError::Import(chain(&error).to_string()))?;
    }
    Ok(())
}

const fn known_security(cluster: &Detected, keys: &TakeoverKeys) -> Option<BrokerSecurity> {
    match cluster.takeover_support {
        Support::Possible(security) => Some(security),
        _ => keys.stated_security,
    }
}

/// Returns the inter-broker security protocol, and prompts for it if it is unknown. `None` if the
/// brokers use an inter-broker SASL mechanism that truemirror does not support.
fn choose_security(
    cluster: &Detected,
    keys: &TakeoverKeys,
    prompt: &Prompt,
) -> Result<Option<BrokerSecurity>, InitError> {
    if let Some(security) = known_security(cluster, keys) {
        return Ok(Some(security));
    }

    let name = &cluster.name;
    let question = format!("Inter-broker security protocol of {name} ({PROTOCOLS})");
    let security = prompt.read(&question, None, broker_security)?;
    let question = "Is their sasl.mechanism.inter.broker.protocol PLAIN or SCRAM?";
    if security.has_login && !prompt.confirm(question, "yes")? {
        prompt.show(&format!(
            "  truemirror supports no other inter-broker mechanism, so it will not use the \
             controllers of {name}"
        ))?;
        return Ok(None);
    }
    Ok(Some(security))
}

/// Turns a typed address into the setting `bind`, and for a host name also `advertised`. `None` if
/// the operator typed "none".
fn port_keys(answer: &str) -> Result<Option<Keys>, String> {
    if answer == NONE {
        return Ok(None);
    }

    let servers = Servers::parse(answer).map_err(|error| error.to_string())?;
    let [address] = servers.addresses.as_slice() else {
        return Err("type one address, such as 10.0.0.5:9095".to_owned());
    };

    let mut keys = Keys::default();
    match address.host.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => {
            return Err(format!(
                "brokers cannot connect to {ip}: type an address of that host"
            ));
        }
        Ok(_) => keys.set("bind", &address.to_string()),
        Err(_) => {
            let ip = if is_loopback(address) {
                "127.0.0.1"
            } else {
                "0.0.0.0"
            };
            keys.set("bind", &format!("{ip}:{}", address.port));
            keys.set("advertised", &address.to_string());
        }
    }
    Ok(Some(keys))
}

/// Finds problems that would otherwise surface only in the first takeover.
async fn test(cluster: &Detected, table: &Takeover) -> Result<(), Fault> {
    let name = &cluster.name;
    let address = &table.advertised;
    if let Some(tls) = &table.tls {
        let server = TlsServer::new("port for brokers", tls, Arc::new(|_| {}));
        let server = server.map_err(|error| Fault::Certain(error.to_string()))?;

        // The brokers usually trust the CA of their own certificates, so test our certificate
        // against the CA with which we connect to them.
        let trust = cluster
            .keys
            .security("")
            .ok()
            .and_then(|security| security.tls);
        if let Some(trust) = trust
            && let Some(cause) = handshake_fault(&server, &trust, address).await
        {
            return Err(Fault::Likely(format!(
                "the brokers of {name} may reject this certificate at {address}: {cause}"
            )));
        }
    }

    if is_loopback(address) && !cluster.is_on_this_host() {
        return Err(Fault::Likely(format!(
            "brokers of {name} on other hosts cannot reach {address}"
        )));
    }
    Ok(())
}

/// Runs a TLS handshake in memory, and returns why it fails. Only the client's result counts: our
/// test client has no broker certificate, so the server may well reject it.
async fn handshake_fault(
    server: &TlsServer,
    trust: &ClientTls,
    address: &Address,
) -> Option<String> {
    let client = TlsClient::new("port for brokers", trust, Arc::new(|_| {}));
    let (client_end, server_end) = tokio::io::duplex(HANDSHAKE_BYTES);
    let handshake = Box::pin(async {
        tokio::join!(
            client.connect(&address.host, client_end),
            server.accept(server_end)
        )
    });

    match timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok((connected, _)) => connected.err().map(|error| chain(&error).to_string()),
        Err(elapsed) => Some(elapsed.to_string()),
    }
}
