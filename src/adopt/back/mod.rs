//! `ottla adopt --back`: gives Kafka the records, the committed offsets and the metadata that Ottla has now.
//!
//! Each node does that by itself, in any order. README.md says why Kafka then goes on with the newest metadata.

mod ancestry;
mod changes;
mod defects;
mod export;
mod fill;
mod informed;
mod links;
mod plan;
mod quorum_log;
mod retention;
mod safeguard;
mod truncation;
mod view;

use std::collections::BTreeSet;
use std::path::PathBuf;

pub use ancestry::Ancestry;
pub use retention::{
    DEFAULT_OFFSETS_RETENTION_MINUTES, OFFSETS_RETENTION, SAFEGUARDS, TIMESTAMP_TYPE, dynamic_retention,
    is_retention_key, retention_text,
};
pub use truncation::HAS_KAFKAS_FILES;
pub use view::Witness;
pub(crate) use view::has_read_only_store;

use crate::cluster::MetadataImage;
use crate::config::BrokerConfig;
use crate::config::meta_properties;
use crate::folder::{
    Folder, Phase, check_all_there, check_not_partly_given_back, check_one_adoption, lock_all, may_have_store,
    phase_of_all, states, with_stores,
};
use crate::histories::{self, HALF_BACK, NO_WAY_BACK};
use crate::records::{self, GivenBack, KafkasFiles, Layout, OtherFiles};
use crate::types::path_ext::PathExt;
use crate::types::{BrokerId, TopicIdPartition};
use crate::zookeeper::write::{Author, IfKafkaRan};
use crate::{AdoptError, Say, borrowed, failed, kraft, now_ms, progress, refuse, some_of};
use plan::{Plan, Route};
use view::View;

const NOT_ADOPTED: &str = "Ottla has not adopted these folders, and their cluster knows of no Kafka to go back to. Name the broker's log.dirs. If this node got new disks after Ottla 0.2 had adopted the cluster, run all nodes with this version, and restart this one: it learns of Kafka from an active controller that has Kafka's files. Do not empty its folders, because Kafka may elect it";
const IN_A_CLUSTER: &str = "When all nodes have stopped, `ottla adopt --back --check` must pass on each. Then run `ottla adopt --back` on every node before you start any Kafka: also on controllers, and on nodes with new disks. If a node refuses, or Kafka has started without one, stop Kafka and run `ottla adopt --keep ottla` on every node. Then Ottla has all its records again.";
const UNDO_OTHERS: &str = "If other nodes have gone back, run `ottla adopt --keep ottla` there before you start Ottla.";
const NOT_LINKED: &str = "WARNING: the file system refuses hard links. Adopted records that Kafka deletes or compacts will be gone for Ottla, too";
const COMMANDS: &str = "These commands repeat the changes in Kafka. It applies its retention 30 seconds after its start, so give them at once:";

/// The log directories of this node.
struct Node {
    /// Those that Kafka has had.
    adopted: Vec<Folder>,
    /// Also those that only Ottla has used.
    all: Vec<Folder>,
}

impl Node {
    fn of(config: &BrokerConfig) -> Self {
        Self { adopted: Folder::all(config), all: Folder::present(config) }
    }

    fn id(&self) -> Result<BrokerId, AdoptError> {
        let found = self.all.iter().find_map(|folder| meta_properties::read(&folder.home).transpose());
        match (found, self.adopted.first()) {
            (Some(own), _) => Ok(own.map_err(failed)?.node_id),
            (None, Some(folder)) => refuse(format!(
                "{} has no meta.properties. Create it with version=1, and with the cluster.id and node.id of this broker",
                folder.home.display()
            )),
            (None, None) => Err(failed("Ottla's meta.properties is missing")),
        }
    }

    fn phase(&self, is_forced: bool) -> Result<Phase, AdoptError> {
        if !self.adopted.is_empty() {
            check_one_adoption(&self.all)?;
            check_not_partly_given_back(&states(&self.all)?)?;
            return phase_of_all(&self.all, is_forced);
        }
        if self.all.iter().any(Folder::has_notes) { Ok(Phase::Serving) } else { refuse(NOT_ADOPTED) }
    }

    fn stores(&self) -> Vec<PathBuf> {
        self.all.iter().map(|folder| folder.home.clone()).filter(|home| may_have_store(home)).collect()
    }

    /// Refuses if a folder is missing, or if Kafka has a history of its own.
    fn check_folders(&self, is_forced: bool) -> Result<(), AdoptError> {
        check_all_there(&self.all, is_forced)?;
        histories::check_single(&self.adopted)
    }

