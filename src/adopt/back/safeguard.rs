//! People may start Kafka without `--back`. That must destroy no record of Ottla's history.
//!
//! Hard links help against deletion. Every segment gets one, because nothing shows which retention Kafka will start with.
//! Where they do not help, the barrier keeps Kafka from starting.

use std::collections::BTreeSet;
use tracing::warn;

use super::truncation::TruncationGuard;
use crate::cluster::MetadataImage;
use crate::config::BrokerConfig;
use crate::folder::{Folder, NOTE_BYTES, Phase, phase, states};
use crate::replica::ReplicaManager;
use crate::store::spare;
use crate::{AdoptError, borrowed, records, some_of};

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
    truncation: TruncationGuard,
    judged_offset: Option<i64>,
}

impl Watch {
    fn danger(&mut self, image: &MetadataImage, replicas: &ReplicaManager) -> Result<Option<String>, AdoptError> {
        let is_judged = self.judged_offset.replace(image.offset()) == Some(image.offset());
        if is_judged && replicas.copy_gate().waiting().is_empty() {
            return Ok(None);
        }
        self.truncation.danger(image, replicas)
    }
}

impl Safeguard {
    /// Call this before the node copies records or serves clients.
    pub fn new(config: &BrokerConfig, image: &MetadataImage, replicas: &ReplicaManager) -> Self {
        Self::begin(config, image, replicas).unwrap_or_else(|error| Self::unknown(&error))
    }

    fn begin(config: &BrokerConfig, image: &MetadataImage, replicas: &ReplicaManager) -> Result<Self, AdoptError> {
        let folders = Folder::all(config);
        if phase(&states(&folders)?) != Some(Phase::Serving) {
            return Ok(Self::Idle);
        }

        let mut unprotected = BTreeSet::new();
        for folder in &folders {
            let paths = borrowed::update(folder)?;
            let link = || records::link_borrowed(&folder.home, &paths);
            unprotected.extend(spare::lend(&folder.home, NOTE_BYTES, link)?);
        }

        // This also holds back the followers that must wait for the barrier.
        let truncation = TruncationGuard::new(config, folders, image, replicas)?;
        if !unprotected.is_empty() {
            let topics = some_of(unprotected);
            return Ok(Self::Due(format!(
                "it could delete segments of {topics} that Ottla needs, and the file system refuses hard links to them"
            )));
        }
        Ok(Self::Watching(Box::new(Watch { truncation, judged_offset: None })))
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
            && let Some(found) = watch.danger(image, replicas).transpose()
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

    /// The barrier stands.
    pub fn end(&mut self, replicas: &ReplicaManager) {
        *self = Self::Idle;
        replicas.copy_gate().open();
    }
}
