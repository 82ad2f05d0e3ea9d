//! A client of ZooKeeper, without SASL. Adoptions, meetings and the way back use it.

use bytes::BufMut;
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use super::nodes::ROOTS;
use super::{Fault, Tree, text};
use crate::Say;
use crate::protocol::wire::Reader;
use crate::security::tls::ClientTls;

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
pub(super) const GET_CHILDREN: i32 = 8;
pub(super) const CLOSE_SESSION: i32 = -11;

pub(super) const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
pub(super) const NODE_EXISTS: i32 = -110;

const ALL_PERMISSIONS: i32 = 31;
const ANY_VERSION: i32 = -1;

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

/// Tries the servers in turn, until one answers or `patience` is over. The tree's paths are without `chroot`.
pub(super) fn read(servers: &str, chroot: &str, patience: Duration, say: Say) -> Result<Tree, Fault> {
    let (began, mut has_said) = (Instant::now(), false);
    loop {
        let mut failures = Vec::new();
        for server in servers.split(',').map(str::trim) {
            match Session::open(server, SESSION_MS).map_err(Fault::from).and_then(|session| session.copy(chroot)) {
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

pub struct Session {
    stream: BufReader<Box<dyn Stream>>,
    /// The numbers of the last question and the last answer.
    asked: i32,
    answered: i32,
    zxid: i64,
}

impl Session {
    pub fn open(server: &str, session_ms: i32) -> io::Result<Self> {
        Self::open_with(server, session_ms, None)
    }

    pub fn open_with(server: &str, session_ms: i32, tls: Option<&ClientTls>) -> io::Result<Self> {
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

        let mut session = Self { stream: BufReader::new(stream), asked: 0, answered: 0, zxid: 0 };
        // Protocol version and last seen zxid; the time limit; no earlier session; an empty password; not read-only.
        let mut hello = vec![0; 4 + 8];
        hello.put_i32(session_ms);
        hello.put_i64(0);
        hello.put_i32(16);
        hello.put_bytes(0, 16 + 1);
        session.send(&hello)?;
        session.receive()?;
        Ok(session)
    }

    fn copy(mut self, chroot: &str) -> Result<Tree, Fault> {
        let tree = self.tree(chroot)?;
        self.close();
        Ok(tree)
    }

    pub(super) fn tree(&mut self, chroot: &str) -> Result<Tree, Fault> {
        let (mut tree, mut size_bytes) = (Tree::default(), 0);
        let mut wanted: Vec<String> = ROOTS.iter().map(|root| (*root).to_owned()).collect();
        while !wanted.is_empty() {
            let paths = wanted.split_off(wanted.len().saturating_sub(NODES_AT_ONCE));
            for path in &paths {
                self.ask(GET_DATA, Some(&format!("{chroot}{path}")))?;
                self.ask(GET_CHILDREN, Some(&format!("{chroot}{path}")))?;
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
        let _ = self.ask(CLOSE_SESSION, None).and_then(|()| self.receive());
    }

    pub fn data(&mut self, path: &str) -> io::Result<Option<Vec<u8>>> {
        self.ask(GET_DATA, Some(path))?;
        let Some(answer) = self.answer(path).map_err(unreadable)? else { return Ok(None) };
        Ok(Some(super::bytes(&mut Reader::new(&answer[..], false)).map_err(unreadable)?.to_vec()))
    }

    pub fn children(&mut self, path: &str) -> io::Result<Vec<String>> {
        self.ask(GET_CHILDREN, Some(path))?;
        let Some(answer) = self.answer(path).map_err(unreadable)? else { return Ok(Vec::new()) };

        let mut names = Reader::new(&answer[..], false);
        let count = names.nullable_array("children").map_err(unreadable)?.unwrap_or(0);
        (0..count).map(|_| text(&mut names).map(str::to_owned).map_err(unreadable)).collect()
    }

    /// Also creates its parents. Returns false if the node exists.
    pub fn create(&mut self, path: &str, data: &[u8], lifetime: Lifetime) -> io::Result<bool> {
        // An ACL with one entry.
        let mut options = [1, ALL_PERMISSIONS].map(i32::to_be_bytes).concat();
        put_bytes(&mut options, b"world");
        put_bytes(&mut options, b"anyone");
        options.put_i32(lifetime as i32);

        let mut code = self.change(CREATE, path, data, &options)?;
        if let (NO_NODE, Some((parent, _))) = (code, path.rsplit_once('/')) {
            self.create(parent, &[], Lifetime::Persistent)?;
            code = self.change(CREATE, path, data, &options)?;
        }
        match code {
            0 | NODE_EXISTS => Ok(code == 0),
            _ => Err(io::Error::other(format!("it refuses to create {path}, with the error {code}"))),
        }
    }

    pub fn set_data(&mut self, path: &str, data: &[u8]) -> io::Result<()> {
        match self.change(SET_DATA, path, data, &ANY_VERSION.to_be_bytes())? {
            0 => Ok(()),
            code => Err(io::Error::other(format!("it refuses to change {path}, with the error {code}"))),
        }
    }

    /// Does nothing if there is no such node.
    pub fn delete(&mut self, path: &str) -> io::Result<()> {
        match self.call(DELETE, path, &ANY_VERSION.to_be_bytes())? {
            0 | NO_NODE => Ok(()),
            code => Err(io::Error::other(format!("it refuses to delete {path}, with the error {code}"))),
        }
    }

    /// Returns ZooKeeper's error code.
    fn change(&mut self, operation: i32, path: &str, data: &[u8], options: &[u8]) -> io::Result<i32> {
        let mut rest = Vec::new();
        put_bytes(&mut rest, data);
        rest.put_slice(options);
        self.call(operation, path, &rest)
    }

    fn call(&mut self, operation: i32, path: &str, rest: &[u8]) -> io::Result<i32> {
        self.asked += 1;
        let mut request = [self.asked, operation].map(i32::to_be_bytes).concat();
        put_bytes(&mut request, path.as_bytes());
        request.put_slice(rest);
        self.send(&request)?;

        let answer = self.receive()?;
        self.error_code(&mut Reader::new(&answer[..], false)).map_err(unreadable)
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

    fn ask(&mut self, operation: i32, path: Option<&str>) -> io::Result<()> {
        self.asked += 1;
        let mut request = Vec::new();
        request.put_i32(self.asked);
        request.put_i32(operation);
        if let Some(path) = path {
            request.put_u32(path.len() as u32);
            request.put_slice(path.as_bytes());
            // No watch.
            request.put_u8(0);
        }
        self.send(&request)
    }

    /// `None` if the node does not exist.
    fn answer(&mut self, path: &str) -> Result<Option<Vec<u8>>, Fault> {
        let answer = self.receive()?;
        let mut fields = Reader::new(&answer[..], false);
        match self.error_code(&mut fields)? {
            0 => Ok(Some(fields.take(fields.remaining(), "the answer")?.to_vec())),
            NO_NODE => Ok(None),
            NO_AUTH => Err(format!("{path} needs a login, so Ottla can only read it from ZooKeeper's files").into()),
            code => Err(format!("it answers with the error {code} for {path}").into()),
        }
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
