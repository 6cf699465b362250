//! Gets the tickets of services from the KDCs, with one ticket-granting ticket for all of them.
//! Must not keep the ticket of a service.

use std::time::Duration;

use tokio::time::Instant;
use truemirror_config::{Keytab, read_limited};
use truemirror_host::wall_clock;

use super::kdc::{self, Kdcs};
use super::kept_ticket::{KeptTicket, NoTicket};
use super::keytab;
use super::messages::{Key, MessageError, Ticket, TicketRequest};

pub(super) struct Issuer {
    pub(super) principal: String,
    pub(super) keytab: Keytab,
    pub(super) kdcs: Kdcs,
    /// The lock is held during the request, so a wrong key costs one refusal for all brokers.
    granting: tokio::sync::Mutex<KeptTicket>,
}

/// The key from the keytab, with its principal and the KDCs of its realm.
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
        if kdcs.is_empty() {
            return Err(
                "krb5.conf names no KDC for this realm: correct the realm, or set \
                        KRB5_CONFIG or kerberos_kdcs"
                    .to_owned(),
            );
        }

        Ok(Self {
            name: name.to_owned(),
            realm: realm.to_owned(),
            key,
            kdcs,
        })
    }

    /// Explains the error of a request for the ticket of `service`.
    fn explain(&self, error: MessageError, service: &str) -> NoTicket {
        NoTicket::Other(error.explain(&format!("{service}@{}", self.realm)))
    }
}

/// A nonce of 31 bits, which is the same number for a KDC that reads it with a sign.
fn random_nonce() -> u32 {
    rand::random::<u32>() >> 1
}

impl Issuer {
    /// `timeout` is the time limit of one KDC.
    pub(super) fn new(principal: &str, keytab: Keytab, timeout: Duration) -> Self {
        Self {
            principal: principal.to_owned(),
            keytab,
            kdcs: Kdcs::new(timeout),
            granting: tokio::sync::Mutex::default(),
        }
    }

    pub(super) async fn ticket_for(&self, service: &str) -> Result<Ticket, NoTicket> {
        let credentials = self.read_credentials().await.map_err(NoTicket::Other)?;
        let granting = self.granting_ticket(&credentials).await?;

        let explain = |error| credentials.explain(error, service);
        let realm = &credentials.realm;
        let request =
            TicketRequest::for_service(service, realm, granting, wall_clock(), random_nonce())
                .map_err(explain)?;
        let reply = self.kdcs.ask(&credentials.kdcs, &request.bytes).await;
        let ticket = request.ticket(&reply.map_err(NoTicket::KdcsSilent)?);

        // The realm may have a new key, under which the ticket-granting ticket is worthless.
        if ticket.is_err() {
            *self.granting.lock().await = KeptTicket::default();
        }
        ticket.map_err(explain)
    }

    async fn read_credentials(&self) -> Result<Credentials, String> {
        let settings = self.keytab.clone();
        let principal = self.principal.clone();
        let read = tokio::task::spawn_blocking(move || Credentials::read(&principal, settings));
        read.await.map_err(|error| error.to_string())?
    }

    async fn granting_ticket(&self, credentials: &Credentials) -> Result<Ticket, NoTicket> {
        let mut kept = self.granting.lock().await;

        let requested_at = Instant::now();
        if kept.needs_request(requested_at) {
            let outcome = self.request_granting_ticket(credentials).await;
            kept.take(outcome, requested_at, Instant::now(), rand::random());
        }
        kept.ticket(Instant::now()).cloned()
    }

    async fn request_granting_ticket(&self, credentials: &Credentials) -> Result<Ticket, NoTicket> {
        let Credentials {
            name,
            realm,
            key,
            kdcs,
        } = credentials;
        let explain = |error| credentials.explain(error, &format!("krbtgt/{realm}"));

        let request =
            TicketRequest::initial(name, realm, key.clone(), wall_clock(), random_nonce())
                .map_err(explain)?;
        let reply = self.kdcs.ask(kdcs, &request.bytes).await;
        let ticket = request.ticket(&reply.map_err(NoTicket::KdcsSilent)?);
        ticket.map_err(explain)
    }
}