    fn author<'a>(&self, plan: &'a Plan, is_forced: bool) -> Result<Author<'a>, AdoptError> {
        let if_kafka_ran = match plan.layout.kafkas_files {
            KafkasFiles::AsAtTheSwap => IfKafkaRan::Leave,
            _ if is_forced => IfKafkaRan::Overwrite,
            _ => IfKafkaRan::Refuse,
        };
        let adoption_id = plan.ancestry.adoption_id.clone();
        Ok(Author { node_id: self.id()?, adoption_id, image: &plan.image, rank: plan.rank, if_kafka_ran, is_forced })
    }

    fn is_alone(&self, image: Option<&MetadataImage>) -> Result<bool, AdoptError> {
        let was_alone = !self.adopted.is_empty() && states(&self.adopted)?.iter().all(|state| state.is_alone);
        Ok(was_alone && image.is_none_or(|image| image.brokers().count() <= 1))
    }
}

/// `ottla adopt --back --check`. Returns what to tell people, and whether the way back is free. The node may run.
pub fn check(config: &BrokerConfig, say: Say) -> Result<(Vec<String>, bool), AdoptError> {
    let node = Node::of(config);
    let locks = node.all.iter().map(Folder::try_lock).collect::<Result<Option<Vec<_>>, _>>()?;
    match node.phase(false)? {
        Phase::Finishing | Phase::Finished => return refuse(NO_WAY_BACK),
        Phase::GoingBack => return Ok((vec![format!("{HALF_BACK}.")], true)),
        Phase::Importing | Phase::Imported | Phase::Abandoned => {
            return Ok((vec!["Kafka's files are complete. There is nothing to give back.".to_owned()], true));
        }
        Phase::Serving => node.check_folders(false)?,
    }

    let is_running = locks.is_none();
    let (view, here, defects) = if is_running {
        View::ask(&node.all)?
    } else {
        let view = View::read(&node.all, false)?.ok_or_else(|| failed("the metadata are unknown"))?;
        let (here, defects) = with_stores(config, &node.stores(), |stores| {
            Ok((records::local_starts(stores)?, defects::find(stores, &view.image, config.node_id)?))
        })?;
        (view, here, defects)
    };

    let mut plan = Plan::new(config, &node, &view, &here)?;
    plan.obstacles.extend(defects);
    let is_alone = node.is_alone(Some(&view.image))?;
    if !is_alone {
        judge_other_nodes(&mut plan, &view, is_running);
    }
    if !is_running && plan.obstacles.is_empty() {
        plan.obstacles.extend(rehearse(config, &node, say).err().map(|error| error.to_string()));
    }

    let mut lines = vec!["Kafka would get the records and the committed offsets.".to_owned()];
    lines.extend(section("It would also get:", &plan.carried));
    lines.extend(section("To know:", &plan.notes));
    lines.extend(section("In the way:", &plan.obstacles));
    lines.extend(commands(&plan));

    let is_free = plan.obstacles.is_empty();
    let verdict = match is_free {
        true => "The way back is free. Stop the clients before you stop Ottla.",
        false => "The way back is not free.",
    };
    lines.push(format!("\n{verdict} Nothing was changed."));
    lines.extend((!is_alone).then(|| IN_A_CLUSTER.to_owned()));
    Ok((lines, is_free))
}

/// Takes each step of [`run`] that can refuse. So a damaged record or a full disk shows before any node has gone back.
fn rehearse(config: &BrokerConfig, node: &Node, say: Say) -> Result<(), AdoptError> {
    assert_eq!(node.phase(false)?, Phase::Serving, "in a later phase, Kafka needs the staged files");
    let _kafka = node.adopted.iter().map(Folder::lock_kafka_out).collect::<Result<Vec<_>, _>>()?;

    let staged = stage(config, node, false, say);
    node.all.iter().try_for_each(|folder| records::discard(&folder.home))?;

    if let (Some(plan @ Plan { route: Route::ZooKeeper(ensemble), .. }), _) = &staged? {
        ensemble.lock(node.author(plan, false)?, say)?;
    }
    Ok(())
}

/// What could make another node refuse after this one has gone back.
fn judge_other_nodes(plan: &mut Plan, view: &View, is_running: bool) {
    let image = &*view.image;
    let down = some_of(image.brokers().filter(|broker| !broker.is_active()).map(|broker| broker.id));
    if is_running && !down.is_empty() {
        plan.obstacles
            .push(format!("these brokers do not run: {down}. Start them, or unregister those that are gone for good"));
    }

    let behind =
        some_of(view.behind.iter().map(|(id, broker)| format!("{} on broker {broker}", name(id, Some(image)))));
    if !behind.is_empty() {
        plan.notes.push(format!("these replicas are not in sync: {behind}"));
    }

    let tiered = image.archives().filter(|(_, archive)| archive.tiered().is_some());
    let tiered = some_of(tiered.map(|(id, _)| name(id, Some(image))));
    if !tiered.is_empty() {
        plan.notes.push(format!(
            "other nodes may have left records of these partitions to the bucket, so run this check on each node: {tiered}"
        ));
    }
}

