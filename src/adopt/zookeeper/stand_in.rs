//! Stands in for ZooKeeper where that service has Ottla's image: enough for brokers to meet, and for health checks.
//!
//! It keeps its znodes in memory, and has no watches. A session ends with its connection.

use bytes::BufMut;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::client::{
    CLOSE_SESSION, CREATE, GET_CHILDREN, GET_DATA, Lifetime, NO_NODE, NODE_EXISTS, SET_DATA, put_bytes,
};
use super::{Fault, Fields, bytes, text};
use crate::protocol::wire::Reader;

const PING: i32 = 11;
const UNIMPLEMENTED: i32 = -6;
const QUOTA_EXCEEDED: i32 = -125;

const SESSION_MS: u32 = 10_000;
const MAX_REQUEST_BYTES: u32 = 16 * 1024;
const MAX_NODES: usize = 1024;
const MAX_CONNECTIONS: usize = 512;
/// A znode's versions and times. All are 0 here.
const STAT_BYTES: usize = 68;

const STATUS: &str = "Zookeeper version: Ottla's stand-in\nMode: standalone\n";

struct Node {
    data: Vec<u8>,
    /// The session, if the znode is ephemeral.
    owner: Option<u64>,
}

#[derive(Default)]
pub struct StandIn {
    nodes: Mutex<BTreeMap<String, Node>>,
    /// In an ensemble, only the first member has znodes. The others pass their sessions on to this address.
    first_member: Option<String>,
}

impl StandIn {
    pub fn new(first_member: Option<String>) -> Arc<Self> {
        Arc::new(Self { first_member, ..Self::default() })
    }

    /// Never returns.
    pub fn serve(self: Arc<Self>, listener: &TcpListener) {
        loop {
            match listener.accept() {
                Ok((stream, _)) if Arc::strong_count(&self) < MAX_CONNECTIONS => {
                    let shared = Arc::clone(&self);
                    // Without a thread, the connection closes, and its client tries again.
                    let _ = thread::Builder::new().spawn(move || shared.connection(&stream));
                }
                _ => thread::sleep(Duration::from_millis(100)),
            }
        }
    }

    fn connection(&self, stream: &TcpStream) {
        let (session, _) = uuid::Uuid::new_v4().as_u64_pair();
        // Whatever goes wrong ends only this session.
        let _ = self.converse(stream, session);
        self.nodes.lock().retain(|_, node| node.owner != Some(session));
    }

    fn converse(&self, mut stream: &TcpStream, session: u64) -> Result<(), Fault> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_millis(SESSION_MS.into())))?;
        stream.set_write_timeout(Some(Duration::from_millis(SESSION_MS.into())))?;

        let mut head = [0; 4];
        stream.read_exact(&mut head)?;
        if head.iter().all(u8::is_ascii_lowercase) {
            return Ok(four_letter_word(stream, head)?);
        }
        if let Some(first) = &self.first_member {
            return Ok(pass_on(stream, head, first)?);
        }

        body(stream, head)?;
        // The protocol's version, the time limit, the session, its password, and not read-only.
        let mut welcome = vec![0; 4];
        welcome.put_u32(SESSION_MS);
        welcome.put_u64(session);
        put_bytes(&mut welcome, &[0; 16]);
        welcome.put_u8(0);
        send(stream, &welcome)?;

        loop {
            stream.read_exact(&mut head)?;
            let request = body(stream, head)?;
            let mut fields = Reader::new(&request[..], false);
            let xid = fields.i32("xid")?;
            let operation = fields.i32("operation")?;

            let mut result = Vec::new();
            let code = self.answer(operation, &mut fields, session, &mut result)?;
            send(stream, &[&xid.to_be_bytes()[..], &0_i64.to_be_bytes(), &code.to_be_bytes(), &result].concat())?;
            if operation == CLOSE_SESSION {
                return Ok(());
            }
        }
    }

    /// Returns ZooKeeper's error code.
    fn answer(&self, operation: i32, fields: &mut Fields<'_>, session: u64, out: &mut Vec<u8>) -> Result<i32, Fault> {
        let mut nodes = self.nodes.lock();
        match operation {
            PING | CLOSE_SESSION => {}
            CREATE => {
                let path = text(fields)?;
                let data = bytes(fields)?.to_vec();
                // The flags follow the ACL.
                let rest = fields.take(fields.remaining(), "flags")?;
                let is_ephemeral = rest.ends_with(&(Lifetime::Ephemeral as i32).to_be_bytes());

                // Other programs must not trust it with their data.
                if !path.contains("/ottla/") {
                    return Ok(UNIMPLEMENTED);
                } else if nodes.contains_key(path) {
                    return Ok(NODE_EXISTS);
                } else if nodes.len() >= MAX_NODES {
                    return Ok(QUOTA_EXCEEDED);
                }
                nodes.insert(path.to_owned(), Node { data, owner: is_ephemeral.then_some(session) });
                put_bytes(out, path.as_bytes());
            }
            GET_DATA | SET_DATA => {
                let Some(node) = nodes.get_mut(text(fields)?) else { return Ok(NO_NODE) };
                match operation {
                    GET_DATA => put_bytes(out, &node.data),
                    _ => node.data = bytes(fields)?.to_vec(),
                }
                out.put_bytes(0, STAT_BYTES);
            }
            GET_CHILDREN => {
                let prefix = format!("{}/", text(fields)?);
                let below = nodes.keys().filter_map(|path| path.strip_prefix(&prefix));
                let names: Vec<&str> = below.filter(|name| !name.contains('/')).collect();
                out.put_u32(names.len() as u32);
                names.iter().for_each(|name| put_bytes(out, name.as_bytes()));
            }
            _ => return Ok(UNIMPLEMENTED),
        }
        Ok(0)
    }
}

fn four_letter_word(mut stream: &TcpStream, word: [u8; 4]) -> io::Result<()> {
    stream.write_all(if &word == b"ruok" { b"imok\n" } else { STATUS.as_bytes() })?;
    stream.shutdown(Shutdown::Write)?;
    // An unread line break would reset the connection, and the answer could be lost.
    io::copy(&mut stream.take(MAX_REQUEST_BYTES.into()), &mut io::sink()).map(drop)
}

fn pass_on(client: &TcpStream, head: [u8; 4], address: &str) -> io::Result<()> {
    let mut first = TcpStream::connect(address)?;
    first.set_nodelay(true)?;
    first.write_all(&head)?;

    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let copied = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both).and(copied).map(drop)
    };
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, || copy(&first, client))?;
        copy(client, &first)
    })
}

fn body(mut stream: &TcpStream, head: [u8; 4]) -> Result<Vec<u8>, Fault> {
    let length = Some(u32::from_be_bytes(head)).filter(|length| *length <= MAX_REQUEST_BYTES);
    let mut body = vec![0; length.ok_or("the request is too large")? as usize];
    stream.read_exact(&mut body)?;
    Ok(body)
}

fn send(mut stream: &TcpStream, body: &[u8]) -> io::Result<()> {
    let mut frame = Vec::new();
    put_bytes(&mut frame, body);
    stream.write_all(&frame)
}
