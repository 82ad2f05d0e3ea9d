//! Gets tickets from a KDC, for tools and for nodes that log in to others (RFC 4120, section 3.1 and 3.3).

use super::accept::{encrypted_to_der, key_to_der};
use super::context::{self, Context};
use super::der::{self, Element, application};
use super::encryption::{Encryption, Key, Usage};
use super::keytab::{Entry, Keytab};
use super::principal::Principal;
use super::profile::Profile;
use super::ticket_cache;
use aws_lc_rs::rand;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// For one KDC. There may be others.
const KDC_TIMEOUT: Duration = Duration::from_secs(5);
/// Tickets are far smaller, even with the groups that Active Directory adds.
const MAX_ANSWER_BYTES: u32 = 1 << 20;
/// A ticket that ends within this time is not used for a new login.
const MARGIN_SECONDS: i64 = 60;
/// As late as the KDC allows.
const LATEST: i64 = 0x7f57_a825;

/// What old and new KDCs like best, first.
const WANTED: [Encryption; 4] =
    [Encryption::Aes256Sha1, Encryption::Aes128Sha1, Encryption::Aes256Sha384, Encryption::Aes128Sha256];

/// A ticket, and the key that proves that it belongs to the client.
#[derive(Clone)]
pub struct Grant {
    pub client: Principal,
    pub ticket: Vec<u8>,
    pub key: Key,
    /// Seconds since 1970.
    pub ends_at: i64,
}

impl Grant {
    fn is_fresh(&self) -> bool {
        self.ends_at > now().0 + MARGIN_SECONDS
    }
}

/// Where the first ticket comes from.
#[derive(Clone, Debug)]
pub enum Source {
    Keytab {
        path: PathBuf,
        principal: Principal,
    },
    /// What `kinit` got.
    Cache(String),
}

#[derive(Debug, PartialEq, Eq)]
pub enum TicketError {
    /// Somebody has to do something.
    Refused(String),
    /// It may go well the next time.
    Unreachable(String),
}

impl From<String> for TicketError {
    fn from(why: String) -> Self {
        Self::Refused(why)
    }
}

impl From<&str> for TicketError {
    fn from(why: &str) -> Self {
        Self::Refused(why.to_owned())
    }
}

/// Has a client's tickets for services.
pub struct Tickets {
    source: Source,
    profile: Profile,
    /// The first part of the services' names.
    service: String,
    first: Mutex<Option<Arc<Grant>>>,
    by_host: Mutex<HashMap<String, Arc<Grant>>>,
}

/// Seconds and microseconds since 1970.
pub(super) fn now() -> (i64, i64) {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    (i64::try_from(now.as_secs()).unwrap_or(i64::MAX), now.subsec_micros().into())
}

/// Fits into 31 bits, because some programs read these numbers with a sign.
pub(super) fn random_number() -> Option<u32> {
    let mut bytes = [0; 4];
    rand::fill(&mut bytes).ok()?;
    Some(u32::from_be_bytes(bytes) >> 2)
}

const CIPHER_FAILED: &str = "random numbers or the cipher have failed";

impl Tickets {
    pub fn new(source: Source, profile: Profile, service: &str) -> Self {
        Self { source, profile, service: service.to_owned(), first: Mutex::default(), by_host: Mutex::default() }
    }

    #[cfg(test)]
    pub fn add(&self, host: &str, grant: Grant) {
        self.by_host.lock().insert(host.to_owned(), Arc::new(grant));
    }

    /// The ticket for the service on a host, if [`Self::renew`] has got one.
    pub fn of(&self, host: &str) -> Option<Arc<Grant>> {
        self.by_host.lock().get(host).cloned()
    }

    /// Gets a ticket for the service on this host, if there is none that is still good.
    ///
    /// # Errors
    /// Nobody gives a ticket. The sentence says what to do.
    pub async fn renew(&self, host: &str) -> Result<(), TicketError> {
        if self.of(host).is_some_and(|grant| grant.is_fresh()) {
            return Ok(());
        }
        let first = self.first_ticket().await?;
        let realm = &first.client.realm;
        if let Some(other) = self.profile.realm_of(host).filter(|other| other != realm) {
            return Err(format!(
                "{host} is in the realm {other}, and {} is not. Ottla logs in only within a realm",
                first.client
            )
            .into());
        }
        let service = Principal { parts: vec![self.service.clone(), host.to_lowercase()], realm: realm.clone() };
        let grant = self.for_service(&first, &service).await?;
        self.by_host.lock().insert(host.to_owned(), Arc::new(grant));
        Ok(())
    }

