//! People may start Kafka without `--back`. That must destroy no record of Ottla's history.
//!
//! [`super::links`] help against deletion. Where they do not, the barrier keeps Kafka from starting.

use tracing::warn;

use super::links::Links;
use super::truncation::TruncationGuard;
use crate::AdoptError;
use crate::cluster::MetadataImage;
use crate::config::BrokerConfig;
use crate::folder::{Folder, Phase, phase, states};
use crate::replica::ReplicaManager;

#[derive(Default)]
pub(super) enum Safeguard {
    /// The node has none of Kafka's files, or the barrier stands.
    #[default]
    Idle,
    Watching(Box<Watch>),
    /// The barrier is needed, for this reason.
    Due(String),
}

pub(super) struct Watch {
    links: Links,
    truncation: TruncationGuard,
    judged_offset: Option<i64>,
}

impl Watch {
    fn new(
        config: &BrokerConfig,
        image: &MetadataImage,
        replicas: &ReplicaManager,
    ) -> Result<Option<Self>, AdoptError> {
        let folders = Folder::all(config);
        if phase(&states(&folders)?) != Some(Phase::Serving) {
            return Ok(None);
        }

        let links = Links::create(config, &folders)?;
        let truncation = TruncationGuard::new(config, folders, image, replicas)?;
        Ok(Some(Self { links, truncation, judged_offset: None }))
    }

    fn danger(
        &mut self,
        config: &BrokerConfig,
        image: &MetadataImage,
        replicas: &ReplicaManager,
    ) -> Result<Option<String>, AdoptError> {
        let is_judged = self.judged_offset.replace(image.offset()) == Some(image.offset());
        if is_judged && replicas.copy_gate().waiting().is_empty() {
            return Ok(None);
        }
        Ok(self.truncation.danger(image, replicas)?.or(self.links.danger(config, image)?))
    }
}

impl Safeguard {
    /// Call this before the node copies records or serves clients.
    pub fn new(config: &BrokerConfig, image: &MetadataImage, replicas: &ReplicaManager) -> Self {
        match Watch::new(config, image, replicas) {
            Ok(watch) => watch.map_or(Self::Idle, |watch| Self::Watching(Box::new(watch))),
            Err(error) => Self::unknown(&error),
        }
    }

    fn unknown(error: &AdoptError) -> Self {
        Self::Due(format!("it is unknown which records it would destroy ({error})"))
    }

    pub fn look(
        &mut self,
        config: &BrokerConfig,
        image: &MetadataImage,
        replicas: &ReplicaManager,
    ) -> Result<(), AdoptError> {
        if let Self::Watching(watch) = self
            && let Some(found) = watch.danger(config, image, replicas).transpose()
        {
            *self = found.map_or_else(|error| Self::unknown(&error), Self::Due);
        }
        let Self::Due(why) = self else { return Ok(()) };

        // Kafka fails at a barrier in any of its directories, so nobody waits for one that has failed or hangs.
        let raise = |folder: &Folder| folder.raise_lasting_barrier().inspect(|()| replicas.copy_gate().open());
        Folder::all(config).iter().map(raise).reduce(Result::or).transpose()?;
        warn!(
            "Kafka cannot start on this node until `ottla adopt --back` has run here, because {why}. To go on from the swap instead, run `ottla adopt --keep kafka` on every node"
        );
        self.end(replicas);
        Ok(())
    }

    pub fn stopped(&self, config: &BrokerConfig, image: &MetadataImage) -> Result<(), AdoptError> {
        let folders = Folder::all(config);
        let is_alone = image.brokers().count() <= 1 && states(&folders)?.iter().all(|state| state.is_alone);
        if is_alone && let Self::Watching(watch) = self {
            watch.links.remove_unneeded(config, image)?;
        }
        Ok(())
    }

    /// The barrier stands.
    pub fn end(&mut self, replicas: &ReplicaManager) {
        *self = Self::Idle;
        replicas.copy_gate().open();
    }
}
