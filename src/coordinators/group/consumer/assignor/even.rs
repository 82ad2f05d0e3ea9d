//! The uniform assignor for members with equal subscriptions. Each member gets the same number of partitions, or one
//! more.

use super::{Board, Spec};

pub(super) fn assign(spec: &Spec, topics: &[usize]) -> Board {
    let mut board = Board::of_last_targets(spec);
    let members = spec.members.len();
    let loads = board.loads(members);
    let partitions: usize = topics.iter().map(|topic| board.readers[*topic].len()).sum();
    let (least, one_more) = (partitions / members, partitions % members);
    // Members that already have one more keep it, so that few partitions move.
    let (have_more, others): (Vec<usize>, Vec<usize>) = (0..members).partition(|member| loads[*member] > least);
    let mut room = vec![least; members];
    have_more.into_iter().chain(others).take(one_more).for_each(|member| room[member] += 1);
    for &topic in topics {
        for reader in &mut board.readers[topic] {
            match *reader {
                Some(member) if room[member] > 0 => room[member] -= 1,
                _ => *reader = None,
            }
        }
    }
    let mut takers = room.iter().enumerate().flat_map(|(member, room)| std::iter::repeat_n(member, *room));
    for &topic in topics {
        board.readers[topic].iter_mut().filter(|reader| reader.is_none()).for_each(|reader| *reader = takers.next());
    }
    board
}
