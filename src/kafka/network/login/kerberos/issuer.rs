//! Obtains Kerberos service tickets for brokers from the KDCs, following referrals to other realms.
//! It caches one ticket-granting ticket for each realm. The caller caches the service tickets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use truemirror_config::Keytab;
use truemirror_host::wall_clock;

use super::cached_ticket::{CachedTicket, NoTicket};
use super::credentials::Credentials;
use super::enctypes::KdcRequest;
use super::kdc::{Answer, Kdcs, is_same_kdc};
use super::messages::{self, Lookup, MessageError, RequestParams, Ticket, TicketRequest};

/// Breaks a cycle of KDCs that refer to each other.
const MOST_REFERRALS: usize = 10;

pub(super) struct Issuer {
    pub(super) principal: String,
    pub(super) keytab: Keytab,
    pub(super) kdcs: Kdcs,
    /// The ticket-granting tickets, by the realm that accepts them.
    granting: Mutex<BTreeMap<String, GrantingTicket>>,
}

/// A cached ticket-granting ticket. Its lock is held during the request to the KDC, so with a wrong
/// key the connections to all brokers together cause only one rejection.
type GrantingTicket = Arc<tokio::sync::Mutex<CachedTicket>>;

/// The requests for the ticket of one service.
struct Search<'i> {
    issuer: &'i Issuer,
    credentials: Credentials,
}

impl Issuer {
    /// `timeout` is the time limit of one KDC.
    pub(super) fn new(principal: &str, keytab: Keytab, timeout: Duration) -> Self {
        Self {
            principal: principal.to_owned(),
            keytab,
            kdcs: Kdcs::new(timeout, messages::is_out_of_service),
            granting: Mutex::default(),
        }
    }

    /// Obtains a ticket for `service`. Rereads the keytab and `krb5.conf` each time, so that a new
    /// keytab needs no restart.
    pub(super) async fn ticket_for(&self, service: &str) -> Result<Ticket, NoTicket> {
        let search = Search {
            issuer: self,
            credentials: self.read_credentials().await.map_err(NoTicket::Other)?,
        };
        let (_, host) = service.rsplit_once('/').unwrap_or_default();

        let mut refusals = Vec::new();
        for realm in search.credentials.realms_of(host) {
            match search.service_ticket(service, realm).await {
                Err(NoTicket::Other(why)) => refusals.push(why),
                ticket_or_silence => return ticket_or_silence,
            }
        }
        refusals.dedup();
        Err(NoTicket::Other(refusals.join("; ")))
    }

    async fn read_credentials(&self) -> Result<Credentials, String> {
        let settings = self.keytab.clone();
        let principal = self.principal.clone();
        let read = tokio::task::spawn_blocking(move || Credentials::read(&principal, settings));
        read.await.map_err(|error| error.to_string())?
    }

    /// The cached ticket-granting ticket for `realm`. Runs `request` only if a new one is due.
    async fn cached_or(
        &self,
        realm: &str,
        request: impl Future<Output = Result<Ticket, NoTicket>> + Send,
    ) -> Result<Ticket, NoTicket> {
        let kept = Arc::clone(self.granting.lock().entry(realm.to_owned()).or_default());
        let mut kept = kept.lock().await;

        let requested_at = Instant::now();
        if kept.needs_request(requested_at) {
            let outcome = request.await;
            kept.take(outcome, requested_at, Instant::now(), rand::random());
        }
        kept.ticket(Instant::now()).cloned()
    }
}

fn explain(error: MessageError, service: &str, realm: &str) -> NoTicket {
    NoTicket::Other(error.explain(&format!("{service}@{realm}")))
}

