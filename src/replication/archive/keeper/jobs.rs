//! Runs the commands of `ottla bucket`. One can take hours, so the program repeats its question until the job is done.
//! Questions and answers are JSON, so that later versions can add fields.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::check::CheckReport;
use super::claim::{Claim, ClaimReport};
use super::{Keeper, KeeperError};
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::security::acl::Operation;
use crate::types::task::JoinSet;

/// How long a question waits for the end of its job.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// A job that nobody has asked for so long ends, and its result is forgotten.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

const MAX_RUNNING: usize = 4;
const MAX_REMEMBERED: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Task {
    Check { reads_all: bool },
    PreviewClaim,
    Claim,
    ClaimAndLoseRecords,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Question {
    /// New for each run of the program.
    pub id: Uuid,
    pub task: Task,
}

impl Call for Question {
    const TAG: Tag = Tag::Bucket;
    const NEEDS: Needs<Self> = Needs::ClusterByRequest(|question: &Self| match question.task {
        Task::Check { reads_all: false } => Operation::Describe,
        // To download the whole bucket costs money.
        Task::Check { reads_all: true } | Task::PreviewClaim | Task::Claim | Task::ClaimAndLoseRecords => {
            Operation::Alter
        }
    });
    const ANSWERED_BY: AnsweredBy = AnsweredBy::ActiveController;
    type Answer = Answer;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Answer {
    Running { checked_segments: u64 },
    Checked(CheckReport),
    Claim(ClaimReport),
    Failed(String),
}

impl Answer {
    fn is_running(&self) -> bool {
        matches!(self, Self::Running { .. })
    }
}

struct Job {
    answer: watch::Receiver<Answer>,
    asked_at: watch::Sender<Instant>,
    /// Dropping it ends the work.
    _task: JoinSet<()>,
}

#[derive(Default)]
pub(super) struct Jobs(Mutex<BTreeMap<Question, Job>>);

impl Jobs {
    pub async fn end_abandoned(&self) {
        loop {
            sleep(ABANDONED_AFTER / 4).await;
            self.0.lock().retain(|_, job| job.asked_at.borrow().elapsed() < ABANDONED_AFTER);
        }
    }

    pub fn end_all(&self) {
        self.0.lock().clear();
    }
}

impl Keeper {
    /// Begins the job if it is new. Only for the quorum's leader.
    pub async fn answer(self: &Arc<Self>, question: Question) -> Answer {
        let Some(mut answer) = self.job(question) else {
            return Answer::Failed(format!("{MAX_RUNNING} other commands work on the bucket: try again later"));
        };
        let _ = timeout(ANSWER_WAIT, answer.wait_for(|answer| !answer.is_running())).await;
        let has_ended = answer.has_changed().is_err();
        match Answer::clone(&answer.borrow()) {
            Answer::Running { .. } if has_ended => Answer::Failed("the work was interrupted: try again".to_owned()),
            answer => answer,
        }
    }

    fn job(self: &Arc<Self>, question: Question) -> Option<watch::Receiver<Answer>> {
        let mut jobs = self.jobs.0.lock();
        if let Some(job) = jobs.get_mut(&question) {
            job.asked_at.send_replace(Instant::now());
            return Some(job.answer.clone());
        }
        if jobs.values().filter(|job| job.answer.borrow().is_running()).count() >= MAX_RUNNING {
            return None;
        }
        if jobs.len() >= MAX_REMEMBERED {
            let done = jobs.iter().filter(|(_, job)| !job.answer.borrow().is_running());
            let oldest = *done.min_by_key(|(_, job)| *job.asked_at.borrow())?.0;
            jobs.remove(&oldest);
        }
        let (sender, answer) = watch::channel(Answer::Running { checked_segments: 0 });
        let (asked_at, questions) = watch::channel(Instant::now());
        let (keeper, mut task) = (Arc::clone(self), JoinSet::new());
        task.spawn(async move {
            let answer = keeper.work(question.task, &sender, questions).await;
            sender.send_replace(answer.unwrap_or_else(|error| Answer::Failed(error.to_string())));
        });
        jobs.insert(question, Job { answer: answer.clone(), asked_at, _task: task });
        Some(answer)
    }

    async fn work(
        &self,
        task: Task,
        answer: &watch::Sender<Answer>,
        mut questions: watch::Receiver<Instant>,
    ) -> Result<Answer, KeeperError> {
        let progress = |checked_segments| drop(answer.send_replace(Answer::Running { checked_segments }));
        Ok(match task {
            Task::Check { reads_all } => Answer::Checked(self.check(reads_all, progress).await?),
            Task::PreviewClaim => Answer::Claim(self.preview_claim(Claim::KeepsRecords).await?),
            Task::Claim | Task::ClaimAndLoseRecords => {
                let claim = if task == Task::Claim { Claim::KeepsRecords } else { Claim::LosesRecords };
                let began = Instant::now();
                let report = self.preview_claim(claim).await?;

                // The person may have pressed Ctrl-C during a long survey. Then no further question comes.
                let surveyed_at = Instant::now();
                if surveyed_at - began >= ANSWER_WAIT && questions.wait_for(|at| *at >= surveyed_at).await.is_err() {
                    return Ok(Answer::Failed("the command has ended".to_owned()));
                }
                Answer::Claim(self.claim_as_previewed(claim, report).await?)
            }
        })
    }
}
