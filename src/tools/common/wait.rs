//! Lets a command wait for a node that is still starting, so that people and scripts need no pauses of their own.

use std::time::Duration;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::common::connect::notice;

const PAUSE: Duration = Duration::from_millis(100);

/// The tries of one step. They end after `default.api.timeout.ms`.
pub struct Wait {
    began: Instant,
    limit: Duration,
    last_reason: String,
}

impl Wait {
    pub fn new(client: &Client) -> Self {
        Self { began: Instant::now(), limit: client.api_timeout(), last_reason: String::new() }
    }

    /// Pauses before another try, or returns false if the time is over. Prints each new reason to standard error.
    pub async fn try_again(&mut self, reason: &str) -> bool {
        if self.began.elapsed() >= self.limit {
            return false;
        }
        if reason != self.last_reason {
            notice()(&format!("{}. Trying for {} s.", reason.trim_end_matches('.'), self.limit.as_secs()));
            reason.clone_into(&mut self.last_reason);
        }
        sleep(PAUSE).await;
        true
    }
}
