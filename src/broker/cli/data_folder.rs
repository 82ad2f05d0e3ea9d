//! The default data folder: for users by the XDG base directory specification, for containers the volume of the image.

use super::mounts::Mounts;
use crate::config::kafka_folder::{HOME, KafkaIdentity, configured, home_of, is_of_kafka};
use crate::config::{BrokerConfig, ConfigError, ContainerImage, Origin, Settings, meta_properties};
use rustix::fs::{Access, access};
use std::io::{self, ErrorKind};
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

/// What a broker leaves in a folder in which it has run.
const KAFKAS_TRACES: [&str; 3] = ["recovery-point-offset-checkpoint", "replication-offset-checkpoint", HOME];
const OTTLAS_TRACES: [&str; 3] = [meta_properties::OWN, meta_properties::LAST_RUN, meta_properties::QUORUM];

/// Where Kafka keeps its data if its properties file names no folder.
pub(super) const KAFKAS_DEFAULT: &str = "/tmp/kafka-logs";
/// The unit in `deploy/systemd`.
const UNIT: &str = "ottla.service";

/// Who looks for the folder.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum User {
    /// A folder in which a broker runs is not its own, unless the id is the same.
    NewBroker,
    AnyCommand,
}

/// Whether the settings say where the records are.
///
/// All images but apache/kafka set `log.dirs` themselves, which hides a variable for `log.dir`. So people use that one for
/// text logs, or leave a wrong value in it. It counts unless that would leave the records or the volume behind.
pub(super) fn is_named(settings: &Settings) -> Result<bool, ConfigError> {
    let Some(given) = settings.get("log.dir").filter(|_| !settings.contains("log.dirs")) else {
        return Ok(settings.contains("log.dirs"));
    };
    let image = settings.container_image();
    let (Some(image), Some(Origin::Environment(variable))) = (image, settings.origin("log.dir")) else {
        return Ok(true);
    };

    let mounts = Mounts::of_this_process();
    let host_name = host_name();
    let usual = in_volume(image, &mounts, &host_name, is_writable);
    // Also under Apache's rules, because cp-kafka in KRaft mode has the same variables.
    if !is_any_used(folders_in(given))?
        && let Some(earlier) = used_before(settings, &host_name, User::AnyCommand)?
        && leaves_behind(given, &earlier, own_id(settings))?
    {
        let earlier = earlier.display();
        eprintln!("ottla: {variable} is ignored, because {earlier} has records. Set log.dirs to use {given}");
        return Ok(false);
    }

    let is_hidden = image != ContainerImage::Apache && is_hidden_by(given, &usual, &mounts)?;
    if is_hidden {
        eprintln!("ottla: {variable} is ignored, as in the {} image. Set log.dirs to use {given}", image.name());
    } else if mounts.keeps(&usual) && !given.split(',').any(|folder| mounts.keeps(folder.trim())) {
        eprintln!(
            "ottla: {given} is outside your volume, and ends with this container. Stop it, and copy the files to {}",
            usual.display()
        );
    }
    Ok(!is_hidden)
}

/// Whether the broker would start empty in the folders that `log.dir` gives, although `earlier` has its records.
pub(super) fn leaves_behind(given: &str, earlier: &Path, own_id: Option<i32>) -> Result<bool, ConfigError> {
    Ok(!is_any_used(folders_in(given))? && has_id(earlier, own_id) != Some(false))
}

fn folders_in(list: &str) -> impl Iterator<Item = &Path> {
    list.split(',').map(|folder| Path::new(folder.trim()))
}

/// Whether the image's usual folder is a better place for the records than those that `log.dir` gives.
fn is_hidden_by(given: &str, usual: &Path, mounts: &Mounts) -> Result<bool, ConfigError> {
    let folders = || folders_in(given);
    if folders().any(|folder| folder == usual) || is_any_used(folders())? {
        return Ok(false);
    }
    Ok(is_used(usual)? || (mounts.keeps(usual) && !folders().any(|folder| mounts.keeps(folder))))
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
    let folder = if is_used(&usual)? { None } else { used_before(settings, &host_name, user)? };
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
    // A broker that has records must go on serving them.
    let starts_empty = user == User::NewBroker && !is_used(&folder)?;
    let unused = places_for(&mounts, &host_name).find(|place| mounts.keeps(place) && !is_writable(place));
    if let Some(place) = unused.filter(|_| !mounts.keeps(&folder)) {
        let hint = meta_properties::hint(&ErrorKind::PermissionDenied.into());
        if starts_empty {
            return Err(ConfigError::Relation(format!(
                "cannot write {}, which is in your volume{hint}. To keep the records outside that volume, set log.dirs={}",
                place.display(),
                folder.display()
            )));
        }
        eprintln!("ottla: cannot write {}, so the records are outside that volume{hint}", place.display());
    }
    if starts_empty {
        places_for(&mounts, &host_name).filter(|place| mounts.keeps(place)).try_for_each(|place| check_open(&place))?;
    }
    settings.set("log.dirs", folder.to_string_lossy(), Origin::ContainerImage(image));
    Ok(())
}