    /// The service refuses the ticket. It may have a new key, and the next ticket is made with it.
    pub fn forget(&self, host: &str) {
        self.by_host.lock().remove(host);
    }

    async fn first_ticket(&self) -> Result<Arc<Grant>, TicketError> {
        if let Some(first) = self.first.lock().clone().filter(|first| first.is_fresh()) {
            return Ok(first);
        }
        let first = match &self.source {
            Source::Keytab { path, principal } => self.with_keytab(&Keytab::read(path)?, principal).await?,
            Source::Cache(path) => {
                let first = ticket_cache::first_ticket(path)?;
                if !first.is_fresh() {
                    return Err(format!("the ticket of {} in {path} has expired. Run `kinit`", first.client).into());
                }
                first
            }
        };
        let first = Arc::new(first);
        *self.first.lock() = Some(Arc::clone(&first));
        Ok(first)
    }

    async fn with_keytab(&self, keytab: &Keytab, client: &Principal) -> Result<Grant, TicketError> {
        let own = newest_key(&keytab.of(client)?).ok_or(CIPHER_FAILED)?;
        let realm = &client.realm;
        let service = Principal { parts: vec!["krbtgt".into(), realm.clone()], realm: realm.clone() };
        let nonce = random_number().ok_or(CIPHER_FAILED)?;
        let (seconds, micros) = now();
        let time = der::fields(&[(0, der::time(seconds)), (1, der::integer(micros))]);
        let proof = encrypted_to_der(own, Usage::Timestamp, &time).ok_or(CIPHER_FAILED)?;
        const ENCRYPTED_TIMESTAMP: i64 = 2;
        let proof = der::fields(&[(1, der::integer(ENCRYPTED_TIMESTAMP)), (2, der::octets(&proof))]);
        let body = body(Some(client), &service, nonce, &[own.encryption]);
        let message = der::fields(&[(1, der::integer(5)), (2, der::integer(10)), (3, der::list([proof])), (4, body)]);
        let answer = self.ask(realm, &der::element(application(10), &message), client, &service).await?;
        let answer = read_answer(&answer, 11, own, Usage::FirstTicketAnswer, nonce, client).ok_or_else(|| {
            format!(
                "the KDC of {realm} gave a ticket for {client} that the key in {} does not open. Make the keytab again",
                keytab.path.display()
            )
        })?;
        answer.only_for(&service)
    }

    async fn for_service(&self, first: &Grant, service: &Principal) -> Result<Grant, TicketError> {
        let nonce = random_number().ok_or(CIPHER_FAILED)?;
        let body = body(None, service, nonce, &WANTED);
        let checksum = first.key.checksum(Usage::TicketRequestChecksum, &[&body]).ok_or(CIPHER_FAILED)?;
        let kind = first.key.encryption.checksum_id();
        let request = Request { grant: first, checksum: (kind, &checksum), key: None, sequence: None, options: 0 };
        let (request, _) = request.message(Usage::TicketRequest).ok_or(CIPHER_FAILED)?;
        const TICKET_REQUEST: i64 = 1;
        let proof = der::fields(&[(1, der::integer(TICKET_REQUEST)), (2, der::octets(&request))]);
        let message = der::fields(&[(1, der::integer(5)), (2, der::integer(12)), (3, der::list([proof])), (4, body)]);
        let message = der::element(application(12), &message);
        let answer = self.ask(&first.client.realm, &message, &first.client, service).await?;
        read_answer(&answer, 13, &first.key, Usage::TicketAnswer, nonce, &first.client)
            .ok_or_else(|| format!("the KDC's answer with the ticket for {service} is malformed"))?
            .only_for(service)
    }

