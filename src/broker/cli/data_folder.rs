//! The default data folder: for users by the XDG base directory specification, for containers the volume of the image.

use super::mounts::Mounts;
use crate::config::kafka_folder::{HOME, KafkaIdentity, home_of};
use crate::config::{ConfigError, ContainerImage, Origin, Settings, meta_properties};
use rustix::fs::{Access, access};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The volume of Ottla's image, apache/kafka and cp-kafka.
const VOLUME: &str = "/var/lib/kafka/data";
/// Where the images keep their data. That of wurstmeister has a folder for each host name in /kafka.
const PLACES: [&str; 6] = [
    VOLUME,
    "/bitnami/kafka/data",
    "/tmp/kraft-combined-logs",
    "/tmp/kafka-logs",
    "/var/lib/redpanda/data/ottla",
    // For a volume at /var/lib/kafka. The image's own volume hides its folder `data`.
    "/var/lib/kafka/kafka-logs",
];

/// Who looks for the folder.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum User {
    /// A folder in which a broker runs cannot be its own.
    NewBroker,
    AnyCommand,
}

/// Whether the settings say where the records are.
///
/// All images but apache/kafka set `log.dirs` themselves, which hides a variable for `log.dir`. So people use that one for
/// text logs, or leave a wrong value in it. It counts unless that would leave the records or the volume behind.
pub(super) fn is_named(settings: &Settings) -> bool {
    let Some(given) = settings.get("log.dir").filter(|_| !settings.contains("log.dirs")) else {
        return settings.contains("log.dirs");
    };
    let image = settings.container_image().filter(|image| *image != ContainerImage::Apache);
    let (Some(image), Some(Origin::Environment(variable))) = (image, settings.origin("log.dir")) else { return true };

    let mounts = Mounts::of_this_process();
    let usual = in_volume(image, &mounts, &host_name(), is_writable);
    let is_hidden = is_hidden_by(given, &usual, &mounts);
    if is_hidden {
        eprintln!("ottla: {variable} is ignored, as in the {} image. Set log.dirs to use {given}", image.name());
    } else if mounts.keeps(&usual) && !given.split(',').any(|folder| mounts.keeps(folder.trim())) {
        eprintln!(
            "ottla: {given} is outside your volume, and ends with this container. Stop it, and copy the files to {}",
            usual.display()
        );
    }
    !is_hidden
}

