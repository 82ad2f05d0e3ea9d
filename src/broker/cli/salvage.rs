//! `ottla bucket salvage`: copies records that the bucket has and the cluster lacks into a new topic.
//!
//! They cannot return to their offsets. The cluster may have given those to other records, and its groups and
//! transactions are from the time of its backup. The command is a plain client, and reads the bucket with its own
//! credentials. So it works with any cluster, and with a copy of the bucket.

mod archived;
mod borrowed;
mod disk_policy;
pub(super) mod files;
mod intact_batches;
mod live;
mod outcomes;
mod record_files;
mod records;
mod stored;
mod target;
#[cfg(test)]
mod tests;
mod truncations;

use arc_swap::ArcSwap;
use clap::Args;
use futures_util::TryStreamExt;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use thiserror::Error;
use uuid::Uuid;

use super::{FAILED, print, refused};
use crate::bucket::cloud::Cloud;
use crate::bucket::inventory::Object;
use crate::bucket::segment::{SEGMENTS, SegmentName};
use crate::bucket::{Bucket, BucketError};
use crate::client::admin::{self, Listing};
use crate::client::producer::SendError;
use crate::client::{Client, ClientError, ClientProperties};
use crate::config::{BrokerConfig, ConfigError};
use crate::metrics::Registry;
use crate::protocol::batch_error::BatchError;
use crate::tools::{self, Fault, progress::Progress};
use crate::types::id::{uuid_from_text, uuid_text};
use archived::{ArchivedPartition, ArchivedRecord};
use disk_policy::DiskPolicy;
use live::{LivePartition, Presence};
use target::{Layout, Target};

#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("source").args(["topic", "topic_id"]))]
pub struct Salvage {
    /// A broker's properties file, for its ottla.bucket.* settings. The environment counts too.
    #[arg(long, value_name = "server.properties")]
    config: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
    /// The topic that lacks records. Without a topic, the command lists those in the bucket.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// The same by its id, also if the cluster does not know it.
    #[arg(long, value_name = "ID", allow_hyphen_values = true, value_parser = topic_id)]
    topic_id: Option<Uuid>,
    /// The topic to create for the records. Without this, the command only counts them.
    #[arg(long, value_name = "NEW_TOPIC", requires = "source")]
    to: Option<String>,
    /// Take all that the bucket has of the topic, also records that the cluster has, or has deleted.
    #[arg(long, requires = "source")]
    all: bool,
    /// The topic, which the cluster does not know, was compacted. Leave out the records that a later upload lacks.
    #[arg(long, requires = "topic_id", conflicts_with = "all")]
    compacted: bool,
    #[command(flatten)]
    disk_policy: DiskPolicy,
}

#[derive(Args, Debug)]
struct Connection {
    /// One or more brokers, separated by commas. The default is that of --command-config, or localhost:9092.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// A client's properties file, as for Kafka's tools.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl Connection {
    fn open(&self, client_id: &str) -> Result<(ClientProperties, Client), SalvageError> {
        let mut properties =
            self.command_config.as_deref().map(ClientProperties::load).transpose()?.unwrap_or_default();
        if let Some(servers) = &self.bootstrap_server {
            properties.set("bootstrap.servers", servers);
        }
        properties.set_default("bootstrap.servers", "localhost:9092");
        properties.set_default("client.id", client_id);
        let client = Client::new(&properties)?.on_notice(Arc::new(|text| eprintln!("ottla: {text}")));
        Ok((properties, client))
    }
}

/// As Kafka's tools print it, or as it stands in the names of objects.
fn topic_id(text: &str) -> Result<Uuid, &'static str> {
    text.parse().ok().or_else(|| uuid_from_text(text)).ok_or("this is no topic id")
}

#[derive(Debug, Error)]
enum SalvageError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("cannot write to the new topic: {0}\n`ottla why` tells whether a broker refuses records.")]
    Send(#[from] SendError),
    #[error("cannot read {topic}-{partition} at offset {offset}: {why}\nWith --all, nothing is compared.")]
    Unreadable { topic: String, partition: i32, offset: i64, why: String },
    #[error("{0}")]
    Refused(String),
}

/// Tells the records of two histories apart.
const LEADER_EPOCH_HEADER: &str = "ottla.original.leader.epoch";

/// The objects of a topic, by partition.
type Partitions = BTreeMap<i32, Vec<Object>>;

struct Job<'a> {
    options: &'a Salvage,
    properties: ClientProperties,
    client: Client,
    bucket: Bucket,
}

#[derive(Default)]
struct Tally {
    records: u64,
    below_log_start: u64,
    compacted_away: u64,
    /// Partitions that a restored or copied cluster has written to as well.
    forked_partitions: usize,
    /// Offsets for which two different records are taken, unless `--all` asks for that.
    conflicts: u64,
    /// Objects and blocks that could not be read.
    losses: usize,
}