    /// Asks one KDC after the other until one answers.
    async fn ask(
        &self,
        realm: &str,
        message: &[u8],
        client: &Principal,
        service: &Principal,
    ) -> Result<Vec<u8>, TicketError> {
        let kdcs = self.profile.kdcs(realm);
        if kdcs.is_empty() {
            let source = self.profile.source();
            return Err(format!("{source} names no kdc for the realm {realm}. Add it to [realms]").into());
        }
        let mut error = String::new();
        for kdc in kdcs {
            let answer = match timeout(KDC_TIMEOUT, exchange(&kdc, message)).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(failure)) => {
                    error = format!("the KDC {kdc} of {realm} does not answer over TCP: {failure}");
                    continue;
                }
                Err(_) => {
                    error = format!("the KDC {kdc} of {realm} has not answered within {} s", KDC_TIMEOUT.as_secs());
                    continue;
                }
            };
            return match der::open(&answer, application(30)).and_then(|refusal| refusal.inside(der::SEQUENCE)) {
                None => Ok(answer),
                Some(refusal) => Err(explain(refusal, &kdc, client, service).into()),
            };
        }
        Err(TicketError::Unreachable(error))
    }
}

/// What a KDC's refusal means, and what to do.
fn explain(refusal: Element<'_>, kdc: &str, client: &Principal, service: &Principal) -> String {
    let code = refusal.field(6).and_then(Element::integer).unwrap_or_default();
    match code {
        6 => format!("the KDC {kdc} does not know {client}. Correct principal in sasl.jaas.config"),
        7 => format!(
            "the KDC {kdc} has no service {service}. This name comes from sasl.kerberos.service.name and the broker's host"
        ),
        14 => format!("the KDC {kdc} has no AES key for {client} or {service}"),
        18 => format!("the KDC {kdc} has locked {client}"),
        23 => format!("the password of {client} has expired"),
        24 => format!("the key of {client} in the keytab is not the one that the KDC {kdc} has. Make the keytab again"),
        32 => format!("the ticket of {client} has expired. Run `kinit`"),
        37 => {
            format!("the clocks of this machine and of the KDC {kdc} differ too much. Set both, for example with NTP")
        }
        _ => {
            let text = refusal.field(11).and_then(Element::text).unwrap_or("no reason");
            format!("the KDC {kdc} refuses a ticket of {client} for {service}: error {code}, {text}")
        }
    }
}

async fn exchange(kdc: &str, message: &[u8]) -> io::Result<Vec<u8>> {
    let mut socket = TcpStream::connect(kdc).await?;
    let length = u32::try_from(message.len()).map_err(io::Error::other)?;
    socket.write_all(&[&length.to_be_bytes(), message].concat()).await?;
    let length = socket.read_u32().await?;
    if length > MAX_ANSWER_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "this is no KDC"));
    }
    let mut answer = vec![0; length as usize];
    socket.read_exact(&mut answer).await?;
    Ok(answer)
}

/// What is asked for.
fn body(client: Option<&Principal>, service: &Principal, nonce: u32, kinds: &[Encryption]) -> Vec<u8> {
    let mut fields = vec![(0, der::flags(0))];
    fields.extend(client.map(|client| (1, client.to_der())));
    fields.extend([
        (2, der::text(&service.realm)),
        (3, service.to_der()),
        (5, der::time(LATEST)),
        (7, der::integer(nonce.into())),
        (8, der::list(kinds.iter().map(|kind| der::integer(kind.id())))),
    ]);
    der::fields(&fields)
}

/// The key that a KDC likes best. It knows only those of the newest version. `entries` begin with that.
fn newest_key<'a>(entries: &[&'a Entry]) -> Option<&'a Key> {
    let usable = || entries.iter().filter_map(|entry| Some((entry.version, entry.key.as_ref()?)));
    let (newest, _) = usable().next()?;
    let of_kind = |kind: &Encryption| usable().find(|(version, key)| *version == newest && key.encryption == *kind);
    WANTED.iter().find_map(of_kind).map(|(_, key)| key)
}

struct Answer {
    grant: Grant,
    service: Principal,
}

impl Answer {
    /// A request may be changed on its way, and the KDC's answer says what it got.
    fn only_for(self, asked: &Principal) -> Result<Grant, TicketError> {
        match self.service == *asked {
            true => Ok(self.grant),
            false => Err(format!("the KDC gave a ticket for {} and not for {asked}", self.service).into()),
        }
    }
}

