//! Tasks of the process that begins them. In a simulation, several processes run in one, and each can stand still ([`Process`]).

#[cfg(any(test, feature = "testing"))]
pub use simulated::{JoinSet, Process, make_repeatable, spawn, spawn_blocking};
#[cfg(not(any(test, feature = "testing")))]
pub use tokio::{spawn, task::JoinSet, task::spawn_blocking};

#[cfg(any(test, feature = "testing"))]
mod simulated {
    use parking_lot::Mutex;
    use std::cell::{Cell, RefCell};
    use std::ops::{Deref, DerefMut};
    use std::pin::Pin;
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};
    use tokio::task::{AbortHandle, JoinHandle};

    thread_local! {
        /// Whose task runs now.
        static RUNNING: RefCell<Option<Process>> = const { RefCell::new(None) };
        static IS_REPEATABLE: Cell<bool> = const { Cell::new(false) };
    }

    /// All tasks that are begun within one [`Self::run`], and those that these begin. Clones are the same process.
    #[derive(Clone, Default)]
    pub struct Process(Arc<Mutex<Option<Vec<Waker>>>>);

    impl Process {
        pub fn run<F: Future>(&self, future: F) -> Task<F> {
            Task { process: Some(self.clone()), future: Box::pin(future) }
        }

        /// None of its tasks does anything until [`Self::go_on`]. Time goes on.
        pub fn stand_still(&self) {
            self.0.lock().get_or_insert_default();
        }

        pub fn stands_still(&self) -> bool {
            self.0.lock().is_some()
        }

        pub fn go_on(&self) {
            let waiting = self.0.lock().take();
            waiting.into_iter().flatten().for_each(Waker::wake);
        }

        fn poll_awake(&self, context: &Context<'_>) -> Poll<()> {
            match self.0.lock().as_mut() {
                Some(waiting) => {
                    waiting.push(context.waker().clone());
                    Poll::Pending
                }
                None => Poll::Ready(()),
            }
        }
    }

    pub struct Task<F> {
        process: Option<Process>,
        future: Pin<Box<F>>,
    }

    impl<F: Future> Future for Task<F> {
        type Output = F::Output;

        fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
            if self.process.as_ref().is_some_and(|process| process.poll_awake(context).is_pending()) {
                return Poll::Pending;
            }
            let _restored = Before(RUNNING.replace(self.process.clone()));
            self.future.as_mut().poll(context)
        }
    }

    struct Before(Option<Process>);

    impl Drop for Before {
        fn drop(&mut self) {
            RUNNING.set(self.0.take());
        }
    }

    fn of_this_process<F: Future>(future: F) -> Task<F> {
        Task { process: RUNNING.with_borrow(Clone::clone), future: Box::pin(future) }
    }

    pub fn spawn<F: Future<Output: Send + 'static> + Send + 'static>(future: F) -> JoinHandle<F::Output> {
        tokio::spawn(of_this_process(future))
    }

    /// From now on, a simulation on this thread depends only on its seed and on the bytes of `getrandom`, which
    /// `scripts/simulate.py` fixes. Other threads and the addresses in memory decide nothing.
    pub fn make_repeatable() {
        struct SameSeed;
        impl ahash::random_state::RandomSource for SameSeed {
            fn gen_hasher_seed(&self) -> usize {
                1
            }
        }

        IS_REPEATABLE.set(true);
        // It fails if an earlier test in this process has made a hash table.
        let _ = ahash::random_state::set_random_source(SameSeed);
    }

    pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        if IS_REPEATABLE.get() { tokio::spawn(async move { work() }) } else { tokio::task::spawn_blocking(work) }
    }

    /// As tokio's.
    pub struct JoinSet<T>(tokio::task::JoinSet<T>);

    impl<T> Default for JoinSet<T> {
        fn default() -> Self {
            Self(tokio::task::JoinSet::default())
        }
    }

    impl<T: Send + 'static> JoinSet<T> {
        pub fn new() -> Self {
            Self::default()
        }

        pub fn spawn<F: Future<Output = T> + Send + 'static>(&mut self, future: F) -> AbortHandle {
            self.0.spawn(of_this_process(future))
        }
    }

    impl<T> Deref for JoinSet<T> {
        type Target = tokio::task::JoinSet<T>;

        fn deref(&self) -> &Self::Target {
            &self.0
        }
    }

    impl<T> DerefMut for JoinSet<T> {
        fn deref_mut(&mut self) -> &mut Self::Target {
            &mut self.0
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_stands_still_with_all_its_tasks() {
        let (process, count) = (Process::default(), Arc::new(Mutex::new(0)));
        let counts = Arc::clone(&count);
        let begin = async move {
            spawn(async move {
                loop {
                    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                    *counts.lock() += 1;
                }
            });
        };
        process.run(begin).await;
        let wait = || tokio::time::sleep(std::time::Duration::from_millis(3500));
        wait().await;
        assert_eq!(*count.lock(), 3);
        process.stand_still();
        wait().await;
        assert_eq!(*count.lock(), 3);
        process.go_on();
        wait().await;
        assert!([6, 7].contains(&*count.lock()), "it goes on from where it was");
    }
}
