//! Which disks will be full, and which partitions are held back so that they do not fill one.

use std::collections::HashSet;
use std::time::Duration;

use super::{Finding, readable};
use crate::api::Broker;
use crate::replica::Partition;
use crate::replica::space::TailCause;
use crate::status::losses::{DiskWarning, Losses, Obstacle};

const MOST_NAMED_TOPICS: usize = 5;

pub(super) fn findings(broker: &Broker, losses: &Losses) -> Vec<Finding> {
    let filling = |warning: &DiskWarning| Finding::new("disk_filling", warning.sentence(), warning.advice());
    let mut findings: Vec<Finding> = losses.disk_warnings().iter().map(filling).collect();
    if !broker.replicas.space().may_hold_back() {
        return findings;
    }

    let mut named = HashSet::new();
    for partition in broker.replicas.partitions() {
        let held = match partition.check_leader(-1) {
            Ok(_) => held_producers(broker, &partition),
            Err(_) => held_copy(broker, &partition),
        };
        let Some(held) = held else { continue };
        if named.len() < MOST_NAMED_TOPICS && named.insert((partition.id().topic_id, held.what.clone())) {
            findings.push(held);
        }
    }
    findings
}

fn held_producers(broker: &Broker, partition: &Partition) -> Option<Finding> {
    let cause = broker.replicas.holds_producers(partition)?;
    let topic = partition.topic();
    let index = partition.id().partition;

    let advice = match cause {
        TailCause::OpenTransaction { first_offset } => format!(
            "let its producer end the transaction, or wait for its transaction.timeout.ms. To abort it now, run `kafka-transactions --bootstrap-server HOST:PORT abort --topic {topic} --partition {index} --start-offset {first_offset}`"
        ),
        TailCause::Damage { .. } => {
            "start a broker that has another replica. If there is none, stop this one and run `ottla store repair`".into()
        }
        TailCause::UploadsFail | TailCause::NoBucket | TailCause::LostObject | TailCause::Slow => {
            "run `ottla bucket check`, and repair what it finds. To gain time, enlarge the disk or ottla.disk.budget.bytes".into()
        }
    };
    let (what, effect) = match cause {
        TailCause::Slow => ("producers_wait_for_uploads", "wait"),
        _ => ("uploads_blocked", "are refused"),
    };
    let sentence = format!(
        "producers of {topic}-{index} {effect}, so that other topics keep some space. The disk is nearly full, and its records do not leave for the bucket: {cause}"
    );
    Some(Finding::new(what, sentence, advice))
}

fn held_copy(broker: &Broker, partition: &Partition) -> Option<Finding> {
    broker.replicas.check_room_to_copy(partition, || broker.cluster.image()).err()?;

    let name = format!("{}-{}", partition.topic(), partition.id().partition);
    let mut sentence = format!("this broker copies no more of {name}, because its disk has no room for it");
    if partition.drains_to_bucket() {
        sentence += &format!(". Its records do not leave for the bucket: {}", broker.replicas.tail_cause(partition));
    }
    let advice = "make space on this broker, and it goes on by itself. `kafka-reassign-partitions --cancel` ends a reassignment that does not fit";
    Some(Finding::new("no_room_for_replica", sentence, advice))
}

const BACKUP_ADVICE: &str = "move the backup to another disk, or enlarge this one. A backup to another disk holds the \
    files only while it runs. If one was interrupted, delete the folder backup.unfinished in the log directory";

impl DiskWarning {
    pub fn sentence(&self) -> String {
        let limit = if self.is_budget { "ottla.disk.budget.bytes for" } else { "the disk of" };
        let percent = self.used_percent;
        let state = match self.full_in {
            Some(Duration::ZERO) => "is full".to_owned(),
            Some(time) => format!("is {percent} % used, and will be full in about {}", readable(time)),
            None => format!("is nearly full ({percent} %)"),
        };
        let effect = match &self.obstacle {
            None if self.deletes => "The oldest records make room (ottla.disk.full.policy=delete)".to_owned(),
            None => "A full disk refuses producers".to_owned(),
            Some(Obstacle::Reassignment) => {
                "Nothing is deleted for replicas that are being copied, or are set aside".to_owned()
            }
            Some(Obstacle::Bucket) => "Nothing is deleted for records that wait for the bucket".to_owned(),
            Some(Obstacle::KafkaFiles) => "Nothing is deleted for Kafka's files".to_owned(),
            Some(Obstacle::Backup) => {
                "Nothing is deleted while a backup on this disk shares the record files, which would stay".to_owned()
            }
            Some(Obstacle::KeptTopics) => {
                "Topics that the policy delete must keep leave the others hardly any space. A full disk refuses producers".to_owned()
            }
            Some(Obstacle::OtherDirectory { log_dir }) => {
                format!("Nothing is deleted while {log_dir} has room, but no whole replica can move there")
            }
            Some(Obstacle::EmptiedDirectory { log_dir }) => {
                format!(
                    "Nothing is deleted while {log_dir} has room. Nothing moves there, because it is empty, and somebody has moved replicas away from it or from its broker"
                )
            }
            Some(Obstacle::Leader { broker_id }) => {
                format!("Broker {broker_id} leads the partition with the oldest records, and does not delete them")
            }
        };

        let log_dirs = self.log_dirs.join(", ");
        if self.is_taken {
            return format!("the disk of {log_dirs} {state}: other programs have taken its space");
        }

        let megabytes = self.topic_bytes / 1_000_000;
        let cause = self.tail_cause.as_ref().map(|cause| format!(", because {cause}")).unwrap_or_default();
        format!("{limit} {log_dirs} {state}: topic {} fills it, with {megabytes} MB{cause}. {effect}", self.topic)
    }

    pub fn advice(&self) -> String {
        let special = match &self.obstacle {
            _ if self.is_taken => return "remove their files, or enlarge the disk".to_owned(),
            Some(Obstacle::Backup) => return BACKUP_ADVICE.to_owned(),
            Some(Obstacle::Reassignment) => "cancel the reassignment, or move replicas to other brokers. Or ",
            Some(Obstacle::OtherDirectory { .. }) => "add that directory to cordoned.log.dirs to allow deletion. Or ",
            Some(Obstacle::EmptiedDirectory { .. }) => {
                "move a replica there with `ottla reassign-partitions`, or cordon that directory to allow deletion. Or "
            }
            Some(Obstacle::Leader { .. }) => "give all brokers the same version and ottla.disk.full.policy. Or ",
            _ if self.has_kafka_files => "run `ottla adopt --finish`, which frees Kafka's expired segments. Or ",
            _ => "",
        };
        let more = if self.is_budget { "raise ottla.disk.budget.bytes" } else { "enlarge the disk" };
        format!(
            "{special}lower the topic's retention.ms or retention.bytes, delete records, or {more}. If the topic is only compacted, delete it, or first set cleanup.policy=[compact,delete], which lets old keys expire"
        )
    }
}
