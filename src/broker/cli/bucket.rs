//! `ottla bucket`: asks a running cluster to check or to claim its bucket. That needs no keys of the bucket itself.

use clap::{Args, Subcommand};
use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

use super::salvage::Salvage;
use super::{FAILED, print, refused};
use crate::archive::keeper::check::CheckReport;
use crate::archive::keeper::claim::{AtRisk, ClaimReport};
use crate::archive::keeper::jobs::{Answer, Question, Task};
use crate::archive::keeper::problems::Problem;
use crate::client::{Client, ClientError, ClientProperties, To};
use crate::tools::{self, Fault};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Subcommand, Debug)]
pub enum BucketCommand {
    /// Find missing and damaged objects, and count unneeded ones. The exit code is 1 if something is wrong.
    Check {
        /// Download and check all records, not only each segment's footer.
        #[arg(long)]
        read_all: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Make this cluster the bucket's only owner. It then deletes the segments that it does not need.
    Claim {
        /// Do it. Without this, the command only says what would be deleted.
        #[arg(long)]
        yes: bool,
        /// Also delete the records that this cluster has never had, and the topics that it does not know. Salvage them first.
        #[arg(long, requires = "yes")]
        lose_records: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Copy records that the bucket has and the cluster lacks into a new topic. Run it after a restore, before a claim.
    Salvage(Salvage),
}

#[derive(Args, Debug)]
pub struct Options {
    /// One or more brokers, separated by commas. The default is that of --command-config, or localhost:9092.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// One or more controllers, instead of brokers.
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "bootstrap_server")]
    bootstrap_controller: Option<String>,
    /// A client's properties file, as for Kafka's tools.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Options {
    fn client(&self) -> Result<Client, ClientError> {
        let mut properties =
            self.command_config.as_deref().map(ClientProperties::load).transpose()?.unwrap_or_default();
        if let Some(controllers) = &self.bootstrap_controller {
            properties.set("bootstrap.controllers", controllers);
            properties.remove("bootstrap.servers");
        } else if let Some(servers) = &self.bootstrap_server {
            properties.set("bootstrap.servers", servers);
            properties.remove("bootstrap.controllers");
        } else if properties.get("bootstrap.controllers").is_none() {
            properties.set_default("bootstrap.servers", "localhost:9092");
        }
        properties.set_default("client.id", "ottla-bucket");
        Ok(Client::new(&properties)?.on_notice(Arc::new(|text| eprintln!("ottla: {text}"))))
    }
}

impl BucketCommand {
    pub fn run(self, environment: Vec<(String, String)>) -> ExitCode {
        let (task, options) = match self {
            Self::Salvage(salvage) => return salvage.run(environment),
            Self::Check { read_all, options } => (Task::Check { reads_all: read_all }, options),
            Self::Claim { lose_records: true, options, .. } => (Task::ClaimAndLoseRecords, options),
            Self::Claim { yes: true, options, .. } => (Task::Claim, options),
            Self::Claim { yes: false, options, .. } => (Task::PreviewClaim, options),
        };
        let client = match options.client() {
            Ok(client) => client,
            Err(error) => return refused(error),
        };
        match tools::block_on(carry_out(&client, task, options.json)) {
            Ok((text, is_good)) => {
                let printed = print(&text);
                if is_good { printed } else { ExitCode::from(FAILED) }
            }
            Err(fault) => {
                eprintln!("ottla: {}", fault.message(""));
                ExitCode::from(FAILED)
            }
        }
    }
}

/// Returns what to print, and whether the command has succeeded.
async fn carry_out(client: &Client, task: Task, wants_json: bool) -> Result<(String, bool), Fault> {
    let question = Question { id: Uuid::new_v4(), task };
    let mut told_at = Instant::now();
    let (text, json, is_good) = loop {
        match client.call(&To::Any, &question).await? {
            Answer::Running { checked_segments } if told_at.elapsed() >= PROGRESS_INTERVAL => {
                told_at = Instant::now();
                match checked_segments {
                    0 => eprintln!("ottla: still reading the bucket"),
                    _ => eprintln!("ottla: segments checked so far: {checked_segments}"),
                }
            }
            Answer::Running { .. } => {}
            Answer::Checked(report) => break (check_text(&report), serde_json::to_string(&report), report.is_good()),
            Answer::Claim(report) => break (claim_text(&report), serde_json::to_string(&report), report.claimed),
            Answer::Failed(why) => return Err(Fault::thrown(why)),
        }
    };
    Ok((if wants_json { json.map_err(malformed)? + "\n" } else { text }, is_good))
}

fn malformed(error: serde_json::Error) -> Fault {
    Fault::thrown(format!("cannot read the answer ({error}): use the cluster's version of ottla"))
}

