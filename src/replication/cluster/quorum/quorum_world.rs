//! Several members of a quorum in one process, for tests: their network can be cut, slow and lossy, and they can stop, start and lose their directories. With tokio's
//! time paused, a test takes no longer than its work.

use crate::cluster::metadata::format;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use super::raft::message::{Message, Refusal, Request, Response};
use super::raft::network::{Ended, HoldFuture, QuorumTransport, TransportError, TransportFuture};
use crate::cluster::decide::brokers;
use crate::cluster::fixtures::{broker, options};
use crate::cluster::metadata::format::FEATURE;
use crate::cluster::quorum::storage::MemoryQuorumStore;
use crate::cluster::*;
use crate::sim::Random;
use crate::types::SystemClock;
use crate::types::task::Process;

/// Longer than any election here takes.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The wires between the nodes of one test.
pub struct Wires {
    nodes: Mutex<BTreeMap<BrokerId, Arc<Cluster>>>,
    /// Each node's last process.
    processes: Mutex<BTreeMap<BrokerId, Process>>,
    /// Each node's port, if it is not 1. Nobody is at its other ports.
    ports: Mutex<BTreeMap<BrokerId, u16>>,
    /// From whom nothing comes to whom.
    cut: Mutex<BTreeSet<(BrokerId, BrokerId)>>,
    noise: Mutex<Noise>,
    pub snapshots: AtomicUsize,
    /// Nodes that read and say no more than the first released clusters.
    oldest: Mutex<BTreeSet<BrokerId>>,
}

struct Noise {
    random: Random,
    /// One message in so many is lost; 0 for none.
    lost_in: u64,
    longest_delay_ms: u64,
}

/// One node's end of the wires.
struct Plug {
    node: BrokerId,
    wires: Arc<Wires>,
}

impl Wires {
    pub fn address(&self, node: BrokerId) -> String {
        format!("node-{node}:{}", self.ports.lock().get(&node).unwrap_or(&1))
    }

    pub fn process(&self, node: BrokerId) -> Process {
        self.processes.lock().get(&node).cloned().unwrap_or_default()
    }

    /// The node that an address names, and whether it is there.
    fn at(&self, address: &str) -> (BrokerId, bool) {
        let node = address.trim_start_matches("node-").split(':').next().unwrap().parse().unwrap();
        (node, self.address(node) == address)
    }

    /// A message's way from one node to another; false when it does not arrive.
    pub async fn carry(&self, from: BrokerId, to: BrokerId) -> bool {
        let delay_ms = {
            let noise = &mut *self.noise.lock();
            if noise.lost_in > 0 && noise.random.once_in(noise.lost_in) {
                return false;
            }
            noise.random.below(noise.longest_delay_ms + 1)
        };
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        !self.cut.lock().contains(&(from, to))
    }
}

impl Wires {
    /// From now on, a node reads and says no more than the first released clusters, or as much as all others again.
    pub fn speaks_first_version(&self, node: BrokerId, does: bool) {
        let mut oldest = self.oldest.lock();
        if does {
            oldest.insert(node)
        } else {
            oldest.remove(&node)
        };
    }

    /// What somebody with a node's version of ottla would say: the first one sent nothing behind the value.
    fn said_by<'a, T: serde::de::DeserializeOwned>(&self, node: BrokerId, message: &'a [u8]) -> &'a [u8] {
        if !self.oldest.lock().contains(&node) {
            return message;
        }
        let (_, tail) = format::decode_first::<T>("a message", message).unwrap();
        &message[..message.len() - tail.len()]
    }
}

static CONNECTION: AtomicU64 = AtomicU64::new(1);

/// How often a held connection looks whether the other side has gone.
const LOOK: Duration = Duration::from_millis(20);

impl Plug {
    async fn exchange(
        &self,
        _: BrokerId,
        address: &str,
        message: &[u8],
        connection: u64,
    ) -> Result<Bytes, TransportError> {
        let (node, is_there) = self.wires.at(address);
        let down = || TransportError::Unreachable { node, address: address.to_owned(), what: "it is down".to_owned() };
        if !is_there {
            return Err(down());
        }
        if !self.wires.carry(self.node, node).await {
            // Nobody hears of a message that is lost on a real wire, either.
            std::future::pending::<()>().await;
        }
        if message[0] > format::FIRST_VERSION && self.wires.oldest.lock().contains(&node) {
            let refusal = Refusal::Unreadable { what: "too new".to_owned() };
            return Ok(format::encode(&Response::Refused(refusal)).unwrap().into());
        }
        let message = self.wires.said_by::<Message>(self.node, message);
        let parsed = format::decode::<Message>("a message", message).unwrap();
        if matches!(parsed.request, Request::InstallSnapshot(_)) {
            self.wires.snapshots.fetch_add(1, Ordering::Relaxed);
        }
        let cluster = self.wires.nodes.lock().get(&node).cloned().ok_or_else(down)?;
        let process = self.wires.process(node);
        let answer = if process.stands_still() {
            // It reads the message later, even if nobody waits for the answer any more.
            let message = message.to_vec();
            let answer = process.run(async move { cluster.answer(&message, connection).await });
            tokio::spawn(answer).await.map_err(|_| down())?
        } else {
            process.run(cluster.answer(message, connection)).await
        };
        if !self.wires.carry(node, self.node).await {
            std::future::pending::<()>().await;
        }
        Ok(answer.slice_ref(self.wires.said_by::<Response>(node, &answer)))
    }
}

