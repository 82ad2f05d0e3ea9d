//! Limits how many clients of a listener have not said yet who they are. Anybody can open such connections, and each of
//! them costs a file and memory.
//!
//! At the limit, a new client takes the seat of the one that has needed longest. Only if that one has just come, the new
//! one waits. So silent connections do not keep others out, and when many clients come at once, none of them loses the
//! work for its login.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// More clients than this do not log in at the same time.
pub const MOST: usize = 1000;

/// Nobody must leave before. Enough for a login over a slow line.
const AT_LEAST: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Newcomers {
    most: usize,
    state: Mutex<State>,
    /// Notified when somebody has left.
    left: Notify,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    /// In the order in which they came.
    seats: BTreeMap<u64, (Instant, oneshot::Sender<()>)>,
}

/// One of the seats. Dropping this frees it.
#[derive(Debug)]
pub struct Seat {
    of: Arc<Newcomers>,
    number: u64,
    /// Resolves when the client must leave.
    pub must_leave: oneshot::Receiver<()>,
}

impl Newcomers {
    pub fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, state: Mutex::default(), left: Notify::new() })
    }

    /// Waits for a seat.
    pub async fn enter(self: &Arc<Self>) -> Seat {
        loop {
            let mut left = std::pin::pin!(self.left.notified());
            // Before the look, so that no notification is missed.
            left.as_mut().enable();
            match self.take_seat() {
                Ok(seat) => return seat,
                Err(until) => drop(tokio::time::timeout_at(until, left).await),
            }
        }
    }

    /// If all seats are taken, returns when the first of them can be cleared.
    fn take_seat(self: &Arc<Self>) -> Result<Seat, Instant> {
        let mut state = self.state.lock();
        let now = Instant::now();
        if state.seats.len() >= self.most
            && let Some(first) = state.seats.first_entry()
        {
            let until = first.get().0 + AT_LEAST;
            if now < until {
                return Err(until);
            }
            let (_, tell) = first.remove();
            // It may be leaving by itself.
            let _ = tell.send(());
        }
        Ok(self.add_seat(&mut state))
    }

    /// Takes a seat without waiting. Those that came first must leave, so that at most `most` are taken.
    pub fn enter_at_once(self: &Arc<Self>, most: usize) -> Seat {
        let mut state = self.state.lock();
        while state.seats.len() >= self.most.min(most)
            && let Some((_, (_, tell))) = state.seats.pop_first()
        {
            let _ = tell.send(());
        }
        self.add_seat(&mut state)
    }

    fn add_seat(self: &Arc<Self>, state: &mut State) -> Seat {
        let number = state.next;
        state.next += 1;
        let (tell, must_leave) = oneshot::channel();
        state.seats.insert(number, (Instant::now(), tell));
        Seat { of: Arc::clone(self), number, must_leave }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        if self.of.state.lock().seats.remove(&self.number).is_some() {
            self.of.left.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn who_has_needed_longest_must_leave() {
        let newcomers = Newcomers::new(2);
        let mut silent = [newcomers.enter().await, newcomers.enter().await];
        let began = Instant::now();
        let third = newcomers.enter().await;
        assert_eq!(began.elapsed().as_millis(), AT_LEAST.as_millis());
        assert!(silent[0].must_leave.try_recv().is_ok() && silent[1].must_leave.try_recv().is_err());
        sleep(AT_LEAST).await;
        let began = Instant::now();
        let fourth = newcomers.enter().await;
        assert!(began.elapsed().is_zero(), "nobody has just come");
        drop((silent, third, fourth));
        assert!(newcomers.state.lock().seats.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_has_logged_in_makes_room() {
        let newcomers = Newcomers::new(1);
        let first = newcomers.enter().await;
        assert!(timeout(Duration::from_millis(10), newcomers.enter()).await.is_err());
        let next = tokio::spawn({
            let newcomers = Arc::clone(&newcomers);
            async move { newcomers.enter().await }
        });
        sleep(Duration::from_millis(10)).await;
        drop(first);
        assert!(timeout(Duration::from_millis(10), next).await.is_ok());
    }
}