impl Salvage {
    pub(super) fn run(&self, environment: Vec<(String, String)>) -> ExitCode {
        let job = match self.prepare(environment) {
            Ok(job) => job,
            Err(error) => return refused(error),
        };
        run_to_end(job.run())
    }

    fn prepare(&self, environment: Vec<(String, String)>) -> Result<Job<'_>, SalvageError> {
        let config = super::only_keys(self.config.clone(), environment, |key| key.starts_with("ottla.bucket."))?;
        let (properties, client) = self.connection.open("ottla-bucket")?;
        Ok(Job { options: self, properties, client, bucket: open_bucket(config)? })
    }
}

fn run_to_end(work: impl Future<Output = Result<ExitCode, SalvageError>>) -> ExitCode {
    tools::block_on(async { work.await.map_err(|error| Fault::thrown(error.to_string())) }).unwrap_or_else(|fault| {
        eprintln!("ottla: {}", fault.message(""));
        ExitCode::from(FAILED)
    })
}

fn open_bucket(config: BrokerConfig) -> Result<Bucket, SalvageError> {
    let Some(url) = &config.bucket_url else {
        return Err(SalvageError::Refused("ottla.bucket.url is not set: name a broker's file with --config".into()));
    };
    let cloud = Cloud::open(url, &config, &Registry::new()).map_err(SalvageError::Refused)?;
    // Only uploads need the cluster's id.
    Ok(Bucket::new(Arc::new(cloud), Arc::default(), Arc::new(ArcSwap::from_pointee(config))).retrying())
}

impl Job<'_> {
    async fn run(&self) -> Result<ExitCode, SalvageError> {
        let topics = admin::list_topics(&self.client).await?;
        let Some(id) = self.source_id(&topics)? else {
            return Ok(print(&overview(&self.objects(SEGMENTS).await?, &topics)));
        };
        let partitions = self.objects(&format!("{SEGMENTS}{id}/")).await?.remove(&id).unwrap_or_default();
        let source = topics.iter().find(|topic| topic.id == id);
        let compared = self.topic_to_compare(source).await?;
        if source.is_none() && !self.options.all && !self.options.compacted {
            self.check_uploads_agree(&partitions).await?;
        }

        let Some(name) = &self.options.to else {
            let tally = self.take_all(&partitions, compared, None).await?;
            return Ok(tally.report(
                &format!("Found {} records. To copy them, add --to NEW_TOPIC.", tally.records),
                self.options.all,
            ));
        };

        self.options.disk_policy.check(&self.client).await?;
        let count = partitions.keys().last().map_or(1, |last| last.saturating_add(1));
        let layout = Layout::of(&self.client, source, count).await?;
        let target = Target::create(&self.client, &self.properties, name, layout).await?;
        eprintln!("ottla: created {name}. If the copying is interrupted, delete it and begin again");
        let tally = self.take_all(&partitions, compared, Some(&target)).await.inspect_err(|_| {
            eprintln!("ottla: {name} is incomplete. Delete it before you try again");
        })?;
        Ok(tally.report(&format!("Copied {} records to {name}.", tally.records), self.options.all))
    }

    fn source_id(&self, topics: &[Listing]) -> Result<Option<Uuid>, SalvageError> {
        let Some(name) = &self.options.topic else { return Ok(self.options.topic_id) };
        match topics.iter().find(|topic| topic.name == *name) {
            Some(topic) => Ok(Some(topic.id)),
            None => Err(SalvageError::Refused(format!(
                "the cluster shows no topic {name}, and the bucket has only ids. List them without --topic, and use --topic-id"
            ))),
        }
    }

    /// The segments in this folder of the bucket, by topic.
    async fn objects(&self, folder: &str) -> Result<BTreeMap<Uuid, Partitions>, SalvageError> {
        let mut topics = BTreeMap::<Uuid, Partitions>::new();
        let mut listing = self.bucket.objects().scan(folder);
        while let Some(listed) = listing.try_next().await? {
            if let Some(name) = SegmentName::parse(&listed.key) {
                let objects = topics.entry(name.id.topic_id).or_default().entry(name.id.partition).or_default();
                objects.push(Object { name, size_bytes: listed.size_bytes });
            }
        }

        // A mistyped URL must not look as if nothing were lost.
        if topics.is_empty() {
            return Err(SalvageError::Refused(format!(
                "the bucket has no segment in {folder}. Check ottla.bucket.url. If a topic was created again, its earlier records have another id"
            )));
        }
        Ok(topics)
    }

    async fn topic_to_compare<'a>(&self, topic: Option<&'a Listing>) -> Result<Option<&'a str>, SalvageError> {
        let Some(topic) = topic.filter(|_| !self.options.all) else { return Ok(None) };
        let unknown =
            |error| SalvageError::Refused(format!("cannot describe the configuration of {}: {error}", topic.name));
        if live::is_compacted(&self.client, &topic.name).await.map_err(unknown)? {
            // It also lacks the values that were replaced. Without their successors, they would look current.
            eprintln!("ottla: {} is compacted, so all its records in the bucket count", topic.name);
            return Ok(None);
        }
        Ok(Some(&topic.name))
    }

    /// The objects do not say whether compaction has removed a record from a later upload, or a repair. A wrong guess
    /// would lose the record, or bring a deleted key back.
    async fn check_uploads_agree(&self, partitions: &Partitions) -> Result<(), SalvageError> {
        for (index, objects) in partitions {
            let archived = ArchivedPartition::open(&self.bucket, objects).await?;
            if let Some(offset) = archived.first_removed_offset().await? {
                return Err(SalvageError::Refused(format!(
                    "a later upload of partition {index} lacks the record at offset {offset}, and the cluster does not know the topic. If it was compacted, add --compacted to leave such records out. Otherwise the topic has lost them: add --all to take them"
                )));
            }
        }
        Ok(())
    }

    /// Counts the records that `compared` lacks, and writes them to the target.
    async fn take_all(
        &self,
        partitions: &Partitions,
        compared: Option<&str>,
        target: Option<&Target>,
    ) -> Result<Tally, SalvageError> {
        let mut tally = Tally::default();
        let mut progress = Progress::new(false);
        for (&index, objects) in partitions {
            let mut archived = ArchivedPartition::open(&self.bucket, objects).await?;
            let mut live = match compared {
                Some(topic) => LivePartition::open(&self.client, topic, index).await?,
                None => None,
            };
            if let Some(live) = &live {
                archived.expect_from(live.end_offset());
            }

            let mut last_taken = None;
            while let Some(ArchivedRecord { mut record, leader_epoch, is_compacted_away }) = archived.next().await? {
                progress.show(|| format!("partition {index}, offset {}", record.offset));
                let presence = match &mut live {
                    Some(live) => live.look_up(&record).await?,
                    None => Presence::Missing,
                };
                match presence {
                    Presence::Present => {}
                    Presence::BelowLogStart => tally.below_log_start += 1,
                    Presence::Missing if is_compacted_away && compared.is_none() && !self.options.all => {
                        tally.compacted_away += 1
                    }
                    Presence::Missing => {
                        let is_repeated = last_taken.replace(record.offset) == Some(record.offset);
                        tally.conflicts += u64::from(is_repeated);
                        if archived.has_two_histories {
                            record.headers.push((LEADER_EPOCH_HEADER.into(), Some(leader_epoch.to_string().into())));
                        }
                        target.map(|target| target.send(index, &record)).transpose()?;
                        tally.records += 1;
                    }
                }
            }

            for loss in &archived.losses {
                eprintln!("ottla: partition {index}: {loss}");
            }
            tally.losses += archived.losses.len();
            tally.forked_partitions += usize::from(archived.has_two_histories);
        }

        target.map(Target::flush).transpose()?;
        Ok(tally)
    }
}

