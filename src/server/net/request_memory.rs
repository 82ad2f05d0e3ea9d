//! Memory for requests, divided so that no client can block the others.
//!
//! A request reserves memory for the bytes that have arrived, not for the length that it announces. So a request can hold
//! some memory while it waits for more, and such requests could block each other for ever. To prevent that, each [`Lane`]
//! has two budgets:
//!
//! - `parts`: a request reserves memory here piece by piece, as its bytes arrive.
//! - `wholes`: if `parts` is empty, a request can reserve its full length here and give its pieces back. It needs no more
//!   memory after that, so it can finish, and then the next one gets its turn.
//!
//! There are three lanes, and a request uses only one of them. So large requests do not delay small ones, and clients that
//! have not sent a valid request yet delay only each other.

use std::sync::Arc;
use std::time::Duration;

use crate::types::budget::{Budget, Reservation};

/// Longer requests use a lane of their own. The Java producer sends no longer ones by default (`max.request.size`).
const MEDIUM_REQUEST_BYTES: usize = 1024 * 1024;

/// The memory for all requests of a broker.
#[derive(Clone, Debug)]
pub struct RequestMemory(Arc<Lanes>);

#[derive(Debug)]
struct Lanes {
    /// For connections without an answered request.
    newcomers: Lane,
    /// For requests up to [`MEDIUM_REQUEST_BYTES`].
    normal: Lane,
    large: Lane,
}

/// The memory for one kind of request.
#[derive(Clone, Debug)]
pub struct Lane {
    parts: Budget,
    wholes: Budget,
}

/// What a waiting request got.
#[derive(Debug)]
pub enum Grant {
    /// A further piece.
    Part(Reservation),
    /// Memory for the whole request. It replaces the pieces.
    Whole(Reservation),
}

impl RequestMemory {
    /// A request that is larger than the `wholes` of its lane reserves all of them, so it can run alone. The memory in use
    /// is then above `total_bytes`.
    pub fn new(total_bytes: usize) -> Self {
        let eighth = total_bytes / 8;
        Self(Arc::new(Lanes {
            newcomers: Lane::new(eighth),
            normal: Lane::new(3 * eighth),
            large: Lane::new(total_bytes - 4 * eighth),
        }))
    }

    pub fn lane(&self, request_bytes: usize, is_newcomer: bool) -> &Lane {
        if is_newcomer {
            &self.0.newcomers
        } else if request_bytes <= MEDIUM_REQUEST_BYTES {
            &self.0.normal
        } else {
            &self.0.large
        }
    }

    fn lanes(&self) -> [&Lane; 3] {
        [&self.0.newcomers, &self.0.normal, &self.0.large]
    }

    pub fn reserved_bytes(&self) -> usize {
        let budgets = self.lanes().into_iter().flat_map(|lane| [&lane.parts, &lane.wholes]);
        budgets.map(|budget| budget.total_bytes() - budget.available_bytes()).sum()
    }

    /// The number of requests that wait for memory.
    pub fn waiting(&self) -> usize {
        self.lanes().into_iter().map(|lane| lane.parts.waiting()).sum()
    }

    /// How long requests of normal size have waited without any of them getting memory. Zero if none waits.
    pub fn stalled_for(&self) -> Duration {
        let Lane { parts, wholes } = &self.0.normal;
        parts.stalled_for().min(wholes.stalled_for())
    }
}

impl Lane {
    fn new(total_bytes: usize) -> Self {
        let whole_bytes = total_bytes / 4;
        Self { parts: Budget::new(total_bytes - whole_bytes), wholes: Budget::new(whole_bytes) }
    }

    /// The free bytes in `parts`.
    pub fn available_bytes(&self) -> usize {
        self.parts.available_bytes()
    }

    /// Whether more than an eighth of `parts` is reserved.
    pub fn is_busy(&self) -> bool {
        self.available_bytes() < self.parts.total_bytes() / 8 * 7
    }

    /// Reserves the first piece if there is free memory.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        self.parts.try_reserve(bytes)
    }

    /// Waits for a piece or for the whole request, whichever comes first.
    pub async fn reserve(self, part_bytes: usize, whole_bytes: usize) -> Grant {
        tokio::select! {
            biased;
            part = self.parts.reserve(part_bytes) => Grant::Part(part),
            whole = self.wholes.reserve(whole_bytes) => Grant::Whole(whole),
        }
    }
}