impl QuorumTransport for Plug {
    fn send<'a>(&'a self, node: BrokerId, address: &'a str, message: Bytes) -> TransportFuture<'a> {
        Box::pin(async move { self.exchange(node, address, &message, 0).await })
    }

    fn hold<'a>(&'a self, _: BrokerId, address: &'a str, message: Bytes) -> HoldFuture<'a> {
        let (node, _) = self.wires.at(address);
        Box::pin(async move {
            let held = Held { node, wires: self.wires.clone(), connection: CONNECTION.fetch_add(1, Ordering::Relaxed) };
            let answer = self.exchange(node, address, &message, held.connection).await?;
            let other = self.wires.nodes.lock().get(&node).cloned();
            let ended: Ended = Box::pin(async move {
                let is_there = |other: &Arc<Cluster>| {
                    held.wires.nodes.lock().get(&held.node).is_some_and(|now| Arc::ptr_eq(now, other))
                };
                while other.as_ref().is_some_and(is_there) {
                    tokio::time::sleep(LOOK).await;
                }
            });
            Ok((answer, ended))
        })
    }
}

/// A connection that is kept open. The other side sees it end.
struct Held {
    node: BrokerId,
    wires: Arc<Wires>,
    connection: u64,
}

impl Drop for Held {
    fn drop(&mut self) {
        let other = self.wires.nodes.lock().get(&self.node).cloned();
        if let Some(other) = other {
            other.connection_ended(self.connection);
        }
    }
}

pub struct Quorum {
    pub ids: Vec<BrokerId>,
    /// How long brokers may be silent. Most tests have brokers that never speak.
    pub session_ms: u64,
    /// Levels that a new cluster starts with.
    pub features: BTreeMap<Arc<str>, i16>,
    /// `min.insync.replicas`
    pub min_in_sync: i32,
    pub clock: SharedClock,
    /// Nodes that do not have that clock.
    pub own_clocks: BTreeMap<BrokerId, SharedClock>,
    /// `ottla.restore.without.nodes`
    pub restores_without: BTreeSet<BrokerId>,
    /// For the nodes that start from now on.
    pub has_unproven_disks: bool,
    /// See [`Founding::may_have_grown`]. For [`Self::up_with_servers`].
    pub may_have_grown: bool,
    /// For all starts, instead of a random one.
    pub incarnation_id: Option<Uuid>,
    pub wires: Arc<Wires>,
    /// Each node's directory: its id and what is in it.
    pub(crate) directories: Mutex<BTreeMap<BrokerId, (Uuid, Arc<MemoryQuorumStore>)>>,
}

impl Quorum {
    /// Nodes 1 to `size`, none of which runs.
    pub fn new(size: BrokerId, seed: u64) -> Self {
        crate::types::task::make_repeatable();

        let ids: Vec<BrokerId> = (1..=size).collect();
        let directories = ids.iter().map(|id| (*id, (directory_id(*id, 0), Arc::default()))).collect();
        let noise = Noise { random: Random::new(seed), lost_in: 0, longest_delay_ms: 1 };
        let wires = Wires {
            nodes: Mutex::default(),
            processes: Mutex::default(),
            ports: Mutex::default(),
            cut: Mutex::default(),
            noise: Mutex::new(noise),
            snapshots: AtomicUsize::new(0),
            oldest: Mutex::default(),
        };
        Self {
            ids,
            session_ms: 3_600_000,
            features: options(1, Arc::new(MemoryQuorumStore::default())).features,
            min_in_sync: 1,
            clock: Arc::new(SystemClock),
            own_clocks: BTreeMap::new(),
            restores_without: BTreeSet::new(),
            has_unproven_disks: false,
            may_have_grown: false,
            incarnation_id: None,
            wires: Arc::new(wires),
            directories: Mutex::new(directories),
        }
    }