fn check_text(report: &CheckReport) -> String {
    let mut out = String::new();
    if let Some(Problem { sentence, advice, .. }) = Problem::of_standing(report.standing) {
        let _ = writeln!(out, "{sentence}\n  {advice}");
    }
    for fault in &report.faults {
        let (topic, partition, last_offset) = (&fault.topic, fault.partition, fault.end_offset - 1);
        let _ =
            writeln!(out, "{topic}-{partition}, offsets {} to {last_offset}: {}", fault.first_offset, fault.sentence);
        let _ = writeln!(out, "  {}", fault.advice);
    }
    if report.fault_count > report.faults.len() as u64 {
        let _ = writeln!(out, "Only the first {} are shown.", report.faults.len());
    }
    let _ = writeln!(out, "checked segments: {} ({} bytes)", report.segments, report.bytes);
    let _ = writeln!(out, "missing or damaged: {}", report.fault_count);
    let rest = &report.rest;
    let _ = writeln!(out, "unneeded objects: {} ({} bytes)", rest.unneeded_objects, rest.unneeded_bytes);
    if rest.foreign_objects > 0 {
        let _ = writeln!(
            out,
            "objects with records that this cluster has never had, which `ottla bucket claim` names: {}",
            rest.foreign_objects
        );
    }
    if rest.unknown_objects > 0 {
        let _ = writeln!(out, "objects with unknown names, which stay: {}", rest.unknown_objects);
    }
    out
}

fn at_risk_text(report: &ClaimReport) -> String {
    let mut out = String::new();
    if report.at_risk.is_empty() {
        return out;
    }

    let _ =
        writeln!(out, "These partitions ({}) have objects whose records this cluster may lack:", report.at_risk_count);
    for AtRisk { topic, topic_id, partition, exists, folder, objects, bytes, is_kept } in &report.at_risk {
        let name = match topic {
            Some(topic) if *exists => format!("{topic}-{partition}"),
            Some(topic) => format!("{topic}-{partition}, which the topic does not have now"),
            None => format!("partition {partition} of an unknown topic"),
        };
        let fate = if *is_kept { "keeps" } else { "gives up" };
        let _ = writeln!(
            out,
            "  {name}: a claim {fate} {objects} objects ({bytes} bytes) in {folder}, topic id {topic_id}"
        );
    }
    if report.at_risk_count > report.at_risk.len() {
        let _ = writeln!(out, "Only the first {} are shown.", report.at_risk.len());
    }

    let when = if report.claimed { "now" } else { "before the claim" };
    let _ = writeln!(
        out,
        "To keep the records, run `ottla bucket salvage --config server.properties --topic-id ID --to NEW_TOPIC` for each topic {when}, or copy these folders out of the bucket. Salvaged partitions stay in this list."
    );
    if report.at_risk.iter().any(|one| one.is_kept) {
        out.push_str("Kept objects stay until `ottla bucket claim --yes --lose-records`, or until a known topic deletes their offsets. In a compacted topic, they may have the values of deleted keys.\n");
    } else if !report.claimed {
        out.push_str("A claim keeps them if you finalise the upgrade first.\n");
    }
    out
}

fn claim_text(report: &ClaimReport) -> String {
    let mut out = String::new();
    if report.claimed {
        let _ = writeln!(out, "This cluster owns the bucket now, in generation {}.", report.generation);
    } else if let Some(problem) = Problem::of_standing(report.standing) {
        let _ = writeln!(out, "Now {}.", problem.sentence);
    }
    let will = if report.claimed { "will" } else { "would" };
    let _ = writeln!(
        out,
        "This cluster {will} delete {} objects ({} bytes) that it does not need, beginning in {} s. After a restore or a lost disk, they may be the only copy of records: `ottla bucket salvage` copies those into a new topic.",
        report.rest.unneeded_objects, report.rest.unneeded_bytes, report.deletes_after_seconds
    );
    if report.rest.ahead_objects > 0 {
        let _ = writeln!(
            out,
            "{} more objects are newer than this cluster's metadata. If its disks have lost these records, its own uploads take their offsets, and only a salvage can read them.",
            report.rest.ahead_objects
        );
    }
    out.push_str(&at_risk_text(report));
    let _ = writeln!(
        out,
        "Any other cluster or copy on this bucket {will} stop uploading, and may lose its records there."
    );
    if report.lost_archive_count > 0 {
        let _ = writeln!(
            out,
            "The bucket has no segment of these partitions ({}). Check ottla.bucket.url. Their leaders {will} upload again what any replica has. Readers of the rest get errors until its objects are back, or until you give it up with `ottla delete-records`:",
            report.lost_archive_count
        );
        for archive in &report.lost_archives {
            let _ = writeln!(out, "  {archive}");
        }
    }
    if !report.claimed {
        out.push_str("Nothing has changed. `ottla bucket check` shows what this cluster lacks. To claim the bucket, add --yes.\n");
    }
    out
}