fn read_answer(answer: &[u8], kind: u8, key: &Key, usage: Usage, nonce: u32, client: &Principal) -> Option<Answer> {
    let answer = der::open(answer, application(kind))?.inside(der::SEQUENCE)?;
    let ticket = answer.field(5)?.with_tag(application(1))?;
    let sealed = answer.field(6)?.field(2)?.octets()?;
    let plain = key.decrypt(usage, sealed).ok()?;
    // Some KDCs use the tag of the other answer.
    let part = der::open(&plain, application(25)).or_else(|| der::open(&plain, application(26)))?;
    let part = part.inside(der::SEQUENCE)?;
    if part.field(2)?.integer()? != i64::from(nonce) {
        return None;
    }
    let grant = Grant {
        client: client.clone(),
        ticket: der::element(application(1), ticket.content),
        key: part.key(0)?.ok()?,
        ends_at: part.field(7)?.time()?,
    };
    Some(Answer { grant, service: part.principal(9, 10)? })
}

/// Shows a ticket to a service.
pub(super) struct Request<'a> {
    pub grant: &'a Grant,
    /// Its kind, and its bytes.
    pub checksum: (i64, &'a [u8]),
    pub key: Option<&'a Key>,
    pub sequence: Option<u32>,
    pub options: u32,
}

impl Request<'_> {
    /// Returns the message, and the time in it.
    pub fn message(&self, usage: Usage) -> Option<(Vec<u8>, (i64, i64))> {
        let Self { grant, checksum, .. } = self;
        let time = now();
        let checksum = der::fields(&[(0, der::integer(checksum.0)), (1, der::octets(checksum.1))]);
        let mut fields = vec![
            (0, der::integer(5)),
            (1, der::text(&grant.client.realm)),
            (2, grant.client.to_der()),
            (3, checksum),
            (4, der::integer(time.1)),
            (5, der::time(time.0)),
        ];
        fields.extend(self.key.map(|key| (6, key_to_der(key))));
        fields.extend(self.sequence.map(|number| (7, der::integer(number.into()))));
        let authenticator = der::element(application(2), &der::fields(&fields));
        let message = der::fields(&[
            (0, der::integer(5)),
            (1, der::integer(14)),
            (2, der::flags(self.options)),
            (3, grant.ticket.clone()),
            (4, encrypted_to_der(&grant.key, usage, &authenticator)?),
        ]);
        Some((der::element(application(14), &message), time))
    }
}

/// A client that has shown its ticket, and waits for the server's proof.
pub struct Initiated {
    session_key: Key,
    own_key: Key,
    time: (i64, i64),
    sequence: u32,
}

impl Initiated {
    /// Returns the first message for the server, too.
    pub fn new(grant: &Grant) -> Result<(Self, Vec<u8>), String> {
        const MUTUAL_REQUIRED: u32 = 1 << (31 - 2);
        let make = || {
            let wishes = context::MUTUAL | context::REPLAY_SEQUENCE_INTEGRITY;
            let checksum = [&16_u32.to_le_bytes()[..], &[0; 16], &wishes.to_le_bytes()].concat();
            let (own_key, sequence) = (Key::random(grant.key.encryption)?, random_number()?);
            let request = Request {
                grant,
                checksum: (context::WISHES, &checksum),
                key: Some(&own_key),
                sequence: Some(sequence),
                options: MUTUAL_REQUIRED,
            };
            let (message, time) = request.message(Usage::Authenticator)?;
            let initiated = Self { session_key: grant.key.clone(), own_key, time, sequence };
            Some((initiated, context::framed(context::REQUEST, &message)))
        };
        make().ok_or_else(|| CIPHER_FAILED.to_owned())
    }

    /// Checks the server's answer.
    pub fn finish(self, answer: &[u8]) -> Result<Context, String> {
        let server_key = || {
            let (context::ANSWER, message) = context::unframed(answer)? else { return None };
            let message = der::open(message, application(15))?.inside(der::SEQUENCE)?;
            let plain = self.session_key.decrypt(Usage::Answer, message.field(2)?.field(2)?.octets()?).ok()?;
            let part = der::open(&plain, application(27))?.inside(der::SEQUENCE)?;
            let time = (part.field(0)?.time()?, part.field(1)?.integer()?);
            // The server may choose the key, or take the client's.
            (time == self.time).then(|| part.key(2).transpose().ok())?
        };
        let server_key =
            server_key().ok_or("the broker has not proved that it is the service of its Kerberos ticket")?;
        Ok(Context {
            has_acceptor_key: server_key.is_some(),
            key: server_key.unwrap_or(self.own_key),
            is_acceptor: false,
            sequence: self.sequence.into(),
        })
    }
}

#[cfg(test)]
mod tests;
