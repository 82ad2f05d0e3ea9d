//! The functions with which rooms above `api` answer calls. These rooms start after the broker.

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

use super::incoming::{Answering, Incoming};
use crate::client::calls::{Call, Tag};
use crate::cluster::ApiError;

type Service = Arc<dyn for<'a> Fn(Incoming<'a>) -> Answering<'a> + Send + Sync>;

#[derive(Default)]
pub struct Services(Mutex<HashMap<Tag, Service>>);

impl Services {
    /// Lets `owner` answer the call `C` for as long as it lives.
    pub fn add<T, C, F>(&self, owner: &Arc<T>, answer: fn(Arc<T>, C) -> F)
    where
        T: Send + Sync + 'static,
        C: Call,
        F: Future<Output = Result<C::Answer, ApiError>> + Send + 'static,
    {
        // The owner holds the broker, which holds this.
        let owner = Arc::downgrade(owner);

        self.insert(C::TAG, move |call| {
            let owner = owner.upgrade();
            call.answer(move |request: C| async move {
                match owner {
                    Some(owner) => answer(owner, request).await,
                    None => Err(ApiError::new(ResponseError::BrokerNotAvailable, "the node is stopping")),
                }
            })
        });
    }

    fn insert(&self, tag: Tag, service: impl for<'a> Fn(Incoming<'a>) -> Answering<'a> + Send + Sync + 'static) {
        self.0.lock().insert(tag, Arc::new(service));
    }

    pub(super) fn get(&self, tag: Tag) -> Option<Service> {
        self.0.lock().get(&tag).cloned()
    }
}