impl Search<'_> {
    async fn service_ticket(&self, service: &str, realm: &str) -> Result<Ticket, NoTicket> {
        let granting = if realm == self.credentials.account.realm {
            self.our_granting_ticket().await?
        } else {
            self.issuer.cached_or(realm, self.cross_to(realm)).await?
        };
        self.follow_referrals(service, granting).await
    }

    async fn our_granting_ticket(&self) -> Result<Ticket, NoTicket> {
        let realm = &self.credentials.account.realm;
        self.issuer.cached_or(realm, self.authenticate()).await
    }

    /// Gets a ticket-granting ticket with a key of the keytab.
    #[truemirror_host::boxed]
    async fn authenticate(&self) -> Result<Ticket, NoTicket> {
        let kdcs = self.kdcs(&self.credentials.account.realm)?;
        let (kdc, outcome) = self.authenticate_at(&kdcs).await?;

        // A replica KDC may not have the new key yet, so a rejection is retried on the primary KDC.
        // That is skipped if the primary itself has rejected the key, because it counts each wrong
        // key towards locking the account.
        let primaries = self.credentials.primary_kdcs();
        if outcome.is_err()
            && !primaries.is_empty()
            && !primaries.iter().any(|primary| is_same_kdc(primary, &kdc))
            && let Ok((_, of_primary)) = self.authenticate_at(&primaries).await
        {
            return of_primary;
        }
        outcome
    }

    /// Requests a ticket-granting ticket from `kdcs`. Returns the KDC that responded, with its
    /// ticket or its rejection.
    async fn authenticate_at(
        &self,
        kdcs: &[String],
    ) -> Result<(String, Result<Ticket, NoTicket>), NoTicket> {
        let account = &self.credentials.account;
        let (name, realm) = (&account.name, &account.realm);
        let explain = |error| explain(error, &messages::granting_service(realm), realm);

        // Trying one key after the other could lock the account, so first ask the KDC which key
        // types it has for this principal.
        let question = messages::key_type_question(name, realm, &self.terms(KdcRequest::Initial)?)
            .map_err(explain)?;
        let answer = self.ask(kdcs, &question).await?;
        let named = messages::named_key_types(&answer.bytes);
        let key = match self.credentials.key_among(&named) {
            Ok(key) => key.clone(),
            Err(why) => return Ok((answer.kdc, Err(NoTicket::Other(why)))),
        };

        let request = TicketRequest::initial(name, realm, key, self.terms(KdcRequest::Initial)?)
            .map_err(explain)?;
        let answer = self.ask(kdcs, &request.bytes).await?;
        Ok((answer.kdc, request.ticket(&answer.bytes).map_err(explain)))
    }

    /// Gets the ticket-granting ticket of a realm that trusts ours.
    #[truemirror_host::boxed]
    async fn cross_to(&self, realm: &str) -> Result<Ticket, NoTicket> {
        let Credentials { account, conf, .. } = &self.credentials;
        let mut way = conf.realms_between(&account.realm, realm);
        way.push(realm);

        let mut granting = self.our_granting_ticket().await?;
        for next in way {
            let service = messages::granting_service(next);
            granting = self.follow_referrals(&service, granting).await?;
        }
        Ok(granting)
    }

    /// Starts with a ticket-granting ticket. A KDC that does not know the service may respond with
    /// the ticket-granting ticket of a realm that is closer to it (RFC 4120, 3.3.1; RFC 6806, 8).
    #[truemirror_host::boxed]
    async fn follow_referrals(&self, service: &str, granting: Ticket) -> Result<Ticket, NoTicket> {
        let mut ticket = granting;
        for _ in 0..MOST_REFERRALS {
            ticket = self.ticket_or_referral(service, &ticket).await?;
            if ticket.service == service {
                return Ok(ticket);
            }
        }

        Err(NoTicket::Other(format!(
            "the KDCs referred the request for {service} {MOST_REFERRALS} times: set the broker's \
             realm in [domain_realm] of krb5.conf, and the trust path in [capaths]"
        )))
    }

    async fn ticket_or_referral(
        &self,
        service: &str,
        granting: &Ticket,
    ) -> Result<Ticket, NoTicket> {
        let realm = messages::granted_realm(&granting.service).unwrap_or_default();
        let kdcs = self.kdcs(realm)?;
        let explain = |error| explain(error, service, realm);

        // Try the exact name first, because old KDCs reject a request for a referral.
        let request = |lookup| {
            TicketRequest::for_service(
                service,
                realm,
                lookup,
                granting,
                &self.terms(KdcRequest::Service)?,
            )
            .map_err(explain)
        };
        let exact = request(Lookup::Exact)?;
        let answer = self.ask(&kdcs, &exact.bytes).await?;
        let refusal = match exact.ticket(&answer.bytes) {
            Ok(ticket) => return Ok(ticket),
            Err(refusal) => refusal,
        };

        if !refusal.is_unknown_service() {
            // The realm may have a new key, with which it cannot decrypt the cached ticket-granting
            // ticket. Drop that ticket, so that the next attempt gets a new one.
            self.issuer.granting.lock().remove(realm);
            return Err(explain(refusal));
        }

        let referring = request(Lookup::AnyRealm)?;
        let answer = self.ask(&kdcs, &referring.bytes).await?;
        referring
            .ticket(&answer.bytes)
            .map_err(|_| explain(refusal))
    }

    fn kdcs(&self, realm: &str) -> Result<Vec<String>, NoTicket> {
        self.credentials.kdcs(realm).map_err(NoTicket::Other)
    }

    async fn ask(&self, kdcs: &[String], message: &[u8]) -> Result<Answer, NoTicket> {
        let answer = self.issuer.kdcs.ask(kdcs, message).await;
        answer.map_err(NoTicket::KdcsUnresponsive)
    }

    fn terms(&self, request: KdcRequest) -> Result<RequestParams, NoTicket> {
        Ok(RequestParams {
            key_types: self
                .credentials
                .key_types(request)
                .map_err(NoTicket::Other)?,
            now: wall_clock(),
            // Use 31 bits, so that a KDC that reads the nonce as signed gets the same number.
            nonce: rand::random::<u32>() >> 1,
        })
    }
}
