//! People retire a broker in Kafka by moving its replicas away, and then delete its disk. So the balancer must not fill
//! it again: it could put the only copy of a partition there.

use std::collections::BTreeSet;

use crate::cluster::metadata::balance::{BalanceChange, Vacated};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{PartitionState, Record, Replicas};
use crate::types::BrokerId;

/// Tools move replicas in several requests, with pauses between them.
const VACATED_FOR_MS: i64 = 24 * 3_600_000;

/// For a person's request: each partition that it reassigns, with its new replicas.
pub(super) fn after_reassignments(image: &MetadataImage, reassigned: &[(&PartitionState, &Replicas)]) -> Vec<Record> {
    if !image.can_balance() {
        return Vec::new();
    }

    let (mut giving, mut taking) = (BTreeSet::<BrokerId>::new(), BTreeSet::<BrokerId>::new());
    for (before, target) in reassigned {
        giving.extend(before.replicas.iter().filter(|id| !target.contains(id)));
        taking.extend(target.iter().filter(|id| !before.replicas.contains(id)));
    }

    let vacated = giving.difference(&taking).filter_map(|id| image.broker(*id));
    let begun =
        vacated.map(|one| change(one.id, Some(Vacated { log_dir: one.log_dirs.first().copied(), until_ms: None })));
    let ended = taking.iter().filter(|id| image.is_vacated(**id)).map(|id| change(*id, None));
    begun.chain(ended).collect()
}

/// For a person who asks for balancing.
pub(super) fn end_all(image: &MetadataImage, warnings: &mut Vec<String>) -> Vec<Record> {
    let ids: Vec<BrokerId> = image.vacated_brokers().map(|(id, _)| id).collect();
    let registered: Vec<_> = ids.iter().filter(|id| image.broker(**id).is_some()).collect();
    if !registered.is_empty() {
        warnings.push(format!(
            "Replicas were reassigned away from the brokers {registered:?}, which now get some again. To retire one, use `ottla nodes remove ID`."
        ));
    }
    ids.into_iter().map(|id| change(id, None)).collect()
}

/// Starts the time of each mark, and ends those that are over. An empty broker keeps it, however long its retirement takes.
pub fn update(image: &MetadataImage, now_ms: i64) -> Vec<Record> {
    let next = |(id, vacated): (BrokerId, Vacated)| {
        let has_other_disks =
            image.broker(id).zip(vacated.log_dir).is_some_and(|(now, old)| !now.log_dirs.contains(&old));
        match vacated.until_ms {
            _ if has_other_disks => Some(change(id, None)),
            None => {
                Some(change(id, Some(Vacated { until_ms: Some(now_ms.saturating_add(VACATED_FOR_MS)), ..vacated })))
            }
            Some(until_ms) if until_ms <= now_ms && keeps_replicas(image, id) => Some(change(id, None)),
            Some(_) => None,
        }
    };
    image.vacated_brokers().filter_map(next).collect()
}

fn keeps_replicas(image: &MetadataImage, id: BrokerId) -> bool {
    let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
    image.broker(id).is_some() && image.hosts_replicas(id) && !partitions.any(|state| state.removing().contains(&id))
}

fn change(id: BrokerId, vacated: Option<Vacated>) -> Record {
    BalanceChange::Vacated { id, vacated }.into()
}