impl Tally {
    fn report(&self, sentence: &str, wants_all: bool) -> ExitCode {
        let printed = print(&format!("{sentence}\n"));
        if self.below_log_start > 0 {
            eprintln!(
                "ottla: {} records below the topic's log start are left out. It has deleted them, or others with their offsets. --all takes them too",
                self.below_log_start
            );
        }
        if self.compacted_away > 0 {
            eprintln!(
                "ottla: {} records are left out, because a later upload shows that compaction has removed them. --all takes them too, also those of deleted keys",
                self.compacted_away
            );
        }
        if self.forked_partitions > 0 {
            eprintln!(
                "ottla: {} partitions have two histories. There, records count although compaction has removed them, so deleted keys can come back",
                self.forked_partitions
            );
        }
        if self.conflicts > 0 {
            eprintln!(
                "ottla: {} offsets have two different records, and both count. A restored or copied cluster has written to this bucket too. The header {LEADER_EPOCH_HEADER} tells them apart: epochs jump after a restore",
                self.conflicts
            );
        }
        if self.losses > 0 {
            eprintln!("ottla: the bucket lacks records in {} places, which are named above", self.losses);
        }
        if self.losses > 0 || (self.conflicts > 0 && !wants_all) { ExitCode::from(FAILED) } else { printed }
    }
}

fn overview(archived: &BTreeMap<Uuid, Partitions>, topics: &[Listing]) -> String {
    let names: BTreeMap<Uuid, &str> = topics.iter().map(|topic| (topic.id, topic.name.as_str())).collect();
    let mut out = format!("{:22}  {:>10}  {:>15}  TOPIC\n", "TOPIC-ID", "PARTITIONS", "BYTES");
    for (id, partitions) in archived {
        let bytes: u64 = partitions.values().flatten().map(|object| object.size_bytes).sum();
        let name = names.get(id).unwrap_or(&"(unknown)");
        let _ = writeln!(out, "{:22}  {:>10}  {bytes:>15}  {name}", uuid_text(*id), partitions.len());
    }
    out
}
