//! Gets Kerberos tickets with a keytab, and keeps the ticket for each host for half of its
//! lifetime. Must not connect to brokers.

mod kdc;
mod keytab;
mod messages;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use tracing::debug;
use truemirror_config::{Keytab, read_limited};
use truemirror_host::wall_clock;
use truemirror_wire::api::sasl::SaslAuthenticateResponse;

use self::messages::{MessageError, Ticket, TicketRequest};
use super::refusals::PAUSES;
use super::{Exchange, LoginError};

pub(super) const MECHANISM: &str = "GSSAPI";

pub(super) struct Kerberos {
    principal: String,
    keytab: Keytab,
    timeout: Duration,
    /// By service, with the time of the request. Logins share one request.
    tickets: tokio::sync::Mutex<BTreeMap<String, Kept>>,
}

#[derive(Default)]
struct Kept {
    ticket: Option<(Ticket, Instant)>,
    /// The last error, and the end of the pause after it. A KDC can lock a principal after many
    /// refusals.
    failure: Option<(String, Instant)>,
    failures: u32,
}

fn explained(error: MessageError, service: &str) -> String {
    match error {
        MessageError::Refused(6 | 68) => {
            "the KDC does not know this principal: check its name and its realm".to_owned()
        }
        MessageError::Refused(7) => format!(
            "the KDC does not know {service}: check the service name, and use the broker's full \
             host name"
        ),
        MessageError::Refused(14) => {
            "the KDC has no AES key with SHA-1 for this principal or for the brokers".to_owned()
        }
        MessageError::Refused(18 | 23) => {
            "the KDC has locked this principal, or its key has expired".to_owned()
        }
        MessageError::Refused(24 | 25 | 31) => {
            "the KDC has another key than the keytab: export the keytab again".to_owned()
        }
        MessageError::Refused(11 | 32 | 33 | 37) => {
            "the clocks of this host and of the KDC differ too much: set both".to_owned()
        }
        MessageError::Refused(code) => format!("the KDC responds with error {code} of RFC 4120"),
        MessageError::Invalid(why) => why,
    }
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

    fn service(&self, broker: &str) -> String {
        let host = broker.rsplit_once(':').map_or(broker, |(host, _)| host);
        format!(
            "{}/{}",
            self.keytab.service,
            host.trim_matches(['[', ']']).to_ascii_lowercase()
        )
    }

    /// Gets a ticket for `broker` if necessary. An old ticket serves until its end while the KDC
    /// gives none.
    #[truemirror_host::boxed]
    pub(super) async fn prepare(&self, broker: &str) -> Result<(), LoginError> {
        let service = self.service(broker);
        let mut all = self.tickets.lock().await;
        let kept = all.entry(service.clone()).or_default();
        let now = Instant::now();
        let is_fresh = kept
            .ticket
            .as_ref()
            .is_some_and(|(ticket, at)| at.elapsed() < ticket.lifetime / 2);
        if !is_fresh && kept.failure.as_ref().is_none_or(|(_, until)| *until <= now) {
            match self.obtain(&service).await {
                Ok(ticket) => {
                    debug!(service, lifetime = ?ticket.lifetime, "got a Kerberos ticket");
                    *kept = Kept {
                        ticket: Some((ticket, now)),
                        ..Kept::default()
                    };
                }
                Err(why) => {
                    kept.failures = kept.failures.saturating_add(1);
                    kept.failure = Some((
                        why,
                        Instant::now() + PAUSES.pause(kept.failures, rand::random()),
                    ));
                }
            }
        }
        let is_valid = kept
            .ticket
            .as_ref()
            .is_some_and(|(ticket, at)| at.elapsed() < ticket.lifetime);
        kept.failure
            .as_ref()
            .filter(|_| !is_valid)
            .map_or(Ok(()), |(why, _)| Err(self.failed(why)))
    }

    async fn obtain(&self, service: &str) -> Result<Ticket, String> {
        let Keytab { file, kdcs, .. } = self.keytab.clone();
        let principal = self.principal.clone();
        let read = tokio::task::spawn_blocking(move || {
            let bytes = read_limited(&file, kdc::LARGEST_BYTES)
                .map_err(|error| format!("cannot be read: {error}"));
            let (principal, key) = bytes
                .and_then(|bytes| keytab::key_of(&bytes, &principal))
                .map_err(|why| format!("{} {why}", file.display()))?;
            let (name, realm) = principal.rsplit_once('@').unwrap_or_default();
            Ok::<_, String>((
                name.to_owned(),
                realm.to_owned(),
                key,
                if kdcs.is_empty() {
                    kdc::configured(realm)
                } else {
                    kdcs
                },
            ))
        });
        let (name, realm, key, kdcs) = read.await.map_err(|error| error.to_string())??;
        let explain = |error| explained(error, &format!("{service}@{realm}"));
        let request = TicketRequest::initial(&name, &realm, key, wall_clock()).map_err(explain)?;
        let granting = request
            .ticket(&kdc::ask(&kdcs, &request.bytes, self.timeout).await?)
            .map_err(explain)?;
        let request =
            TicketRequest::for_service(service, &realm, granting, wall_clock()).map_err(explain)?;
        request
            .ticket(&kdc::ask(&kdcs, &request.bytes, self.timeout).await?)
            .map_err(explain)
    }

    /// Sends the messages of a login with the prepared ticket.
    #[truemirror_host::boxed]
    pub(super) async fn exchange(
        &self,
        exchange: &Exchange<'_>,
    ) -> Result<SaslAuthenticateResponse, LoginError> {
        let service = self.service(exchange.connection.peer());
        let ticket = self
            .tickets
            .lock()
            .await
            .get(&service)
            .and_then(|kept| kept.ticket.clone());
        let (ticket, _) = ticket.ok_or_else(|| {
            self.failed("the broker has refused the ticket on another connection")
        })?;
        let failed = |error| self.failed(&explained(error, &service));
        let (first, key) = ticket.first_message(wall_clock()).map_err(failed)?;
        let offer = exchange.send(&first).await;
        // The broker may have a new key.
        if matches!(offer, Err(LoginError::Message(_))) {
            self.tickets.lock().await.remove(&service);
        }
        exchange
            .send(&key.answer_offer(&offer?.auth_bytes.0).map_err(failed)?)
            .await
    }
}
