//! Opens the bucket, and tries it at the start.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tracing::{info, warn};

use super::{NodeError, Tasks};
use crate::api::Broker;
use crate::bucket::cloud::{Cloud, Failure};
use crate::config::BrokerConfig;
use crate::metrics::Registry;
use crate::status::Status;
use crate::types::BrokerId;

/// How long the first start with a bucket waits for the trial. It takes 5 s to learn that a machine has no role.
const TRIAL_BOUND: Duration = Duration::from_secs(6);
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// Sends no request.
pub(super) fn open(status: &Status) -> Result<(), NodeError> {
    if let Some(url) = &status.config.bucket_url {
        let cloud = Cloud::open(url, &status.config, &status.metrics).map_err(NodeError::Bucket)?;
        status.cloud.get_or_init(|| Arc::new(cloud));
        warn_if_in_log_dir(url, &status.config);
    }
    Ok(())
}

/// No refusal, because 0.2.0 runs with such a folder.
fn warn_if_in_log_dir(url: &str, config: &BrokerConfig) {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let Some(folder) = url.strip_prefix("file://").map(|folder| real(Path::new(folder))) else { return };
    if let Some(log_dir) = config.log_dirs().into_iter().find(|log_dir| folder.starts_with(real(log_dir))) {
        warn!(url, log_dir = %log_dir.display(), "the bucket is inside a log directory. A backup leaves it out, and a restore replaces it. Stop the nodes, move that folder elsewhere, and change ottla.bucket.url");
    }
}

/// Fails as the first start with this bucket would, but creates no folder.
pub(super) async fn rehearse(config: &BrokerConfig) -> Result<(), NodeError> {
    let Some(url) = &config.bucket_url else { return Ok(()) };
    let cloud = Cloud::open(url, config, &Registry::new()).map_err(NodeError::Bucket)?;
    if let Some(folder) = url.strip_prefix("file://") {
        let writable = super::rehearsal::check_writable(Path::new(folder));
        return writable.map_err(|error| NodeError::Bucket(format!("cannot write to ottla.bucket.url {url}: {error}")));
    }

    let tried = tokio::time::timeout(TRIAL_BOUND, cloud.try_out(config.node_id, false)).await;
    match tried {
        Ok(Err(Failure::Wrong(sentence))) => Err(NodeError::Bucket(sentence)),
        _ => Ok(()),
    }
}

/// What the start has learned of the bucket.
#[derive(Default)]
pub(super) struct Trial {
    failure: Option<Failure>,
}

impl Trial {
    /// Waits only if the cluster has never used a bucket.
    pub async fn run(status: &Status, broker: &Arc<Broker>, tasks: &mut Tasks) -> Result<Self, NodeError> {
        let Some(cloud) = status.cloud.get() else { return Ok(Self::default()) };
        crate::status::bucket::register(broker, Arc::clone(cloud));
        let (is_new, (tell, told)) = (is_new(broker), oneshot::channel());
        tasks.spawn(watch(Arc::clone(cloud), broker.id, is_new, tell));
        if !is_new {
            return Ok(Self::default());
        }
        let trial = Self { failure: tokio::time::timeout(TRIAL_BOUND, told).await.ok().and_then(Result::ok) };
        // A mere broker has the newest metadata only after its registration.
        if status.config.is_controller() {
            trial.judge(broker)?;
        }
        Ok(trial)
    }

    /// Fails only for a wrong setting, and only before the cluster has used a bucket: then somebody is there who has just
    /// made that setting. Later the node must serve what its disks have.
    pub fn judge(&self, broker: &Broker) -> Result<(), NodeError> {
        match &self.failure {
            Some(Failure::Wrong(sentence)) if is_new(broker) => Err(NodeError::Bucket(sentence.clone())),
            _ => Ok(()),
        }
    }
}

fn is_new(broker: &Broker) -> bool {
    let image = broker.cluster.image();
    image.archives().next().is_none() && image.owner().confirmed.is_none()
}

/// Repeats the trial after a failed request that nobody repeats. Otherwise `/why` and the alert would tell of an outage
/// that is over, or forget one that is not.
async fn watch(cloud: Arc<Cloud>, node: BrokerId, is_new: bool, tell: oneshot::Sender<Failure>) {
    try_until_it_works(&cloud, node, is_new, tell).await;
    loop {
        tokio::time::sleep(LONGEST_PAUSE).await;
        if cloud.traffic().outages().values().any(|outage| outage.last.elapsed() >= LONGEST_PAUSE) {
            let _ = cloud.try_out(node, false).await;
        }
    }
}

/// `tell` gets the failure of the first trial.
async fn try_until_it_works(cloud: &Cloud, node: BrokerId, is_new: bool, tell: oneshot::Sender<Failure>) {
    let (mut tell, mut pause, mut logged) = (Some(tell), FIRST_PAUSE, None);
    while let Err(failure) = cloud.try_out(node, is_new && tell.is_some()).await {
        let is_first = tell.take().map(|tell| tell.send(failure.clone())).is_some();
        let may_end_start = is_first && is_new && matches!(failure, Failure::Wrong(_));
        if !may_end_start && logged.as_ref() != Some(&failure) {
            warn!("{failure}; the node goes on with what its disks have, and keeps trying");
            logged = Some(failure);
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
    info!(url = cloud.url(), "the bucket works");
}
