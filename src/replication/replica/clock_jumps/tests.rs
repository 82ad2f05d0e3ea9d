use super::*;
use crate::sim::Random;

const DAY_MS: i64 = 24 * HOUR_MS;
const START_MS: i64 = 20_000 * DAY_MS;

struct Broker {
    jumps: ClockJumps,
    wall_ms: i64,
}

impl Broker {
    fn start(noted: Option<RetentionTime>, wall_ms: i64) -> Self {
        let jumps = ClockJumps::default();
        jumps.watch(noted);
        jumps.observe(wall_ms);
        Self { jumps, wall_ms }
    }

    fn new() -> Self {
        Self::start(None, START_MS)
    }

    fn restart(&self, after_ms: i64) -> Self {
        Self::start(self.jumps.last(), self.wall_ms + after_ms)
    }

    fn jump(&mut self, by_ms: i64) {
        self.wall_ms += by_ms;
        self.jumps.observe(self.wall_ms);
    }

    async fn run(&mut self, for_ms: i64) {
        tokio::time::advance(Duration::from_millis(for_ms.unsigned_abs())).await;
        self.jump(for_ms);
    }

    fn hear(&self, other: &Self) {
        self.jumps.hear(1, &other.jumps.last().unwrap());
    }

    /// In days since the first start.
    fn expired_before(&self, retention_days: i64) -> i64 {
        (self.jumps.after_asking(&[]).unwrap().expired_before_ms(retention_days * DAY_MS) - START_MS) / DAY_MS
    }
}

#[tokio::test(start_paused = true)]
async fn a_jump_counts_only_when_the_broker_has_run_for_the_retention() {
    let mut broker = Broker::new();
    broker.run(10 * DAY_MS).await;
    broker.jump(100 * DAY_MS);
    assert_eq!([7, 1, 0].map(|days| broker.expired_before(days)), [3, 9, 110]);

    broker.run(2 * DAY_MS).await;
    assert_eq!([7, 1].map(|days| broker.expired_before(days)), [5, 111]);

    broker.run(5 * DAY_MS).await;
    assert_eq!(broker.expired_before(7), 110);
}

#[tokio::test(start_paused = true)]
async fn records_from_a_clock_that_was_behind_get_their_whole_retention() {
    let mut broker = Broker::new();
    broker.jump(-100 * DAY_MS);
    broker.run(DAY_MS).await;
    broker.jump(100 * DAY_MS);
    assert_eq!(broker.expired_before(7), -106);

    broker.run(7 * DAY_MS).await;
    assert_eq!(broker.expired_before(7), 1);
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_was_ahead_leaves_no_delay() {
    let mut broker = Broker::new();
    broker.jump(100 * DAY_MS);
    broker.run(DAY_MS).await;
    broker.jump(-100 * DAY_MS);
    assert_eq!(broker.expired_before(7), -6);

    let mut broker = Broker::new();
    broker.jump(100 * DAY_MS);
    let mut broker = broker.restart(-100 * DAY_MS);
    broker.run(DAY_MS).await;
    assert_eq!(broker.expired_before(7), -6);
}

#[tokio::test(start_paused = true)]
async fn a_stop_counts_only_as_far_as_another_broker_has_run_meanwhile() {
    let stopped = Broker::new();
    let mut other = Broker::new();
    other.run(10 * DAY_MS).await;

    let returned = stopped.restart(30 * DAY_MS);
    assert_eq!(returned.expired_before(7), -7);
    assert_eq!(returned.restart(0).expired_before(7), -7, "the jump outlasts a restart");

    let other = other.restart(20 * DAY_MS);
    other.hear(&returned);
    returned.hear(&other);
    assert_eq!([returned, other].map(|broker| broker.expired_before(7)), [3, 3]);

    assert_eq!(stopped.restart(HOUR_MS / 2).jumps.last().unwrap().jumped_ms(DAY_MS), 0);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_returns_delays_nobody() {
    let stopped = Broker::new();
    let mut other = Broker::new();
    other.run(3 * DAY_MS).await;

    let returned = stopped.restart(3 * DAY_MS);
    other.hear(&returned);
    returned.hear(&other);
    for broker in [returned, other] {
        assert_eq!(broker.expired_before(7), -4);
        assert_eq!(broker.jumps.last().unwrap().recent_jump(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_holds_back_only_what_is_older_than_this_process() {
    let mut broker = Broker::new();
    broker.run(2 * DAY_MS).await;

    let time = broker.jumps.after_asking(&[1]).unwrap();
    assert!(time.expired_before_ms(7 * DAY_MS) <= 0);
    assert!(broker.jumps.now_for_ms(broker.wall_ms, 7 * DAY_MS) < START_MS);
    assert_eq!(time.expired_before_ms(DAY_MS), START_MS + DAY_MS);

    broker.hear(&Broker::start(None, broker.wall_ms));
    assert_eq!(broker.jumps.after_asking(&[1]).unwrap().expired_before_ms(7 * DAY_MS), START_MS - 5 * DAY_MS);
}

/// One of three brokers always runs. The others stop and lose their disks, while the clock jumps both ways.
#[tokio::test(start_paused = true)]
async fn no_record_expires_early_whichever_jumps_a_broker_misses() {
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let mut running: Vec<Broker> = (0..3).map(|_| Broker::new()).collect();
        let mut notes: Vec<Option<RetentionTime>> = Vec::new();
        // The timestamp of each record, and its true age.
        let mut records: Vec<(i64, i64)> = Vec::new();

        for step in 0..40 {
            let wall_ms = running[0].wall_ms;
            records.push((wall_ms, 0));
            match random.below(4) {
                0 => {
                    let by_ms = (random.below(21) as i64 - 10) * DAY_MS;
                    running.iter_mut().for_each(|broker| broker.jump(by_ms));
                }
                1 => {
                    let for_ms = (1 + random.below(48) as i64) * HOUR_MS;
                    tokio::time::advance(Duration::from_millis(for_ms.unsigned_abs())).await;
                    running.iter_mut().for_each(|broker| broker.jump(for_ms));
                    records.iter_mut().for_each(|(_, age_ms)| *age_ms += for_ms);
                }
                2 if running.len() > 1 => {
                    let stopped = running.swap_remove(random.below(running.len() as u64) as usize);
                    notes.push(stopped.jumps.last().filter(|_| random.below(3) > 0));
                }
                _ => {
                    let Some(noted) = notes.pop() else { continue };
                    let started = Broker::start(noted, wall_ms);
                    for other in &running {
                        other.hear(&started);
                        started.hear(other);
                    }
                    running.push(started);
                }
            }

            for broker in &running {
                let time = broker.jumps.after_asking(&[]).unwrap();
                for retention_ms in [DAY_MS, 7 * DAY_MS] {
                    let mut expired = records.iter().filter(|(at_ms, _)| *at_ms < time.expired_before_ms(retention_ms));
                    assert!(expired.all(|(_, age_ms)| *age_ms >= retention_ms), "seed {seed}, step {step}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn regular_stops_do_not_add_up_for_ever() {
    let mut broker = Broker::new();
    for _ in 0..20 {
        broker.run(5 * DAY_MS).await;
        broker = broker.restart(2 * DAY_MS);
    }
    assert_eq!(broker.expired_before(7), 20 * 7 - 7 - 2 * 2);
}

#[tokio::test(start_paused = true)]
async fn the_longest_retention_does_not_overflow() {
    let broker = Broker::start(Some(RetentionTime::default()), START_MS);
    assert_eq!(broker.jumps.last().unwrap().expired_before_ms(i64::MAX), -i64::MAX);
}