/// Whether the image's usual folder is a better place for the records than those that `log.dir` gives.
fn is_hidden_by(given: &str, usual: &Path, mounts: &Mounts) -> bool {
    let folders = || given.split(',').map(|folder| Path::new(folder.trim()));
    if folders().any(|folder| folder == usual || any_last_use(folder).is_some()) {
        return false;
    }
    any_last_use(usual).is_some() || (mounts.keeps(usual) && !folders().any(|folder| mounts.keeps(folder)))
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Sets `log.dirs` in a container that replaces `image`.
pub(super) fn set_for(image: ContainerImage, settings: &mut Settings, user: User) -> Result<(), ConfigError> {
    let mounts = Mounts::of_this_process();
    let host_name = host_name();
    let usual = in_volume(image, &mounts, &host_name, is_writable);

    // An earlier start may have guessed another image, and a new container has a new host name.
    let folder = if any_last_use(&usual).is_some() { None } else { used_before(settings, &host_name, user) };
    if let Some(folder) = &folder {
        let path = folder.display();
        eprintln!("ottla: using {path}, the folder that was used last. Set log.dirs to it before you go back to Kafka");
        if mounts.keeps(&usual) && !mounts.keeps(folder) {
            let usual = usual.display();
            eprintln!(
                "ottla: {path} is outside your volume, and ends with this container. Stop it, and copy the files to {usual}"
            );
        }
    }

    let folder = folder.unwrap_or(usual);
    let unused = places_for(&mounts, &host_name).find(|place| mounts.keeps(place) && !is_writable(place));
    if let Some(place) = unused.filter(|_| !mounts.keeps(&folder)) {
        let hint = meta_properties::hint(&std::io::ErrorKind::PermissionDenied.into());
        // A broker that has records outside the volume must go on serving them.
        if user == User::NewBroker && any_last_use(&folder).is_none() {
            return Err(ConfigError::Relation(format!(
                "cannot write {}, which is in your volume{hint}. To keep the records outside that volume, set log.dirs={}",
                place.display(),
                folder.display()
            )));
        }
        eprintln!("ottla: cannot write {}, so the records are outside that volume{hint}", place.display());
    }
    settings.set("log.dirs", folder.to_string_lossy(), Origin::ContainerImage(image));
    Ok(())
}

fn is_writable(folder: &Path) -> bool {
    folder.ancestors().find(|path| path.exists()).is_some_and(|path| access(path, Access::WRITE_OK).is_ok())
}

fn existing_places() -> impl Iterator<Item = PathBuf> {
    let by_host = std::fs::read_dir("/kafka").into_iter().flatten().flatten();
    let by_host = by_host.filter(|entry| entry.file_name().to_string_lossy().starts_with("kafka-logs"));
    by_host.map(|entry| entry.path()).chain(PLACES.map(PathBuf::from))
}

/// The folder that one of Kafka's images has used last.
pub(super) fn left_by_kafka() -> Option<PathBuf> {
    existing_places().filter_map(|folder| Some((last_use(&folder)?, folder))).max().map(|(_, folder)| folder)
}

/// The folder that this broker has used last, as Kafka or as Ottla.
fn used_before(settings: &Settings, host_name: &str, user: User) -> Option<PathBuf> {
    let own_id = settings.get("node.id").or(settings.get("broker.id")).and_then(|id| id.trim().parse::<i32>().ok());
    // Several brokers can share wurstmeister's volume.
    let is_of_other_broker = |folder: &PathBuf| {
        let has_other_id = KafkaIdentity::read(folder).is_ok_and(|found| own_id.is_some_and(|id| id != found.node_id));
        let is_locked = || std::fs::File::open(home_of(folder).join("LOCK")).is_ok_and(|file| file.try_lock().is_err());
        let is_of_other_host = folder.starts_with("/kafka") && *folder != of_host(host_name);
        is_of_other_host && (has_other_id || (user == User::NewBroker && is_locked()))
    };
    let own = existing_places().filter(|folder| !is_of_other_broker(folder));
    own.filter_map(|folder| Some((any_last_use(&folder)?, folder))).max().map(|(_, folder)| folder)
}

/// `None` if neither Kafka nor Ottla has run in the folder.
fn any_last_use(folder: &Path) -> Option<SystemTime> {
    let traces = [meta_properties::OWN, meta_properties::LAST_RUN, meta_properties::QUORUM];
    let by_ottla = traces.iter().filter_map(|name| folder.join(name).metadata().ok()?.modified().ok());
    by_ottla.chain(last_use(folder)).max()
}

/// `None` if Kafka has never run in the folder.
fn last_use(folder: &Path) -> Option<SystemTime> {
    let traces = ["recovery-point-offset-checkpoint", "replication-offset-checkpoint", HOME];
    traces.iter().filter_map(|name| folder.join(name).metadata().ok()?.modified().ok()).max()
}

fn of_host(host_name: &str) -> PathBuf {
    Path::new("/kafka").join(format!("kafka-logs-{host_name}"))
}

fn places_for(mounts: &Mounts, host_name: &str) -> impl Iterator<Item = PathBuf> {
    let by_host = mounts.volumes().filter(|path| path.to_string_lossy().starts_with("/kafka/kafka-logs"));
    PLACES.map(PathBuf::from).into_iter().chain([of_host(host_name)]).chain(by_host.map(Path::to_owned))
}

/// The folder of a new broker: that of its image, unless only another image's place is in a volume of the user.
fn in_volume(image: ContainerImage, mounts: &Mounts, host_name: &str, is_writable: fn(&Path) -> bool) -> PathBuf {
    let own = match image {
        // Its folders in /tmp are lost with the container, unless they are volumes.
        ContainerImage::Apache => ["/tmp/kraft-combined-logs", "/tmp/kafka-logs"]
            .into_iter()
            .find(|path| mounts.keeps(path))
            .unwrap_or(VOLUME)
            .into(),
        ContainerImage::Confluent => VOLUME.into(),
        ContainerImage::Bitnami => "/bitnami/kafka/data".into(),
        ContainerImage::Wurstmeister => of_host(host_name),
    };
    if mounts.keeps(&own) {
        return own;
    }
    places_for(mounts, host_name).find(|place| mounts.keeps(place) && is_writable(place)).unwrap_or(own)
}

/// `$XDG_DATA_HOME/ottla` or `~/.local/share/ottla`. Relative paths are ignored, as the specification says.
pub(super) fn of(environment: &[(String, String)]) -> Option<PathBuf> {
    let absolute = |wanted: &str| {
        let found = environment.iter().find(|(name, _)| name == wanted).map(|(_, value)| Path::new(value))?;
        found.is_absolute().then(|| found.to_path_buf())
    };
    let base = absolute("XDG_DATA_HOME").or_else(|| absolute("HOME").map(|home| home.join(".local/share")))?;
    Some(base.join("ottla"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(pairs: &[(&str, &str)]) -> Option<PathBuf> {
        let environment: Vec<_> = pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        of(&environment)
    }

    #[test]
    fn a_containers_data_goes_to_a_volume() {
        for (volume, wanted) in [
            (VOLUME, VOLUME),
            ("/tmp/kafka-logs", "/tmp/kafka-logs"),
            ("/bitnami", "/bitnami/kafka/data"),
            ("/kafka", "/kafka/kafka-logs-h"),
            ("/var/lib/kafka", "/var/lib/kafka/kafka-logs"),
        ] {
            for image in ContainerImage::ALL {
                assert_eq!(in_volume(image, &Mounts::with(&[volume]), "h", |_| true), Path::new(wanted), "{image:?}");
            }
        }
        assert_eq!(in_volume(ContainerImage::Apache, &Mounts::with(&["/tmp"]), "h", |_| true), Path::new(VOLUME));
    }

    #[test]
    fn a_variable_for_log_dir_leaves_no_records_and_no_volume_behind() {
        let root = tempfile::tempdir().unwrap();
        let [given, usual] = ["given", "usual"].map(|name| root.path().join(name).to_str().unwrap().to_owned());
        let is_hidden = |volumes: &[&str]| is_hidden_by(&given, Path::new(&usual), &Mounts::with(volumes));
        let fill = |folder: &str| std::fs::create_dir_all(Path::new(folder).join(meta_properties::QUORUM)).unwrap();

        assert_eq!([is_hidden(&[]), is_hidden(&[&given, &usual]), is_hidden(&[&usual])], [false, false, true]);
        fill(&usual);
        assert!(is_hidden(&[&given, &usual]));
        fill(&given);
        assert!(!is_hidden(&[&usual]), "an earlier version has stored records there");
    }

    #[test]
    fn follows_the_specification() {
        assert_eq!(folder(&[("HOME", "/home/ann")]), Some("/home/ann/.local/share/ottla".into()));
        assert_eq!(folder(&[("HOME", "/home/ann"), ("XDG_DATA_HOME", "/data")]), Some("/data/ottla".into()));
        assert_eq!(
            folder(&[("HOME", "/home/ann"), ("XDG_DATA_HOME", "data")]),
            Some("/home/ann/.local/share/ottla".into())
        );
        assert_eq!(folder(&[("HOME", "")]), None);
    }
}
