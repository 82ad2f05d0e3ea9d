//! The default data folder: for users by the XDG base directory specification, for containers the volume of the image.

use crate::config::kafka_folder::HOME;
use crate::config::{ContainerImage, Origin, Settings, meta_properties};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The volume of Ottla's image, apache/kafka and cp-kafka.
const VOLUME: &str = "/var/lib/kafka/data";
/// Where Kafka's images keep their data. That of wurstmeister has a folder for each host name in /kafka.
const KAFKAS_PLACES: [&str; 4] = [VOLUME, "/bitnami/kafka/data", "/tmp/kraft-combined-logs", "/tmp/kafka-logs"];

/// Sets `log.dirs` in a container that replaces `image`.
pub(super) fn set_for(image: ContainerImage, settings: &mut Settings) {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut folder = of_image(image, &mount_points(&mounts), &host_name);
    // The variables do not always tell whose image it was, and a new container has a new host name.
    if !folder.join(meta_properties::FILE).exists()
        && last_use(&folder).is_none()
        && let Some(found) = left_by_kafka()
    {
        let path = found.display();
        eprintln!(
            "ottla: using {path}, the folder that Kafka used last. Set log.dirs to it before you go back to Kafka"
        );
        folder = found;
    }
    settings.set("log.dirs", folder.to_string_lossy(), Origin::ContainerImage(image));
}

/// The folder that one of Kafka's images has used last.
pub(super) fn left_by_kafka() -> Option<PathBuf> {
    let by_host = std::fs::read_dir("/kafka").into_iter().flatten().flatten();
    let by_host = by_host.filter(|entry| entry.file_name().to_string_lossy().starts_with("kafka-logs"));
    let folders = by_host.map(|entry| entry.path()).chain(KAFKAS_PLACES.map(PathBuf::from));
    folders.filter_map(|folder| Some((last_use(&folder)?, folder))).max().map(|(_, folder)| folder)
}

/// `None` if Kafka has never run in the folder.
fn last_use(folder: &Path) -> Option<SystemTime> {
    let traces = ["recovery-point-offset-checkpoint", "replication-offset-checkpoint", HOME];
    traces.iter().filter_map(|name| folder.join(name).metadata().ok()?.modified().ok()).max()
}

/// The data folder in a container that replaces `image`. `mounts` are the container's mount points.
///
/// apache/kafka uses one of two folders in `/tmp`. Use one of them only if it is a volume: other data is lost with the
/// container.
fn of_image(image: ContainerImage, mounts: &[PathBuf], host_name: &str) -> PathBuf {
    match image {
        ContainerImage::Apache => {
            let below_tmp = ["/tmp/kraft-combined-logs", "/tmp/kafka-logs"].map(PathBuf::from);
            below_tmp.into_iter().find(|folder| mounts.contains(folder)).unwrap_or_else(|| VOLUME.into())
        }
        ContainerImage::Confluent => VOLUME.into(),
        ContainerImage::Bitnami => "/bitnami/kafka/data".into(),
        ContainerImage::Wurstmeister => Path::new("/kafka").join(format!("kafka-logs-{host_name}")),
    }
}

/// The mount points in `/proc/self/mountinfo`.
fn mount_points(text: &str) -> Vec<PathBuf> {
    let of_line = |line: &str| line.split(' ').nth(4).map(|path| PathBuf::from(path.replace("\\040", " ")));
    text.lines().filter_map(of_line).collect()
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
        let mounts = mount_points(
            "1 2 0:1 / / rw - overlay overlay rw\n3 1 8:1 /v/_data /tmp/kafka-logs rw,relatime - ext4 /dev/sda1 rw\n",
        );
        assert_eq!(mounts, [PathBuf::from("/"), PathBuf::from("/tmp/kafka-logs")]);
        assert_eq!(of_image(ContainerImage::Apache, &mounts, "h"), PathBuf::from("/tmp/kafka-logs"));
        assert_eq!(of_image(ContainerImage::Apache, &[], "h"), PathBuf::from(VOLUME));
        assert_eq!(of_image(ContainerImage::Wurstmeister, &mounts, "h"), PathBuf::from("/kafka/kafka-logs-h"));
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