    pub async fn start(size: BrokerId) -> Self {
        let quorum = Self::new(size, 1);
        for node in quorum.ids.clone() {
            quorum.up(node).await;
        }
        quorum
    }

    /// Starts a node on what its directory holds.
    pub async fn up(&self, node: BrokerId) {
        self.up_among(node, &self.ids).await;
    }

    /// Starts a node whose configuration names these voters.
    pub async fn up_among(&self, node: BrokerId, voters: &[BrokerId]) {
        let (directory_id, store) = self.directories.lock()[&node].clone();
        let founding = Founding { is_quorum_named: true, ..Founding::default() };
        self.start_node(node, directory_id, self.addresses(voters), founding, Some(store)).await;
    }

    /// Starts a node whose configuration only has addresses, no ids.
    pub async fn up_with_servers(&self, node: BrokerId, servers: &[BrokerId]) {
        let (directory_id, store) = self.directories.lock()[&node].clone();
        let servers = (2..).map(|number: BrokerId| -number).zip(self.addresses(servers).into_values());
        let founding = Founding { may_have_grown: self.may_have_grown, ..Founding::default() };
        self.start_node(node, directory_id, servers.collect(), founding, Some(store)).await;
    }

    /// Starts a node whose configuration names no other one, and no voters.
    pub async fn up_alone(&self, node: BrokerId) {
        let (directory_id, store) = self.directories.lock()[&node].clone();
        let founding = Founding { listens: true, ..Founding::default() };
        self.start_node(node, directory_id, self.addresses(&[node]), founding, Some(store)).await;
    }

    /// Starts a node that has no listener for controllers, as `ottla` without a configuration.
    pub async fn up_plain(&self, node: BrokerId) {
        let (directory_id, store) = self.directories.lock()[&node].clone();
        let nowhere = BTreeMap::from([(node, String::new())]);
        self.start_node(node, directory_id, nowhere, Founding::default(), Some(store)).await;
    }

    /// From now on, a node that is down will be at another address.
    pub fn move_node(&self, node: BrokerId) {
        *self.wires.ports.lock().entry(node).or_insert(1) += 1;
    }

    fn addresses(&self, nodes: &[BrokerId]) -> BTreeMap<BrokerId, String> {
        nodes.iter().map(|node| (*node, self.wires.address(*node))).collect()
    }

    /// Starts a broker that is no voter.
    pub async fn up_outside(&self, node: BrokerId) {
        self.start_node(node, directory_id(node, 0), self.addresses(&self.ids), Founding::default(), None).await;
    }

    async fn start_node(
        &self,
        node: BrokerId,
        directory_id: Uuid,
        voters: BTreeMap<BrokerId, String>,
        founding: Founding,
        store: Option<Arc<MemoryQuorumStore>>,
    ) {
        let process = Process::default();
        let cluster = process.run(self.open_node(node, directory_id, voters, founding, store)).await;
        self.wires.processes.lock().insert(node, process);
        self.wires.nodes.lock().insert(node, cluster);
    }

    /// A second process with the identity and the log of one that runs. Nobody has its address.
    pub async fn copy(&self, node: BrokerId) -> Arc<Cluster> {
        let (directory_id, store) = self.directories.lock()[&node].clone();
        let founding = Founding { is_quorum_named: true, ..Founding::default() };
        self.open_node(node, directory_id, self.addresses(&self.ids), founding, Some(Arc::new(store.copy()))).await
    }

    async fn open_node(
        &self,
        node: BrokerId,
        directory_id: Uuid,
        voters: BTreeMap<BrokerId, String>,
        founding: Founding,
        store: Option<Arc<MemoryQuorumStore>>,
    ) -> Arc<Cluster> {
        let options = ClusterOptions {
            directory_id,
            incarnation_id: self.incarnation_id.unwrap_or_else(Uuid::new_v4),
            address: if voters.values().all(String::is_empty) { String::new() } else { self.wires.address(node) },
            founding,
            restores_without: self.restores_without.clone(),
            voters,
            may_be_snapshot: self.has_unproven_disks,
            transport: Arc::new(Plug { node, wires: self.wires.clone() }),
            clock: self.own_clocks.get(&node).unwrap_or(&self.clock).clone(),
            features: self.features.clone(),
            elections: ElectionConfig {
                allows_unclean: false,
                balance_interval: Some(Duration::from_secs(60)),
                min_in_sync: self.min_in_sync,
                recovery_wait: Some(Duration::from_secs(15)),
            },
            timing: QuorumTiming { snapshot_entries: 20, session_ms: self.session_ms, ..QuorumTiming::default() },
            store: store.map(|store| store as Arc<dyn QuorumStorage>),
            ..options(node, Arc::new(MemoryQuorumStore::default()))
        };
        Cluster::open(options).await.unwrap()
    }

