//! Batches for tests, and a way to wait for a store.

use bytes::BytesMut;

use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::compression::Compression;
use crate::store::{Durability, LogStore, Write};

/// Waits until everything is written and the listener was called.
pub fn settle(store: &dyn LogStore) {
    let (sender, receiver) = std::sync::mpsc::channel();
    store
        .submit(
            Write::Barrier,
            Durability::Written,
            Box::new(move |_| {
                // The receiver is waiting.
                let _ = sender.send(());
            }),
        )
        .expect("barrier");
    receiver.recv().expect("applied");
}

pub struct Batch {
    pub producer: Option<(i64, i16, i32)>,
    pub timestamps: Vec<i64>,
    pub compression: Compression,
}

pub fn plain(timestamps: &[i64]) -> Batch {
    Batch { producer: None, timestamps: timestamps.to_vec(), compression: Compression::None }
}

pub fn build(batch: &Batch) -> BytesMut {
    let mut builder = BatchBuilder::new(batch.compression);
    if let Some((id, epoch, sequence)) = batch.producer {
        builder = builder.producer(id, epoch, sequence);
    }
    for timestamp in &batch.timestamps {
        builder.add(*timestamp, Some(b"key"), Some(format!("value at {timestamp}").as_bytes()), &[]);
    }
    builder.build().expect("batch")
}
