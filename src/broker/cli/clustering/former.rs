//! `--cluster` with an empty folder may be a new cluster, or its first node with a new disk.
//!
//! The other nodes try to reach a lost one several times a second, and tell a voter where the others are. So the node
//! listens before it writes anything. [`crate::cli::lost_disk`] does that for `--secure`.

use std::io::Read;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::ask::Seeds;
use super::listener::bind_controller_port;
use crate::client::Address;
use crate::client::address::parse_list;
use crate::cluster::quorum::raft::message::{self, Message, Request};
use crate::config::BrokerConfig;
use crate::config::cluster_note::{self, ClusterNote};
use crate::config::listener::SecurityProtocol;
use crate::peers::QUORUM_KEY;
use crate::protocol::join::{Join, Welcome};

const LISTENING: Duration = Duration::from_secs(1);

/// Once somebody has asked for this node. The leader tells its address only after some silence.
const LISTENING_FOR_ADDRESS: Duration = Duration::from_secs(10);

/// The cluster first has to fence this node's last process, and may have to elect a leader.
const RETURN_PATIENCE: Duration = Duration::from_secs(20);

const MAX_MESSAGE_BYTES: u32 = 16 * 1024 * 1024;

struct Seeker {
    from: IpAddr,
    /// Empty if nobody has named them.
    voters: Vec<Address>,
}

/// Whom to ask, if only the note is left in the log directories.
pub(super) fn noted_controllers(note: &ClusterNote) -> Vec<Address> {
    let parsed = note.controllers.iter().filter_map(|address| parse_list("controllers", address).ok());
    let controllers: Vec<Address> = parsed.flatten().collect();

    if !controllers.is_empty() {
        eprintln!(
            "ottla: this node has lost its data, and returns to its cluster: start the other nodes. With --secure, add --token and a copy of their secure/token. If it was the only voter, restore its backup. To begin a new cluster, delete {} in its log directories",
            cluster_note::FILE
        );
    }
    controllers
}

/// `None` if nobody knows this node.
pub(super) fn return_to_cluster(config: &BrokerConfig, join: &Join) -> Result<Option<Welcome>, String> {
    let open = config.listeners.controller.first().filter(|one| one.protocol == SecurityProtocol::Plaintext);
    let Some(own) = open else { return Ok(None) };
    let seeker = bind_controller_port(config)?.and_then(|listener| listen(&listener));
    let Some(Seeker { from, mut voters }) = seeker else { return Ok(None) };

    eprintln!("ottla: the folder of this node is empty, but {from} knows it: returning to that cluster");
    if voters.is_empty() {
        // Most machines of a cluster use the same ports.
        voters.push(Address { host: from.to_string(), port: own.bind.port });
    }
    let welcome = Seeds::in_plaintext(voters).ask_until(join, Some(Instant::now() + RETURN_PATIENCE));
    welcome.map(Some).map_err(|why| {
        format!(
            "this node was in a cluster before, which does not take it back ({why}). Start it with --join and the address of a broker that runs. If it was the only voter, restore its backup. To begin a new cluster, stop the nodes of the old one first"
        )
    })
}

fn listen(listener: &TcpListener) -> Option<Seeker> {
    listener.set_nonblocking(true).ok()?;
    let began = Instant::now();
    let mut patience = LISTENING;
    let mut seeker = None;
    // A node gives up its introduction when its other connection ends.
    let mut kept_open = Vec::new();

    while began.elapsed() < patience {
        let Ok((stream, from)) = listener.accept() else {
            std::thread::sleep(LISTENING / 100);
            continue;
        };
        let Some(message) = read_message(&stream) else { continue };
        kept_open.push(stream);

        let from = from.ip().to_canonical();
        match message.request {
            Request::Meet(other) if other.has_log => {
                let named = other.voters.values().chain([&other.address]);
                let voters = named.filter_map(|address| parse_list("voters", address).ok()).flatten().collect();
                return Some(Seeker { from, voters });
            }
            _ if message.to.is_some() => {
                seeker = Some(Seeker { from, voters: Vec::new() });
                patience = LISTENING_FOR_ADDRESS;
            }
            _ => {}
        }
    }
    seeker
}

/// The reverse of `Links::frame`.
fn read_message(mut stream: &TcpStream) -> Option<Message> {
    stream.set_nonblocking(false).ok()?;
    stream.set_read_timeout(Some(LISTENING / 4)).ok()?;
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut frame = Vec::new();
    stream.take(u32::from_be_bytes(length).min(MAX_MESSAGE_BYTES).into()).read_to_end(&mut frame).ok()?;

    let rest = frame.strip_prefix(&QUORUM_KEY.to_be_bytes())?;
    let (_version_and_correlation_id, rest) = rest.split_first_chunk::<6>()?;
    let (name_length, rest) = rest.split_first_chunk::<2>()?;
    let body = rest.get(usize::from(u16::from_be_bytes(*name_length))..)?;
    message::from_bytes::<Message>("a message", body).ok().map(|(message, ..)| message)
}
