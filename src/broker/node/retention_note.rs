//! A broker that is no controller notes what its topics keep.
//!
//! Controllers from a backup can bring back a shorter retention, while this broker has all records that the longer one
//! kept. Nobody has asked to delete those, so the broker does not start until a person has chosen.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

use super::follow;
use crate::api::Broker;
use crate::config::{TopicConfig, directory_history};

const FILE: &str = "retention.json";
const INTERVAL: Duration = Duration::from_millis(250);

/// By topic id.
type Note = BTreeMap<Uuid, Policy>;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Policy {
    deletes: bool,
    compacts: bool,
    retention_ms: i64,
    retention_bytes: i64,
}

impl Policy {
    fn of(config: &TopicConfig) -> Self {
        Self {
            deletes: config.cleanup_delete,
            compacts: config.cleanup_compact,
            retention_ms: config.retention_ms,
            retention_bytes: config.retention_bytes,
        }
    }

    fn keeps_less_than(self, other: Self) -> bool {
        let limit = |deletes: bool, value: i64| if deletes && value >= 0 { value } else { i64::MAX };
        (self.compacts && !other.compacts)
            || limit(self.deletes, self.retention_ms) < limit(other.deletes, other.retention_ms)
            || limit(self.deletes, self.retention_bytes) < limit(other.deletes, other.retention_bytes)
    }

    fn command(self, topic: &str) -> String {
        let Self { deletes, compacts, retention_ms, retention_bytes } = self;
        let policies: Vec<_> = compacts.then_some("compact").into_iter().chain(deletes.then_some("delete")).collect();
        format!(
            "ottla configs --bootstrap-controller CONTROLLER --alter --topic {topic} --add-config 'cleanup.policy=[{}],retention.ms={retention_ms},retention.bytes={retention_bytes}'",
            policies.join(",")
        )
    }
}

fn path_of(broker: &Broker) -> PathBuf {
    broker.config().metadata_log_dir().join(directory_history::FOLDER).join(FILE)
}

/// For a start with restored metadata, before anything is deleted. The error says why it must not go on.
pub(super) fn check(broker: &Broker) -> Result<(), String> {
    let path = path_of(broker);
    let overrule = format!("To let the restored settings delete records, remove {}", path.display());
    let note: Note = match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(note) => note,
        // An older version ran last, or a person has removed it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(format!("cannot read the topics' earlier retention: {error}. {overrule}")),
    };

    let image = broker.cluster.image();
    let resolve = follow::resolver(broker.shared_config());
    let mut commands = Vec::new();
    for (id, before) in note {
        if let Some(topic) = image.topic_name(&id)
            && Policy::of(&resolve(&image, topic)).keeps_less_than(before)
        {
            commands.push(before.command(topic));
        }
    }

    if commands.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the controllers were restored from backups, in which some topics keep fewer records than at this broker's last run. To keep them, run this and start the broker again:\n{}\n{overrule}",
        commands.join("\n")
    ))
}

/// Runs for ever, after [`check`].
pub(super) async fn keep(broker: Arc<Broker>) {
    if broker.config().is_controller() {
        return;
    }

    let mut noted = None;
    let mut noted_changes = None;
    let mut has_warned = false;
    loop {
        let changes = Some(broker.replicas.changes());
        if changes != noted_changes {
            match update(&broker, &mut noted).await {
                Ok(()) => noted_changes = changes,
                Err(error) if !has_warned => {
                    has_warned = true;
                    tracing::warn!(%error, file = FILE, "cannot note the topics' retention; trying again");
                }
                Err(_) => {}
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn update(broker: &Broker, noted: &mut Option<Note>) -> io::Result<()> {
    let partitions = broker.replicas.partitions();
    let note: Note = partitions.iter().map(|one| (one.id().topic_id, Policy::of(&one.config()))).collect();
    if noted.as_ref() != Some(&note) {
        let directory = broker.config().metadata_log_dir();
        let content = note.clone();
        tokio::task::spawn_blocking(move || directory_history::write(&directory, FILE, &content)).await??;
        *noted = Some(note);
    }
    Ok(())
}
