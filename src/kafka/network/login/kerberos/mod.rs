//! SASL/GSSAPI (Kerberos) authentication to brokers. It caches a service ticket for each broker,
//! renews it in the background after half of its lifetime, and performs the SASL exchange on a
//! connection that the caller has opened.

mod aes_sha2;
mod cached_ticket;
mod credentials;
mod enctypes;
mod issuer;
mod kdc;
mod key;
mod keytab;
mod krb5_conf;
mod messages;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use truemirror_config::{KerberosLogin, Keytab};
use truemirror_host::wall_clock;
use truemirror_wire::api::sasl::SaslAuthenticateResponse;

use self::cached_ticket::{CachedTicket, NoTicket};
use self::credentials::Credentials;
use self::enctypes::KdcRequest;
use self::issuer::Issuer;
use self::messages::{MessageError, Ticket};
use super::{Exchange, LoginError};

pub(super) const MECHANISM: &str = "GSSAPI";

pub(super) struct Kerberos {
    issuer: Arc<Issuer>,
    /// The cached tickets, by the service principal of each broker.
    services: Mutex<BTreeMap<String, Service>>,
}

/// The ticket for one host, and the last request for it.
#[derive(Default)]
struct Service {
    kept: Arc<Mutex<CachedTicket>>,
    request: Option<Request>,
}

/// A ticket request to the KDCs. It has its own task, so it continues even if the authenticating
/// connection gives up or does not wait for it. The task then keeps renewing the ticket, until a
/// new request replaces it.
struct Request {
    ended: CancellationToken,
    _task: JoinSet<()>,
}

impl Request {
    fn start(issuer: Arc<Issuer>, service: String, kept: Arc<Mutex<CachedTicket>>) -> Self {
        let ended = CancellationToken::new();
        let end = ended.clone().drop_guard();

        let mut task = JoinSet::new();
        task.spawn(async move {
            request_ticket(&issuer, &service, &kept).await;
            drop(end);

            let next_renewal = || kept.lock().next_renewal(Instant::now());
            while let Some(due) = next_renewal() {
                sleep_until(due).await;
                request_ticket(&issuer, &service, &kept).await;
            }
        });
        Self { ended, _task: task }
    }
}

#[truemirror_host::boxed]
async fn request_ticket(issuer: &Issuer, service: &str, kept: &Mutex<CachedTicket>) {
    let requested_at = Instant::now();
    let outcome = issuer.ticket_for(service).await;

    let now = Instant::now();
    let mut kept = kept.lock();
    match &outcome {
        Ok(ticket) => debug!(service, lifetime = ?ticket.lifetime, "obtained a Kerberos ticket"),
        // Authentication still works, so this warning is the operator's only early notice.
        Err(reason) if kept.is_valid_without_failure(now) => {
            warn!(service, %reason, "cannot renew a Kerberos ticket; authentication will fail when \
                                     it expires");
        }
        Err(reason) => debug!(service, %reason, "no new Kerberos ticket"),
    }
    kept.take(outcome, requested_at, now, rand::random());
}

/// Why the keytab and `krb5.conf` are unusable for authentication. Uses blocking file I/O, but no
/// network.
pub(super) fn files_fault(login: &KerberosLogin) -> Option<String> {
    Credentials::read(&login.principal, login.keytab.clone()).err()
}

/// An error message if `krb5.conf` allows no usable encryption type for a request. Uses blocking
/// file I/O.
pub fn enctypes_fault(login: &KerberosLogin) -> Option<String> {
    let credentials = Credentials::read(&login.principal, login.keytab.clone()).ok()?;
    [KdcRequest::Initial, KdcRequest::Service]
        .into_iter()
        .find_map(|request| credentials.key_types(request).err())
}

/// The principal of the broker at this address, without the realm.
fn service_name(service: &str, broker: &str) -> String {
    let host = broker.rsplit_once(':').map_or(broker, |(host, _)| host);
    let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
    format!("{service}/{host}")
}

impl Kerberos {
    pub(super) fn new(principal: &str, keytab: Keytab, timeout: Duration) -> Self {
        Self {
            issuer: Arc::new(Issuer::new(principal, keytab, timeout)),
            services: Mutex::default(),
        }
    }

    pub(super) fn failed(&self, why: &str) -> LoginError {
        LoginError::Message(format!(
            "{MECHANISM} authentication as {} failed: {why}",
            self.issuer.principal
        ))
    }

    /// Describes the KDCs that an authentication without a ticket is waiting for.
    pub(super) fn describe_kdcs(&self) -> String {
        let names = self.issuer.kdcs.names();
        if names.is_empty() {
            return "the keytab and krb5.conf".to_owned();
        }
        format!("the KDC {}", names.join(" or "))
    }

    /// Makes sure that there is a ticket for `broker`. Waits for a KDC only if no ticket is valid.
    #[truemirror_host::boxed]
    pub(super) async fn prepare(&self, broker: &str) -> Result<(), LoginError> {
        let service = service_name(&self.issuer.keytab.service, broker);
        let request_ended = self.request_if_due(&service);

        if self.ticket(&service).is_err()
            && let Some(request_ended) = request_ended
        {
            request_ended.cancelled().await;
        }
        self.ticket(&service).map(drop)
    }

    /// Starts a request if one is due and none is running. The returned token is cancelled when the
    /// latest request ends.
    fn request_if_due(&self, name: &str) -> Option<CancellationToken> {
        let mut services = self.services.lock();
        let service = services.entry(name.to_owned()).or_default();

        let last_request = service.request.as_ref();
        let is_idle = last_request.is_none_or(|request| request.ended.is_cancelled());
        if is_idle && service.kept.lock().needs_request(Instant::now()) {
            let issuer = Arc::clone(&self.issuer);
            let kept = Arc::clone(&service.kept);
            service.request = Some(Request::start(issuer, name.to_owned(), kept));
        }
        service
            .request
            .as_ref()
            .map(|request| request.ended.clone())
    }

    fn kept(&self, service: &str) -> Arc<Mutex<CachedTicket>> {
        let mut services = self.services.lock();
        Arc::clone(&services.entry(service.to_owned()).or_default().kept)
    }

    fn ticket(&self, service: &str) -> Result<Ticket, LoginError> {
        let ticket = self.kept(service).lock().ticket(Instant::now()).cloned();
        ticket.map_err(|reason| match reason {
            NoTicket::KdcsUnresponsive(failures) => LoginError::NoKdc {
                principal: self.issuer.principal.clone(),
                failures,
            },
            NoTicket::Other(why) => self.failed(&why),
        })
    }

    /// Performs the SASL exchange with the prepared ticket.
    #[truemirror_host::boxed]
    pub(super) async fn exchange(
        &self,
        exchange: &Exchange<'_>,
    ) -> Result<SaslAuthenticateResponse, LoginError> {
        let service = service_name(&self.issuer.keytab.service, exchange.connection.peer());
        let failed = |error: MessageError| self.failed(&error.explain(&service));
        let ticket = self.ticket(&service)?;

        let login_key = ticket.new_login_key(rand::fill);
        let first_message = ticket
            .first_message(&login_key, wall_clock())
            .map_err(failed)?;
        let offer = exchange.send(&first_message).await;
        // A broker that rejects the ticket may have a new key, so the next attempt gets a new
        // ticket.
        if matches!(offer, Err(LoginError::Message(_))) {
            *self.kept(&service).lock() = CachedTicket::default();
        }

        let answer = login_key
            .answer_offer(&offer?.auth_bytes.0)
            .map_err(failed)?;
        exchange.send(&answer).await
    }
}
