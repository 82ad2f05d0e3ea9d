//! Tasks that end when the node does.

use tokio::task::JoinHandle;

use crate::types::vital::vital;

#[derive(Default)]
pub(super) struct Tasks {
    pub(super) handles: Vec<JoinHandle<()>>,
}

impl Tasks {
    /// The task is [`vital`].
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_report(vital(task));
    }

    /// For a task that only tells people something. The node goes on if it panics.
    pub(super) fn spawn_report(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        // Boxed, so that the runtime's code is compiled once for all tasks.
        let task: futures_util::future::BoxFuture<'static, ()> = Box::pin(task);
        self.handles.push(tokio::spawn(task));
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.handles.iter().for_each(JoinHandle::abort);
    }
}