/// As [`run`], for a container. That of ZooKeeper may start at the same time.
pub fn run_at_start(config: &BrokerConfig, say: Say) -> Result<Vec<String>, AdoptError> {
    let used_zookeeper = |folder: &Folder| !folder.path.join(kraft::LOG).is_there();
    if Folder::all(config).iter().all(used_zookeeper) {
        crate::zookeeper::wait_for_answer(config, say);
    }
    run(config, false, say)
}

/// Returns what to tell people. After a crash, the same call goes on.
pub fn run(config: &BrokerConfig, is_forced: bool, say: Say) -> Result<Vec<String>, AdoptError> {
    let mut node = Node::of(config);
    let mut locks = lock_all(&node.all)?;
    let mut lines = Vec::new();
    match node.phase(is_forced)? {
        Phase::Finishing | Phase::Finished => return refuse(NO_WAY_BACK),
        Phase::Importing | Phase::Imported => {}
        Phase::Abandoned => lines.push(
            "These folders are Kafka's already. To give it Ottla's records once more, run `ottla adopt --keep ottla` on every node first.".to_owned(),
        ),
        Phase::GoingBack => {
            check_all_there(&node.all, is_forced)?;
            install(&mut node)?;
        }
        Phase::Serving => {
            for folder in &node.adopted {
                locks.extend(folder.keep_kafka_out()?);
            }
            node.check_folders(is_forced)?;

            let (plan, given) = stage(config, &node, is_forced, say)?;
            lines = describe(&node, plan.as_ref(), &given)?;
            let is_alone = node.is_alone(plan.as_ref().map(|plan| &*plan.image))?;
            for folder in &node.adopted {
                // `--keep ottla` trusts the links, and somebody may have restored a segment since the last start.
                let paths = borrowed::update(folder)?;
                // A node that is left out can give Kafka the retention from the swap.
                if !is_alone {
                    let unprotected = records::link_borrowed(&folder.home, &paths)?;
                    lines.extend((!unprotected.is_empty()).then(|| NOT_LINKED.to_owned()));
                }
            }

            if let Some(plan @ Plan { route: Route::ZooKeeper(ensemble), metadata, .. }) = &plan {
                let update = ensemble.lock(node.author(plan, is_forced)?, say)?;
                node.adopted.iter().try_for_each(Folder::raise_barrier)?;
                update.write(metadata, say)?;
            }
            install(&mut node)?;
        }
    }
    histories::abandon(&node.adopted)?;

    let homes = some_of(node.adopted.iter().map(|folder| folder.home.display()));
    lines.push(format!(
        "Stop all clients before you start Kafka. Keep {homes} until all nodes have gone back and you have read the newest records from Kafka: `ottla adopt --keep ottla` undoes this command with those files. Then remove them, because they also hold the space of segments that Kafka deletes."
    ));

    let saved = node.adopted.iter().map(|folder| folder.home.join(crate::store::TRUNCATED));
    for path in saved.filter(|path| path.read_dir().is_ok_and(|mut entries| entries.next().is_some())) {
        lines.push(format!(
            "{} has truncated records that Kafka does not get. Move it out first if you need them.",
            path.display()
        ));
    }
    Ok(lines)
}

/// Writes all new files into the homes. If that fails, both brokers can still start. There is no plan if people have
/// forced the way back without Ottla's metadata.
fn stage(
    config: &BrokerConfig,
    node: &Node,
    is_forced: bool,
    say: Say,
) -> Result<(Option<Plan>, GivenBack), AdoptError> {
    let view = View::read(&node.all, is_forced)?;
    if view.is_none() && node.adopted.is_empty() {
        return refuse(NOT_ADOPTED);
    }
    if view.is_none() && histories::kafkas_files(&node.all)? != KafkasFiles::AsAtTheSwap {
        return refuse(
            "Kafka's files have changed since the swap, so it needs Ottla's metadata. Start Ottla, and stop it again",
        );
    }

    node.adopted.iter().try_for_each(borrowed::restore)?;
    let progress = progress("writing segments for Kafka", say);
    with_stores(config, &node.stores(), |stores| {
        let here = records::local_starts(stores)?;
        let mut plan = view.as_ref().map(|view| Plan::new(config, node, view, &here)).transpose()?;
        if let Some(plan) = &mut plan {
            plan.obstacles.extend(defects::find(stores, &plan.image, config.node_id)?);
        }
        if let Some(plan) = plan.as_ref().filter(|plan| !is_forced && !plan.obstacles.is_empty()) {
            let mut lines = vec![format!("the way back is not free:\n- {}", plan.obstacles.join("\n- "))];
            lines.push("Nothing was changed. To go back all the same, add --force.".to_owned());
            lines.extend((!node.is_alone(Some(&plan.image))?).then(|| UNDO_OTHERS.to_owned()));
            lines.extend(commands(plan));
            return refuse(lines.join("\n"));
        }

        let as_at_the_swap = Layout::default();
        let layout = plan.as_ref().map_or(&as_at_the_swap, |plan| &plan.layout);
        let given = records::give_back(stores, layout, now_ms(), &progress)?;
        stage_metadata(config, node, plan.as_ref())?;
        Ok((plan, given))
    })
}

