//! People retire a disk in Kafka by moving its replicas away, and then take it out of `log.dirs`. So the broker must not
//! fill it again by itself: it could put the only copy of a partition there.

use std::sync::Arc;
use std::time::Duration;

use super::Host;
use super::space_note::{self, SpaceNote, VACATED};
use crate::replica::space::DirectorySpace;
use crate::types::task::spawn_blocking;

/// Tools move replicas in several requests, with pauses between them. Each start counts this time anew.
const VACATED_FOR: Duration = Duration::from_secs(24 * 3600);

/// Keeps [`DirectorySpace::vacated_at`] for the next start, and ends it.
pub struct VacatedNotes(Vec<(Arc<DirectorySpace>, SpaceNote)>);

impl VacatedNotes {
    pub async fn resume(broker: &Host) -> Self {
        let mut notes = Vec::new();
        for directory in broker.replicas.space().directories.iter().filter(|one| one.store.offline().is_none()) {
            let log_dir = directory.store.path().to_owned();
            let found = spawn_blocking(move || space_note::read(&log_dir, VACATED)).await.unwrap_or_default();
            if found.is_some() {
                directory.set_vacated(true);
            }

            let mut note = SpaceNote::default();
            note.resume(found);
            notes.push((Arc::clone(directory), note));
        }
        Self(notes)
    }

    /// An empty directory stays vacated, however long its retirement takes.
    pub async fn update(&mut self, broker: &Host) {
        for (directory, note) in &mut self.0 {
            let is_over = directory.vacated_at().is_some_and(|at| at.elapsed() >= VACATED_FOR);
            if is_over && directory.store.live_bytes() > 0 && broker.replicas.moves().is_empty() {
                directory.set_vacated(false);
            }
            note.update([directory.store.path()].into_iter(), VACATED, directory.vacated_at().map(|_| 1)).await;
        }
    }
}