/// A volume that this user may not enter can have the records.
fn check_open(place: &Path) -> Result<(), ConfigError> {
    match place.join(meta_properties::FILE).metadata() {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(cannot_see(place, &error)),
        _ => Ok(()),
    }
}

fn cannot_see(folder: &Path, error: &io::Error) -> ConfigError {
    ConfigError::Relation(format!(
        "cannot see whether {} has this broker's records: {error}{}. If they are elsewhere, name that folder in log.dirs",
        folder.display(),
        meta_properties::hint(error)
    ))
}

/// Warns of folders whose records will not last, before a broker starts.
///
/// # Errors
/// If a new broker would lose its records at each stop.
pub(super) fn check_lasts(config: &BrokerConfig) -> Result<(), ConfigError> {
    let mut homes = config.log_dirs();
    homes.push(config.metadata_log_dir());
    let mut folders: Vec<&Path> = homes.iter().map(|home| configured(home)).collect();
    folders.sort_unstable();
    folders.dedup();

    for warning in mount_warnings(&folders, &Mounts::of_this_process())? {
        eprintln!("ottla: {warning}");
    }
    Ok(())
}

fn mount_warnings(folders: &[&Path], mounts: &Mounts) -> Result<Vec<String>, ConfigError> {
    let is_new = matches!(is_any_used(folders.iter().copied()), Ok(false));
    let mut warnings = Vec::new();
    for folder in folders {
        let path = folder.display();
        if let Some(unit) = mounts.private_to(folder) {
            let problem = format!(
                "systemd deletes {path} whenever {unit} stops, because that unit has a private /tmp and /var/tmp. \
                 Name a folder that lasts in log.dirs and metadata.log.dir, such as /var/lib/ottla/data"
            );
            // Another unit may be a CI runner, whose tests want a temporary broker.
            if is_new && unit == UNIT {
                return Err(ConfigError::Relation(problem));
            }
            warnings.push(problem);
        }
        // No refusal: apache/kafka and cp-kafka declare the same volume, and nobody can see whether it hides records.
        if let Some(point) = mounts.hiding_volume(folder).map(Path::display) {
            warnings.push(format!(
                "{path} is in an anonymous volume of the image, which hides what your volume has at {point}. \
                 A new container may start empty. Mount a volume or folder at {point} itself, and copy the records there"
            ));
        }
    }
    Ok(warnings)
}

/// A warning if Ottla begins its default folder, while Kafka with the same properties file would find records in `kafkas`.
///
/// No refusal: the records may be left from another broker, and test scripts must go on working.
pub(super) fn default_warning(settings: &Settings, kafkas: &Path) -> Option<String> {
    let folder = settings.get("log.dirs").filter(|_| matches!(settings.origin("log.dirs"), Some(Origin::Ottla)))?;
    let is_left_behind = matches!(is_used(Path::new(folder)), Ok(false)) && is_of_kafka(kafkas);
    let kafkas = kafkas.display();
    is_left_behind.then(|| {
        format!(
            "log.dirs is not set, so this broker starts empty in {folder}. Kafka's default folder {kafkas} has records. \
             To serve them, set log.dirs={kafkas}"
        )
    })
}

fn is_writable(folder: &Path) -> bool {
    folder.ancestors().find(|path| path.exists()).is_some_and(|path| access(path, Access::WRITE_OK).is_ok())
}

fn existing_places() -> Result<impl Iterator<Item = PathBuf>, ConfigError> {
    let root = Path::new("/kafka");
    let entries: Option<Vec<_>> = if_visible(root, std::fs::read_dir(root).and_then(Iterator::collect))?;
    let by_host =
        entries.into_iter().flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with("kafka-logs"));
    Ok(by_host.map(|entry| entry.path()).chain(PLACES.map(PathBuf::from)))
}

