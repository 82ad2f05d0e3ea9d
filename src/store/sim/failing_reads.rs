//! Reads of the stores in memory fail at random, as in a process that is short of file descriptors. The data stay intact.
//!
//! Only the tasks of this thread's runtime are affected. A test's own future still reads all that it checks.

use std::cell::RefCell;

use super::Random;
use crate::StoreError;

struct Shortage {
    random: Random,
    one_in: u64,
    is_on: bool,
}

thread_local!(static SHORTAGE: RefCell<Option<Shortage>> = const { RefCell::new(None) });

/// Within `run`, [`switch`] has an effect. The seed also chooses how often reads fail.
pub fn allow<T>(seed: u64, run: impl FnOnce() -> T) -> T {
    let mut random = Random::new(seed);
    let one_in = [3, 10, 50][random.below(3) as usize];

    SHORTAGE.set(Some(Shortage { random, one_in, is_on: false }));
    let result = run();
    SHORTAGE.set(None);
    result
}

pub fn switch(is_on: bool) {
    SHORTAGE.with_borrow_mut(|shortage| shortage.iter_mut().for_each(|shortage| shortage.is_on = is_on));
}

/// Call it at the start of each read.
pub(super) fn check() -> Result<(), StoreError> {
    let fails = |shortage: &mut Shortage| {
        shortage.is_on && tokio::task::try_id().is_some() && shortage.random.once_in(shortage.one_in)
    };
    match SHORTAGE.with_borrow_mut(|shortage| shortage.as_mut().is_some_and(fails)) {
        true => Err(StoreError::Io { file: "memory".into(), what: "too many open files".into() }),
        false => Ok(()),
    }
}
