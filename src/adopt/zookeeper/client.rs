//! A client of ZooKeeper. Adoptions, meetings and the way back use it.

use bytes::BufMut;
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use super::acl::{Acl, Protection};
use super::connector::Connector;
use super::nodes::ROOTS;
use super::sasl::{Credentials, DIGEST_URI};
use super::{Fault, Tree, text};
use crate::Say;
use crate::protocol::wire::Reader;
use crate::security::tls::ClientTls;
use crate::types::BrokerId;

const DEFAULT_PORT: u16 = 2181;
const CONNECT_LIMIT: Duration = Duration::from_secs(3);
const ANSWER_LIMIT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(250);
pub(super) const SESSION_MS: i32 = 30_000;

const MAX_ANSWER_BYTES: u32 = 64 * 1024 * 1024;
const MAX_TREE_BYTES: usize = 1024 * 1024 * 1024;

/// The questions about this many nodes fit into a socket's buffer, so they can be sent before any answer is read.
const NODES_AT_ONCE: usize = 32;

pub(super) const CREATE: i32 = 1;
const DELETE: i32 = 2;
pub(super) const GET_DATA: i32 = 4;
pub(super) const SET_DATA: i32 = 5;
const GET_ACL: i32 = 6;
pub(super) const GET_CHILDREN: i32 = 8;
const SASL: i32 = 102;
pub(super) const CLOSE_SESSION: i32 = -11;

pub(super) const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
pub(super) const NODE_EXISTS: i32 = -110;
/// The answer to an ACL for the session's identities, if it has none.
const INVALID_ACL: i32 = -114;
const AUTHENTICATION_REQUIRED: i32 = -124;

const ANY_VERSION: i32 = -1;
const NO_WATCH: &[u8] = &[0];