/// `None` if there is nothing that this user could have written. A failed disk must not pass for that.
fn if_visible<T>(folder: &Path, found: io::Result<T>) -> Result<Option<T>, ConfigError> {
    let is_absent = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied);
    match found {
        Ok(found) => Ok(Some(found)),
        Err(error) if is_absent(error.kind()) => Ok(None),
        Err(error) => Err(cannot_see(folder, &error)),
    }
}

/// The folder that one of Kafka's images has used last.
pub(super) fn left_by_kafka() -> Result<Option<PathBuf>, ConfigError> {
    used_last(existing_places()?, &KAFKAS_TRACES)
}

fn used_last(folders: impl Iterator<Item = PathBuf>, traces: &[&str]) -> Result<Option<PathBuf>, ConfigError> {
    let mut newest = None;
    for folder in folders {
        newest = newest.max(last_use(&folder, traces)?.map(|time| (time, folder)));
    }
    Ok(newest.map(|(_, folder)| folder))
}

/// The folder that this broker has used last, as Kafka or as Ottla.
fn used_before(settings: &Settings, host_name: &str, user: User) -> Result<Option<PathBuf>, ConfigError> {
    // Several brokers can share wurstmeister's volume.
    let is_of_other_broker = |folder: &PathBuf| {
        let is_of_other_host = folder.starts_with("/kafka") && *folder != of_host(host_name);
        is_of_other_host && is_taken(folder, own_id(settings), user)
    };
    used_last(existing_places()?.filter(|folder| !is_of_other_broker(folder)), &all_traces())
}

/// Whether the folder is another broker's.
fn is_taken(folder: &Path, own_id: Option<i32>, user: User) -> bool {
    let is_locked = || std::fs::File::open(home_of(folder).join("LOCK")).is_ok_and(|file| file.try_lock().is_err());
    match has_id(folder, own_id) {
        // With the same id, this broker's previous container holds the lock. The store refuses to start until that has ended.
        Some(is_same) => !is_same,
        None => user == User::NewBroker && is_locked(),
    }
}

/// `None` if the settings have no id. Kafka's -1 asks for a generated one.
fn own_id(settings: &Settings) -> Option<i32> {
    ["node.id", "broker.id"].into_iter().filter_map(|key| settings.get(key)?.trim().parse().ok()).find(|id| *id >= 0)
}

/// `None` if one of the two ids is unknown.
fn has_id(folder: &Path, id: Option<i32>) -> Option<bool> {
    Some(id? == KafkaIdentity::read(folder).ok()?.node_id)
}

fn all_traces() -> Vec<&'static str> {
    [KAFKAS_TRACES, OTTLAS_TRACES].concat()
}

/// Whether Kafka or Ottla has run in the folder.
fn is_used(folder: &Path) -> Result<bool, ConfigError> {
    Ok(last_use(folder, &all_traces())?.is_some())
}

fn is_any_used<'a>(mut folders: impl Iterator<Item = &'a Path>) -> Result<bool, ConfigError> {
    folders.try_fold(false, |found, folder| Ok(found || is_used(folder)?))
}