    pub async fn down(&self, node: BrokerId) {
        let cluster = self.wires.nodes.lock().remove(&node);
        if let Some(cluster) = cluster {
            cluster.close().await;
        }
    }

    /// Gives a node that is down a new, empty directory.
    pub fn empty(&self, node: BrokerId) {
        let (id, store) = &mut self.directories.lock()[&node].clone();
        *id = directory_id(node, id.as_u64_pair().1 + 1);
        *store = Arc::default();
        self.directories.lock().insert(node, (*id, store.clone()));
    }

    /// The next start of a node offers another directory id for the same store, as with `controller.quorum.voters`.
    pub fn offer_new_id(&self, node: BrokerId) {
        self.directories.lock().get_mut(&node).unwrap().0 = Uuid::new_v4();
    }

    pub fn node(&self, node: BrokerId) -> Arc<Cluster> {
        self.wires.nodes.lock()[&node].clone()
    }

    pub fn running(&self) -> Vec<Arc<Cluster>> {
        self.wires.nodes.lock().values().cloned().collect()
    }

    /// The node closes the pulses that lead to it, as it does when it stops. The others have not noticed that yet.
    pub fn close_pulses_at(&self, node: BrokerId) {
        let cluster = self.node(node);
        (0..CONNECTION.load(Ordering::Relaxed)).for_each(|connection| cluster.connection_given_up(connection));
    }

    /// Nothing goes from one to the other.
    pub fn cut(&self, from: BrokerId, to: BrokerId) {
        self.wires.cut.lock().insert((from, to));
    }

    pub fn isolate(&self, node: BrokerId) {
        let running: Vec<BrokerId> = self.wires.nodes.lock().keys().copied().collect();
        for other in self.ids.iter().chain(&running).filter(|other| **other != node) {
            self.cut(node, *other);
            self.cut(*other, node);
        }
    }

    /// From now on one message in `lost_in` is lost, and the others take up to `longest_delay_ms`.
    pub fn noise(&self, lost_in: u64, longest_delay_ms: u64) {
        let mut noise = self.wires.noise.lock();
        (noise.lost_in, noise.longest_delay_ms) = (lost_in, longest_delay_ms);
    }

    pub fn heal(&self) {
        self.wires.cut.lock().clear();
        self.noise(0, 1);
    }

    /// The leader that takes a proposal, once there is one.
    pub async fn leader(&self) -> Arc<Cluster> {
        let search = async {
            loop {
                for node in self.running() {
                    if !node.is_leader() || !node.has_quorum() {
                        continue;
                    }
                    // One that is cut off does not know yet that it leads nobody.
                    let proposed = node.propose(|_| Decision::unchanged(()));
                    if matches!(tokio::time::timeout(Duration::from_millis(100), proposed).await, Ok(Ok(()))) {
                        return node.clone();
                    }
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(PATIENCE, search).await.expect("no leader was elected")
    }

    /// Waits until all nodes that run hold the same image, and returns it. A proposal whose proposer gave up may still be committed meanwhile, and reach one node
    /// before another.
    pub async fn agree(&self) -> Arc<MetadataImage> {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        loop {
            assert!(tokio::time::Instant::now() < deadline, "nodes do not come to the same offset");
            let leader = self.leader().await;
            // Another one may have been elected meanwhile.
            let Ok((_, offset)) = leader.propose_at(|_| Decision::unchanged(())).await else { continue };
            let nodes = self.running();
            for node in &nodes {
                let waited = tokio::time::timeout(PATIENCE, node.wait_applied(offset)).await;
                assert!(waited.is_ok(), "node {} does not catch up to {offset}", node.node_id());
            }
            let image = leader.image();
            let images: Vec<_> = nodes.iter().map(|node| node.image()).collect();
            if images.iter().all(|other| **other == *image) {
                return image;
            }
            let same_offset = images.iter().all(|other| other.offset() == image.offset());
            assert!(!same_offset, "nodes hold other images at offset {}", image.offset());
        }
    }

    /// Registers brokers that are none of the nodes, and live for ever.
    pub async fn register_brokers(&self, leader: &Cluster) {
        for id in 101..=103 {
            let mut state = broker(id);
            state.features.extend(self.features.get(FEATURE).map(|level| (FEATURE.into(), (1, *level))));
            leader.propose(move |image| brokers::register_own(image, &state)).await.unwrap().unwrap();
        }
    }
}

fn directory_id(node: BrokerId, number: u64) -> Uuid {
    Uuid::from_u64_pair(u64::from(node.unsigned_abs()), number)
}
