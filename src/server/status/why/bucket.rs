//! Why records do not reach the bucket, or cannot be read there.

use super::{Finding, readable};
use crate::api::Broker;
use crate::bucket::cloud::Cloud;
use crate::cluster::metadata::archive::ARCHIVES_SINCE;
use crate::cluster::quorum::versions::FINALISE;
use crate::replica::archiving::{Report, Work};
use crate::status::bucket::{archived_bytes, failing_uploads, lost_objects};
use crate::store::Health;

/// Less than this waits whenever producers are fast.
const BACKLOG_BYTES: u64 = 64 << 20;
const MOST_NAMED_OBJECTS: usize = 5;

pub(super) fn findings(broker: &Broker, cloud: Option<&Cloud>) -> Vec<Finding> {
    let report = broker.replicas.archiving().report();
    let mut findings = Vec::new();
    match cloud {
        Some(cloud) => {
            findings.extend(unavailable(broker, cloud, &report));
            findings.extend(not_finalised(broker, &report));
            if findings.is_empty() {
                findings.extend(backlog(broker, &report).or_else(|| retention(&report)));
            }
        }
        None => findings.extend(not_set(broker)),
    }
    findings.extend(recovery(&report));
    findings.extend(repair(&report));
    findings.extend(untiering(&report));
    findings.extend(lost(broker));
    findings
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

fn consequence(broker: &Broker, report: &Report) -> String {
    let is_full = broker.replicas.stores().iter().any(|store| matches!(store.health(), Health::LowSpace { .. }));
    let waiting = megabytes(report.tails.values().sum());
    match is_full {
        true => format!("{waiting} wait for the bucket. The disk is full, so producers are refused"),
        false => format!("{waiting} wait for the bucket. When the disk is full, producers will be refused"),
    }
}

fn unavailable(broker: &Broker, cloud: &Cloud, report: &Report) -> Option<Finding> {
    if let Some((age, why)) = failing_uploads(cloud, report) {
        let sentence = format!("uploads have failed for {}: {why}. {}", readable(age), consequence(broker, report));
        let advice = "repair that, and uploads go on by themselves; a changed setting or variable needs a restart. To gain time, enlarge the disk or ottla.disk.budget.bytes";
        return Some(Finding::new("bucket_unavailable", sentence, advice));
    }
    let outage = cloud.traffic().outages().into_values().min_by_key(|outage| outage.since)?;
    let sentence =
        format!("requests to the bucket have failed for {}: {}", readable(outage.since.elapsed()), outage.sentence);
    let advice = "repair that, and the work goes on by itself. While the bucket cannot be read, consumers of old records get KAFKA_STORAGE_ERROR and retry";
    Some(Finding::new("bucket_unavailable", sentence, advice))
}

fn not_finalised(broker: &Broker, report: &Report) -> Option<Finding> {
    let level = broker.cluster.image().format_version();
    (level < ARCHIVES_SINCE).then(|| {
        let consequence = consequence(broker, report);
        let sentence = format!(
            "the bucket needs level {ARCHIVES_SINCE} of ottla.version, but the cluster has {level}. {consequence}"
        );
        Finding::new("bucket_not_finalised", sentence, format!("upgrade all nodes, then run `{FINALISE}`"))
    })
}

fn not_set(broker: &Broker) -> Option<Finding> {
    let image = broker.cluster.image();
    let count = image.archives().filter(|(_, archive)| archive.tiered().is_some()).count();
    let sentence =
        format!("this node has no ottla.bucket.url, but a bucket has records of {count} of the cluster's partitions");
    (count > 0).then(|| {
        Finding::new("bucket_not_set", sentence, "set the same ottla.bucket.url on all nodes, and restart this one")
    })
}

fn backlog(broker: &Broker, report: &Report) -> Option<Finding> {
    (report.backlog_bytes >= BACKLOG_BYTES && broker.replicas.archiving().makes_space()).then(|| {
        let (done, left) = (megabytes(archived_bytes(broker).values().sum()), megabytes(report.backlog_bytes));
        let advice = "wait. If the rest does not shrink, raise ottla.bucket.backlog.bytes.per.second or remote.log.manager.copy.max.bytes.per.second, or check the network";
        Finding::new("bucket_backlog", format!("the bucket catches up: it has {done}, and about {left} are left"), advice)
    })
}

/// The oldest problem of this kind, as `t-0 and 3 more, for 12 s: the error`.
fn oldest(report: &Report, wanted: Work) -> Option<String> {
    let problems = report.problems.iter().filter(|((_, work), _)| *work == wanted);
    let ((id, _), first) = problems.clone().min_by_key(|(_, problem)| problem.since)?;
    let more = match problems.count() - 1 {
        0 => String::new(),
        others => format!(" and {others} more"),
    };
    Some(format!("{}-{}{more}, for {}: {}", first.topic, id.partition, readable(first.since.elapsed()), first.error))
}

fn retention(report: &Report) -> Option<Finding> {
    let sentence =
        format!("old records cannot be deleted in the bucket, of partition {}", oldest(report, Work::Retention)?);
    Some(Finding::new("bucket_retention", sentence, "run `ottla bucket check`; the broker keeps trying"))
}

fn recovery(report: &Report) -> Option<Finding> {
    let sentence =
        format!("this broker waits for the bucket before it serves partition {}", oldest(report, Work::Recovery)?);
    let advice = "bring the bucket or the object back. To give up what the topic has there, set its remote.storage.enable=false and remote.log.delete.on.disable=true";
    Some(Finding::new("bucket_recovery", sentence, advice))
}

fn repair(report: &Report) -> Option<Finding> {
    let sentence = format!("the bucket lacks records of partition {}", oldest(report, Work::Repair)?);
    let advice = "disks that have them keep them, and the leader uploads them again. If no replica has them, start the brokers that are offline, or put the objects back. `ottla bucket check` says how to give them up";
    Some(Finding::new("bucket_repair", sentence, advice))
}

fn untiering(report: &Report) -> Option<Finding> {
    let sentence = format!("records must return to the disks first, of partition {}", oldest(report, Work::Untiering)?);
    let advice = "until then the partition stays in the bucket, and is not compacted. Bring all its replicas in sync and give them room, or take the change of the topic's settings back, or cancel its reassignment. `ottla delete-records` gives the old records up, also those in the bucket";
    Some(Finding::new("bucket_untiering", sentence, advice))
}

fn lost(broker: &Broker) -> Vec<Finding> {
    let image = broker.cluster.image();
    let advice = "`ottla bucket check --read-all` lists all such objects with their offsets. Restore them from a version or a copy of the bucket. Or let consumers seek behind them, or give them up with kafka-delete-records";
    let findings = lost_objects(broker).into_iter().filter_map(|(name, error)| {
        let (topic, partition) = (image.topic_name(&name.id.topic_id)?, name.id.partition);
        let sentence = format!("records of {topic}-{partition} cannot be read: {error}");
        Some(Finding::new("bucket_lost_object", sentence, advice))
    });
    findings.take(MOST_NAMED_OBJECTS).collect()
}