/// `None` if the folder has none of these files.
fn last_use(folder: &Path, traces: &[&str]) -> Result<Option<SystemTime>, ConfigError> {
    let mut newest = None;
    for name in traces {
        newest = newest.max(if_visible(folder, folder.join(name).metadata().and_then(|file| file.modified()))?);
    }
    Ok(newest)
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
        let is_hidden = |volumes: &[&str]| is_hidden_by(&given, Path::new(&usual), &Mounts::with(volumes)).unwrap();
        let fill = |folder: &str| std::fs::create_dir_all(Path::new(folder).join(meta_properties::QUORUM)).unwrap();

        assert_eq!([is_hidden(&[]), is_hidden(&[&given, &usual]), is_hidden(&[&usual])], [false, false, true]);
        fill(&usual);
        assert!(is_hidden(&[&given, &usual]));
        fill(&given);
        assert!(!is_hidden(&[&usual]), "an earlier version has stored records there");
    }

    fn folder_of_node(id: i32) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        let identity = format!("version=1\ncluster.id=c\nnode.id={id}\n");
        std::fs::write(folder.path().join(meta_properties::FILE), identity).unwrap();
        std::fs::write(folder.path().join(meta_properties::OWN), "").unwrap();
        folder
    }

    #[test]
    fn only_a_new_broker_in_the_private_tmp_of_ottlas_unit_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let new = root.path().join("logs");
        let used = folder_of_node(1);
        let warnings = |folders: &[&Path], unit: &str| {
            let point = root.path().display();
            let line = format!("3 1 8:1 /tmp/systemd-private-0a1b-{unit}-Xy12Zq/tmp {point} rw - ext4 /dev/a rw");
            mount_warnings(folders, &Mounts::parse(&line)).ok().map(|warnings| warnings.len())
        };

        assert_eq!(warnings(&[&new], UNIT), None);
        assert_eq!(warnings(&[&new], "ci-runner.service"), Some(1));
        assert_eq!(warnings(&[used.path(), &new], UNIT), Some(1));
        assert_eq!(warnings(&[Path::new("/var/lib/ottla/data")], UNIT), Some(0));
    }

    #[test]
    fn an_anonymous_volume_that_hides_the_users_gets_a_warning() {
        let warnings = |volumes: &[&str]| mount_warnings(&[Path::new(VOLUME)], &Mounts::with(volumes)).unwrap().len();
        assert_eq!(warnings(&["/var/lib/kafka"]), 1);
        assert_eq!(warnings(&["/var/lib/kafka", VOLUME]), 0);
        assert_eq!(warnings(&[]), 0);
    }

    #[test]
    fn an_unused_log_dir_gives_way_to_this_brokers_records() {
        let earlier = folder_of_node(1);
        let used = folder_of_node(1);
        let unused = used.path().join("logs");
        let gives_way = |given: &Path, id| leaves_behind(given.to_str().unwrap(), earlier.path(), id).unwrap();

        assert!(gives_way(&unused, None) && gives_way(&unused, Some(1)));
        assert!(!gives_way(&unused, Some(2)));
        assert!(!gives_way(used.path(), Some(1)));
    }

    #[test]
    fn a_folder_that_does_not_answer_is_not_taken_for_unused() {
        let older = folder_of_node(1);
        // Each call in a link to itself fails, also for root.
        let failed = older.path().join("failed");
        std::os::unix::fs::symlink(&failed, &failed).unwrap();

        let refusal = used_last([older.path().to_owned(), failed.clone()].into_iter(), &all_traces()).unwrap_err();
        assert!(refusal.to_string().contains(&format!("cannot see whether {} has", failed.display())), "{refusal}");
        assert!(leaves_behind(failed.to_str().unwrap(), older.path(), None).is_err());
        assert!(is_hidden_by("/no/such/folder", &failed, &Mounts::with(&[])).is_err());
    }

    #[test]
    fn a_locked_folder_with_the_same_id_is_not_abandoned() {
        let folder = folder_of_node(1);
        let taken = |user| [Some(1), Some(2), None].map(|id| is_taken(folder.path(), id, user));
        assert_eq!(taken(User::NewBroker), [false, true, false]);

        let lock = std::fs::File::create(folder.path().join("LOCK")).unwrap();
        lock.try_lock().unwrap();
        assert_eq!(taken(User::NewBroker), [false, true, true]);
        assert_eq!(taken(User::AnyCommand), [false, true, false]);
    }

    #[test]
    fn an_id_of_minus_one_is_no_id() {
        let mut settings = Settings::default();
        settings.set("broker.id", "-1", Origin::Override);
        assert_eq!(own_id(&settings), None);
        settings.set("broker.id", "0", Origin::Override);
        assert_eq!(own_id(&settings), Some(0));
    }

    #[test]
    fn a_new_default_folder_beside_kafkas_records_gets_a_warning() {
        let kafkas = tempfile::tempdir().unwrap();
        let used = folder_of_node(1);
        let new = used.path().join("new");
        let warns = |folder: &Path, origin| {
            let mut settings = Settings::default();
            settings.set("log.dirs", folder.to_string_lossy(), origin);
            default_warning(&settings, kafkas.path()).is_some()
        };

        assert!(!warns(&new, Origin::Ottla));
        std::fs::write(kafkas.path().join("replication-offset-checkpoint"), "").unwrap();
        assert!(warns(&new, Origin::Ottla));
        assert!(!warns(&new, Origin::Override) && !warns(used.path(), Origin::Ottla));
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