#[derive(Clone, Copy)]
pub enum Lifetime {
    Persistent = 0,
    /// Until the session ends.
    Ephemeral = 1,
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn unreadable(fault: impl ToString) -> io::Error {
    io::Error::other(fault.to_string())
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Denied(String);

/// Whether ZooKeeper runs, but does not let this client in. Waiting does not help then.
pub fn is_denied(error: &io::Error) -> bool {
    matches!(error.get_ref(), Some(source) if source.is::<Denied>())
}

/// Tries the servers in turn, until one answers or `patience` is over.
pub(super) fn read(connector: &Connector, patience: Duration, say: Say) -> Result<Tree, Fault> {
    let (began, mut has_said) = (Instant::now(), false);
    loop {
        let mut failures = Vec::new();
        for server in connector.servers() {
            match connector.open_at(server, SESSION_MS).map_err(Fault::from).and_then(Session::copy) {
                Err(error) if error.downcast_ref().is_some_and(is_denied) => return Err(error),
                Err(error) if error.is::<io::Error>() => failures.push(format!("{server}: {error}")),
                answered => return answered,
            }
        }
        let failures = failures.join("; ");
        if began.elapsed() >= patience {
            return Err(format!("it does not answer ({failures})").into());
        }
        if !std::mem::replace(&mut has_said, true) {
            say(&format!(
                "waiting up to {} s for ZooKeeper, which has Kafka's metadata ({failures})",
                patience.as_secs()
            ));
        }
        std::thread::sleep(PAUSE);
    }
}

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

enum Login {
    None,
    /// With the reason.
    Failed(String),
    User(String),
}

/// Its callers' paths are without the chroot.
pub struct Session {
    pub id: i64,
    stream: BufReader<Box<dyn Stream>>,
    chroot: String,
    login: Login,
    /// For the znodes that it creates.
    pub protection: Protection,
    /// The numbers of the last question and the last answer.
    asked: i32,
    answered: i32,
    zxid: i64,
}

impl Session {
    pub(super) fn open(server: &str, chroot: &str, session_ms: i32, tls: Option<&ClientTls>) -> io::Result<Self> {
        let has_port = server.contains(':') && !server.ends_with(']');
        let server = if has_port { server.to_owned() } else { format!("{server}:{DEFAULT_PORT}") };
        let mut connected = Err(io::Error::other("it has no address"));
        for address in server.to_socket_addrs()? {
            connected = connected.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_LIMIT));
        }
        let stream = connected?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_LIMIT))?;
        stream.set_write_timeout(Some(ANSWER_LIMIT))?;

        let host = server.rsplit_once(':').map_or(server.as_str(), |(host, _)| host);
        let stream: Box<dyn Stream> = match tls {
            Some(tls) => Box::new(tls.wrap(host, stream).map_err(io::Error::other)?),
            None => Box::new(stream),
        };

        let mut session = Self {
            id: 0,
            stream: BufReader::new(stream),
            chroot: chroot.to_owned(),
            login: Login::None,
            protection: Protection::Open,
            asked: 0,
            answered: 0,
            zxid: 0,
        };
        // Protocol version and last seen zxid; the time limit; no earlier session; an empty password; not read-only.
        let mut hello = vec![0; 4 + 8];
        hello.put_i32(session_ms);
        hello.put_i64(0);
        hello.put_i32(16);
        hello.put_bytes(0, 16 + 1);
        session.send(&hello)?;

        // The id follows the protocol version and the time limit.
        let answer = session.receive()?;
        let id = answer.get(4 + 4..).and_then(<[u8]>::first_chunk).ok_or(io::ErrorKind::UnexpectedEof)?;
        session.id = i64::from_be_bytes(*id);
        Ok(session)
    }

    /// The error is a part of a sentence. ZooKeeper may have closed the connection then.
    pub(super) fn log_in(&mut self, credentials: &Credentials) -> Result<(), String> {
        let cnonce = uuid::Uuid::new_v4().simple().to_string();
        let response = self.exchange(&[]).and_then(|challenge| credentials.respond(&challenge, DIGEST_URI, &cnonce));
        let response = response.ok_or("ZooKeeper offers no SASL with DIGEST-MD5")?;

        if self.exchange(response.token.as_bytes()).as_deref() != Some(response.proof.as_bytes()) {
            return Err(format!("ZooKeeper has not accepted the password of the user {}", credentials.user));
        }
        self.login = Login::User(credentials.user.to_string());
        Ok(())
    }

    /// One step of SASL. Depending on its version, ZooKeeper refuses with an error, an empty token or a closed connection.
    fn exchange(&mut self, token: &[u8]) -> Option<Vec<u8>> {
        let mut body = Vec::new();
        put_bytes(&mut body, token);
        self.request(SASL, &body).ok()?;

        let (_, answer) = self.reply().ok().filter(|(code, _)| *code == 0)?;
        super::bytes(&mut Reader::new(&answer[..], false)).ok().map(<[u8]>::to_vec)
    }

    /// Fails if ZooKeeper demands a login. It says so only once, and that answer can be lost if more questions follow.
    pub(super) fn without_login(mut self, failure: Option<String>) -> io::Result<Self> {
        self.login = failure.map_or(Login::None, Login::Failed);
        match self.call(GET_DATA, "/", NO_WATCH) {
            Ok(code @ AUTHENTICATION_REQUIRED) => Err(self.refusal("read", "any znode", code)),
            Ok(_) => Ok(self),
            Err(error) => {
                let why = format!("the session has ended: {error}. It may need a login ({})", self.describe_login());
                Err(io::Error::new(error.kind(), why))
            }
        }
    }

    /// Who has logged in with SASL.
    pub fn user(&self) -> Option<&str> {
        if let Login::User(user) = &self.login { Some(user) } else { None }
    }

    pub fn login_failure(&self) -> Option<&str> {
        if let Login::Failed(why) = &self.login { Some(why) } else { None }
    }

    /// A part of a sentence.
    pub fn describe_login(&self) -> String {
        match &self.login {
            Login::None => "Ottla has no SASL login: name a JAAS file with a section Client in KAFKA_OPTS".to_owned(),
            Login::Failed(why) => why.clone(),
            Login::User(user) => format!("Ottla has logged in as {user}"),
        }
    }

    fn refusal(&self, verb: &str, path: &str, code: i32) -> io::Error {
        let denied = |what| io::Error::other(Denied(format!("{what} ({})", self.describe_login())));
        match code {
            NO_AUTH | AUTHENTICATION_REQUIRED => denied(format!("it does not allow Ottla to {verb} {path}")),
            INVALID_ACL => denied(format!("the ACL of zookeeper.set.acl for {path} needs a login")),
            _ => io::Error::other(format!("it refuses to {verb} {path}, with the error {code}")),
        }
    }

    fn whole(&self, path: &str) -> String {
        format!("{}{path}", self.chroot)
    }

    fn copy(mut self) -> Result<Tree, Fault> {
        let tree = self.tree()?;
        self.close();
        Ok(tree)
    }

    pub(super) fn tree(&mut self) -> Result<Tree, Fault> {
        let (mut tree, mut size_bytes) = (Tree::default(), 0);
        let mut wanted: Vec<String> = ROOTS.iter().map(|root| (*root).to_owned()).collect();
        while !wanted.is_empty() {
            let paths = wanted.split_off(wanted.len().saturating_sub(NODES_AT_ONCE));
            for path in &paths {
                self.ask(GET_DATA, &self.whole(path), NO_WATCH)?;
                self.ask(GET_CHILDREN, &self.whole(path), NO_WATCH)?;
            }
            for path in paths {
                let (Some(data), Some(children)) = (self.answer(&path)?, self.answer(&path)?) else { continue };
                let mut names = Reader::new(&children[..], false);
                let count = names.nullable_array("children")?.unwrap_or(0);
                size_bytes += data.len() + children.len() + count * path.len();
                if size_bytes > MAX_TREE_BYTES {
                    return Err(format!("it has more than {MAX_TREE_BYTES} bytes").into());
                }
                for _ in 0..count {
                    wanted.push(format!("{path}/{}", text(&mut names)?));
                }
                tree.nodes.insert(path, super::bytes(&mut Reader::new(&data[..], false))?.to_vec());
            }
        }
        Ok(Tree { zxid: self.zxid, ..tree })
    }

    pub fn close(&mut self) {
        // Otherwise the session expires by itself.
        let _ = self.request(CLOSE_SESSION, &[]).and_then(|()| self.receive());
    }

    pub fn data(&mut self, path: &str) -> io::Result<Option<Vec<u8>>> {
        self.ask(GET_DATA, &self.whole(path), NO_WATCH)?;
        let Some(answer) = self.answer(path)? else { return Ok(None) };
        Ok(Some(super::bytes(&mut Reader::new(&answer[..], false)).map_err(unreadable)?.to_vec()))
    }

    pub fn children(&mut self, path: &str) -> io::Result<Vec<String>> {
        self.ask(GET_CHILDREN, &self.whole(path), NO_WATCH)?;
        let Some(answer) = self.answer(path)? else { return Ok(Vec::new()) };

        let mut names = Reader::new(&answer[..], false);
        let count = names.nullable_array("children").map_err(unreadable)?.unwrap_or(0);
        (0..count).map(|_| text(&mut names).map(str::to_owned).map_err(unreadable)).collect()
    }

    pub fn running_kafkas(&mut self) -> io::Result<Vec<BrokerId>> {
        Ok(self.children("/brokers/ids")?.iter().filter_map(|id| id.parse().ok()).collect())
    }

    pub fn acl(&mut self, path: &str) -> io::Result<Option<Acl>> {
        self.ask(GET_ACL, &self.whole(path), &[])?;
        self.answer(path)?.map(|answer| Acl::decode(&answer).map_err(unreadable)).transpose()
    }

    /// Also creates its parents. Returns false if the node exists.
    pub fn create(&mut self, path: &str, data: &[u8], lifetime: Lifetime) -> io::Result<bool> {
        self.create_whole(&self.whole(path), data, lifetime)
    }

    fn create_whole(&mut self, whole: &str, data: &[u8], lifetime: Lifetime) -> io::Result<bool> {
        let protection = self.protection;
        let mut options = protection.encode(whole.strip_prefix(&self.chroot).unwrap_or_default(), self.user());
        options.put_i32(lifetime as i32);

        let mut code = self.change(CREATE, whole, data, &options)?;
        if let (NO_NODE, Some((parent, _))) = (code, whole.rsplit_once('/')) {
            self.create_whole(parent, &[], Lifetime::Persistent)?;
            code = self.change(CREATE, whole, data, &options)?;
        }
        match code {
            0 | NODE_EXISTS => Ok(code == 0),
            INVALID_ACL if protection == Protection::IfAuthenticated => {
                self.protection = Protection::Open;
                self.create_whole(whole, data, lifetime)
            }
            _ => Err(self.refusal("create", whole, code)),
        }
    }

    pub fn set_data(&mut self, path: &str, data: &[u8]) -> io::Result<()> {
        match self.change(SET_DATA, &self.whole(path), data, &ANY_VERSION.to_be_bytes())? {
            0 => Ok(()),
            code => Err(self.refusal("change", path, code)),
        }
    }

    /// Does nothing if there is no such node.
    pub fn delete(&mut self, path: &str) -> io::Result<()> {
        match self.call(DELETE, &self.whole(path), &ANY_VERSION.to_be_bytes())? {
            0 | NO_NODE => Ok(()),
            code => Err(self.refusal("delete", path, code)),
        }
    }

    /// Returns ZooKeeper's error code.
    fn change(&mut self, operation: i32, whole: &str, data: &[u8], options: &[u8]) -> io::Result<i32> {
        let mut rest = Vec::new();
        put_bytes(&mut rest, data);
        rest.put_slice(options);
        self.call(operation, whole, &rest)
    }

    fn call(&mut self, operation: i32, whole: &str, rest: &[u8]) -> io::Result<i32> {
        self.ask(operation, whole, rest)?;
        self.reply().map(|(code, _)| code)
    }

    /// Reads the header of an answer.
    fn error_code(&mut self, fields: &mut super::Fields<'_>) -> Result<i32, Fault> {
        self.answered += 1;
        if fields.i32("xid")? != self.answered {
            return Err("it answers what was not asked".into());
        }
        self.zxid = self.zxid.max(fields.i64("zxid")?);
        Ok(fields.i32("error")?)
    }

    fn ask(&mut self, operation: i32, whole: &str, rest: &[u8]) -> io::Result<()> {
        let mut body = Vec::new();
        put_bytes(&mut body, whole.as_bytes());
        body.put_slice(rest);
        self.request(operation, &body)
    }

    /// `None` if the node does not exist.
    fn answer(&mut self, path: &str) -> io::Result<Option<Vec<u8>>> {
        match self.reply()? {
            (0, body) => Ok(Some(body)),
            (NO_NODE, _) => Ok(None),
            (code, _) => Err(self.refusal("read", path, code)),
        }
    }

    fn request(&mut self, operation: i32, body: &[u8]) -> io::Result<()> {
        self.asked += 1;
        self.send(&[&self.asked.to_be_bytes()[..], &operation.to_be_bytes(), body].concat())
    }

    /// ZooKeeper's error code, and what follows it.
    fn reply(&mut self) -> io::Result<(i32, Vec<u8>)> {
        let answer = self.receive()?;
        let mut fields = Reader::new(&answer[..], false);
        let code = self.error_code(&mut fields).map_err(unreadable)?;
        Ok((code, fields.take(fields.remaining(), "the answer").map_err(unreadable)?.to_vec()))
    }

    fn send(&mut self, body: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(&[&(body.len() as u32).to_be_bytes()[..], body].concat())?;
        self.stream.get_mut().flush()
    }

    fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length);
        if length > MAX_ANSWER_BYTES {
            return Err(io::Error::other("it is no ZooKeeper, or it needs TLS"));
        }
        let mut body = vec![0; length as usize];
        self.stream.read_exact(&mut body)?;
        Ok(body)
    }
}