fn stage_metadata(config: &BrokerConfig, node: &Node, plan: Option<&Plan>) -> Result<(), AdoptError> {
    node.all.iter().try_for_each(|folder| OtherFiles::discard(&folder.home))?;
    let Some(plan) = plan else { return Ok(()) };

    let with_log = kraft::folder_with_log(&node.all)?;
    let metadata_home = with_log.map_or_else(|| config.metadata_log_dir(), |folder| folder.home.clone());
    for folder in &node.all {
        let has_metadata = folder.home == metadata_home;
        let files = OtherFiles::new(&folder.home, &folder.path)?;
        if !folder.is_kafkas() {
            let identity = fill::identity(&plan.ancestry, plan.image.cluster_id(), node.id()?, has_metadata);
            files.add(meta_properties::FILE, identity.as_bytes())?;
        }
        if has_metadata && let Route::KRaft(log) = &plan.route {
            files.replace_folder(kraft::LOG, log)?;
        }
    }
    Ok(())
}

/// Kafka must not start with only some of the new files: offsets and transactions would not fit the records.
fn install(node: &mut Node) -> Result<(), AdoptError> {
    node.adopted.iter().try_for_each(Folder::raise_barrier)?;
    node.adopted.iter().try_for_each(|folder| folder.enter(Phase::GoingBack))?;

    for plain in node.all.iter().filter(|folder| !folder.is_kafkas()) {
        if OtherFiles::are_staged(&plain.home)? {
            node.adopted.push(fill::begin(plain, &node.all)?);
        }
    }
    node.adopted.iter().try_for_each(fill::complete)?;
    node.adopted.iter().try_for_each(|folder| records::install(&folder.home))?;
    node.adopted.iter().try_for_each(histories::note_given_back)
}

fn describe(node: &Node, plan: Option<&Plan>, given: &GivenBack) -> Result<Vec<String>, AdoptError> {
    let image = plan.map(|plan| &*plan.image);
    let mut warnings = match plan {
        Some(plan) => [&plan.notes[..], &plan.obstacles[..]].concat(),
        None => vec!["Kafka's topics, settings, users, ACLs and ISRs stay as they were at the swap".to_owned()],
    };
    if !given.left_behind.is_empty() {
        let names = Vec::from_iter(given.left_behind.iter().map(|id| name(id, image)).collect::<BTreeSet<_>>());
        warnings.push(format!(
            "Kafka does not expect these partitions here, so their records stay in Ottla's files: {}",
            names.join(", ")
        ));
    }
    let added = some_of(node.all.iter().filter(|folder| !folder.is_kafkas()).map(|folder| folder.path.display()));
    if !added.is_empty() && plan.is_some() {
        warnings.push(format!("Kafka's configuration must name these folders, which are new to it: {added}"));
    }

    let mut lines =
        vec![format!("Kafka has got {} bytes of new records in {} partitions.", given.bytes, given.partitions)];
    lines.extend(plan.and_then(|plan| section("It has also got:", &plan.carried)));
    lines.extend(section("Deleted or reassigned, and so moved to replaced/ in Ottla's folder:", &given.set_aside));
    lines.extend(section("WARNING:", &warnings));
    lines.extend(plan.and_then(commands));
    lines.push(String::new());
    lines.extend((!node.is_alone(image)?).then(|| IN_A_CLUSTER.to_owned()));
    Ok(lines)
}

fn name(id: &TopicIdPartition, image: Option<&MetadataImage>) -> String {
    match image.and_then(|image| image.topic_name(&id.topic_id)) {
        Some(topic) => format!("{topic}-{}", id.partition),
        None => id.to_string(),
    }
}

fn section(title: &str, entries: &[String]) -> Option<String> {
    (!entries.is_empty()).then(|| format!("\n{title}\n- {}", entries.join("\n- ")))
}

fn commands(plan: &Plan) -> Option<String> {
    (!plan.commands.is_empty()).then(|| format!("\n{COMMANDS}\n  {}", plan.commands.join("\n  ")))
}
