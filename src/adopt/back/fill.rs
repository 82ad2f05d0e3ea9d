//! Makes a log directory that Kafka never had, such as a new disk, one of Kafka's. Ottla's files move into a home.

use std::fmt::Write as _;
use std::fs;

use super::ancestry::{Ancestry, MetadataStore};
use crate::config::kafka_folder::{FIRST_SET_ASIDE, folder_name, is_home};
use crate::config::meta_properties::{OWN, random_id_text};
use crate::folder::{ADOPTION, BARRIER, EARLIER_NOTES, Folder, Phase, State, if_there, may_be_used, remove, sync};
use crate::guards::Guards;
use crate::histories::Ends;
use crate::records::Dialect;
use crate::types::BrokerId;
use crate::types::id::uuid_text;
use crate::types::path_ext::PathExt;
use crate::{AdoptError, at, names};

/// The home until it has its notes.
const UNFINISHED: &str = "home.unfinished";
/// A note with the names that have to move into the home.
const MOVING: &str = "moving.json";

/// Kafka's `meta.properties`.
pub(super) fn identity(ancestry: &Ancestry, cluster_id: &str, node_id: BrokerId, has_metadata: bool) -> String {
    let (mut text, voters_id) = match &ancestry.keeper {
        MetadataStore::KRaft(voters) => (format!("version=1\nnode.id={node_id}\n"), voters.directory_of(node_id)),
        MetadataStore::ZooKeeper | MetadataStore::UnreadZooKeeper => {
            (format!("version=0\nbroker.id={node_id}\n"), None)
        }
    };
    if ancestry.dialect != Dialect::Before2_4 {
        let _ = writeln!(text, "cluster.id={cluster_id}");
    }
    if ancestry.dialect == Dialect::Current {
        // A dynamic quorum knows its voters by this id.
        let id = voters_id.filter(|_| has_metadata).map_or_else(random_id_text, uuid_text);
        let _ = writeln!(text, "directory.id={id}");
    }
    text
}

/// Gives the directory a home in the phase `GoingBack`, under a name that none of `all` has. All must be staged.
pub(super) fn begin(plain: &Folder, all: &[Folder]) -> Result<Folder, AdoptError> {
    let path = &plain.path;
    // An earlier attempt may have ended before it moved anything.
    for name in names(path)?.iter().filter(|name| *name == UNFINISHED || is_home(&path.join(name))) {
        if !may_be_used(&path.join(name)) {
            remove(path, name)?;
        }
    }

    let mut moving = names(path)?;
    moving.retain(|name| !["lost+found", ".lock", BARRIER, ADOPTION].contains(&name.as_str()));
    // While this file is there, the directory counts as Ottla's own, and must be whole.
    moving.sort_by_key(|name| name != OWN);

    let unfinished = Folder { path: path.clone(), home: path.join(UNFINISHED) };
    unfinished.write(MOVING, &moving, 0o644)?;
    unfinished.note(&State {
        phase: Phase::GoingBack,
        folders: all.iter().map(|folder| folder.path.clone()).collect(),
        is_alone: false,
        ends: Ends::default(),
        has_changed: false,
        is_change_known: false,
        guards: Guards::default(),
        levels: Vec::new(),
    })?;

    let is_free = |name: &String| all.iter().all(|folder| !folder.path.join(name).is_there());
    let home = path.join((1..FIRST_SET_ASIDE).map(folder_name).find(is_free).unwrap_or_default());
    fs::rename(&unfinished.home, &home).map_err(at(&home))?;
    sync(path)?;
    Ok(Folder { path: path.clone(), home })
}

/// Moves Ottla's files into the home. Does nothing if they are there.
pub(super) fn complete(folder: &Folder) -> Result<(), AdoptError> {
    let Some(moving) = folder.read::<Vec<String>>(MOVING)? else { return Ok(()) };
    folder.raise_barrier()?;

    let places = moving.iter().map(|name| (name.as_str(), name.as_str())).chain([(ADOPTION, EARLIER_NOTES)]);
    for (from, to) in places {
        let from = folder.path.join(from);
        if_there(fs::rename(&from, folder.home.join(to))).map_err(at(&from))?;
        sync(&folder.home)?;
        sync(&folder.path)?;
    }
    folder.forget(MOVING)
}
