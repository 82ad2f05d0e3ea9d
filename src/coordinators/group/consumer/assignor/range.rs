//! The range assignor: each topic's partitions in ranges, in the order of the members. Static members come first,
//! sorted by instance id, so they keep their partitions after a restart.

use super::{Board, Spec};

pub(super) fn assign(spec: &Spec) -> Board {
    let mut board = Board::empty(spec);
    for (readers, mut members) in board.readers.iter_mut().zip(spec.subscribers()) {
        members.sort_by_key(|member| {
            let member = spec.members.get(*member);
            let instance_id = member.and_then(|member| member.instance_id.as_deref());
            (instance_id.is_none(), instance_id, member.map(|member| &*member.member_id))
        });
        let Some(least) = readers.len().checked_div(members.len()) else { continue };
        let one_more = readers.len() % members.len();
        let ranges = members
            .iter()
            .enumerate()
            .flat_map(|(place, member)| std::iter::repeat_n(*member, least + usize::from(place < one_more)));
        readers.iter_mut().zip(ranges).for_each(|(reader, member)| *reader = Some(member));
    }
    board
}
