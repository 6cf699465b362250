//! Gets Kerberos tickets with a keytab, and keeps the ticket for each host for half of its
//! lifetime. Must not connect to brokers.

mod kdc;
mod kept_ticket;
mod keytab;
mod messages;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use tracing::debug;
use truemirror_config::{Keytab, read_limited};
use truemirror_host::wall_clock;
use truemirror_wire::api::sasl::SaslAuthenticateResponse;

use self::kept_ticket::KeptTicket;
use self::messages::{Key, MessageError, Ticket, TicketRequest};
use super::refusals::PAUSES;
use super::{Exchange, LoginError};

pub(super) const MECHANISM: &str = "GSSAPI";

pub(super) struct Kerberos {
    principal: String,
    keytab: Keytab,
    timeout: Duration,
    /// The tickets by service. The lock is held during a request, so logins share that request.
    tickets: tokio::sync::Mutex<BTreeMap<String, KeptTicket>>,
}

/// What a request for a ticket needs from files.
struct Credentials {
    /// The principal without its realm.
    name: String,
    realm: String,
    key: Key,
    kdcs: Vec<String>,
}

impl Credentials {
    /// Blocks while the file system does. The files are read for each ticket, so that a new keytab
    /// needs no restart.
    fn read(principal: &str, settings: Keytab) -> Result<Self, String> {
        let file = settings.file.display();
        let bytes = read_limited(&settings.file, kdc::LARGEST_BYTES)
            .map_err(|error| format!("{file} cannot be read: {error}"))?;
        let (principal, key) =
            keytab::key_of(&bytes, principal).map_err(|why| format!("{file} {why}"))?;
        let (name, realm) = principal.rsplit_once('@').unwrap_or_default();

        let kdcs = if settings.kdcs.is_empty() {
            kdc::configured(realm)
        } else {
            settings.kdcs
        };
        Ok(Self {
            name: name.to_owned(),
            realm: realm.to_owned(),
            key,
            kdcs,
        })
    }
}

/// The principal of the broker at this address, without the realm.
fn service_name(service: &str, broker: &str) -> String {
    let host = broker.rsplit_once(':').map_or(broker, |(host, _)| host);
    let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
    format!("{service}/{host}")
}

/// A nonce of 31 bits, which is the same number for a KDC that reads it with a sign.
fn random_nonce() -> u32 {
    rand::random::<u32>() >> 1
}

impl Kerberos {
    pub(super) fn new(principal: &str, keytab: Keytab, timeout: Duration) -> Self {
        Self {
            principal: principal.to_owned(),
            keytab,
            timeout,
            tickets: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn failed(&self, why: &str) -> LoginError {
        LoginError::Message(format!(
            "{MECHANISM} login as {} failed: {why}",
            self.principal
        ))
    }

    /// Gets a ticket for `broker` if necessary. An old ticket serves until its end while the KDC
    /// gives none.
    #[truemirror_host::boxed]
    pub(super) async fn prepare(&self, broker: &str) -> Result<(), LoginError> {
        let service = service_name(&self.keytab.service, broker);
        let mut tickets = self.tickets.lock().await;
        let kept = tickets.entry(service.clone()).or_default();

        let now = Instant::now();
        if kept.needs_request(now) {
            match self.request_ticket(&service).await {
                Ok(ticket) => {
                    debug!(service, lifetime = ?ticket.lifetime, "got a Kerberos ticket");
                    *kept = KeptTicket::new(ticket, now);
                }
                Err(why) => {
                    let pause = |failures| PAUSES.pause(failures, rand::random());
                    kept.fail(why, Instant::now(), pause);
                }
            }
        }

        match kept.obstacle(Instant::now()) {
            Some(why) => Err(self.failed(why)),
            None => Ok(()),
        }
    }

    async fn request_ticket(&self, service: &str) -> Result<Ticket, String> {
        let settings = self.keytab.clone();
        let principal = self.principal.clone();
        let read = tokio::task::spawn_blocking(move || Credentials::read(&principal, settings));
        let Credentials {
            name,
            realm,
            key,
            kdcs,
        } = read.await.map_err(|error| error.to_string())??;
        let explain = |error: MessageError| error.explain(&format!("{service}@{realm}"));

        let request = TicketRequest::initial(&name, &realm, key, wall_clock(), random_nonce())
            .map_err(explain)?;
        let reply = kdc::ask(&kdcs, &request.bytes, self.timeout).await?;
        let granting = request.ticket(&reply).map_err(explain)?;

        let request =
            TicketRequest::for_service(service, &realm, granting, wall_clock(), random_nonce())
                .map_err(explain)?;
        let reply = kdc::ask(&kdcs, &request.bytes, self.timeout).await?;
        request.ticket(&reply).map_err(explain)
    }

    /// Sends the messages of a login with the prepared ticket.
    #[truemirror_host::boxed]
    pub(super) async fn exchange(
        &self,
        exchange: &Exchange<'_>,
    ) -> Result<SaslAuthenticateResponse, LoginError> {
        let service = service_name(&self.keytab.service, exchange.connection.peer());
        let failed = |error: MessageError| self.failed(&error.explain(&service));
        let ticket = {
            let tickets = self.tickets.lock().await;
            tickets.get(&service).and_then(KeptTicket::ticket).cloned()
        };
        let Some(ticket) = ticket else {
            return Err(self.failed("the broker has refused the ticket on another connection"));
        };

        let login_key = ticket.new_login_key(rand::fill);
        let first_message = ticket
            .first_message(&login_key, wall_clock())
            .map_err(failed)?;
        let offer = exchange.send(&first_message).await;
        // A broker that refuses the ticket may have a new key, so the next login gets a new ticket.
        if matches!(offer, Err(LoginError::Message(_))) {
            self.tickets.lock().await.remove(&service);
        }

        let answer = login_key
            .answer_offer(&offer?.auth_bytes.0)
            .map_err(failed)?;
        exchange.send(&answer).await
    }
}
