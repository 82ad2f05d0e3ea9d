//! Whether an interval is over that began at a time of the wall clock. Such a time can lie in the future: the clock was
//! set back since, or another coordinator with another clock has stored it.

/// With a beginning in the future, nobody knows how much time has passed. Then the interval counts as over, because
/// waiting for that time could take hours.
pub fn is_over(since_ms: i64, interval_ms: i64, now_ms: i64) -> bool {
    now_ms < since_ms || now_ms.saturating_sub(since_ms) >= interval_ms
}

#[cfg(test)]
mod tests {
    use super::is_over;

    #[test]
    fn an_interval_is_over_in_time_and_never_waits_for_a_wrong_clock() {
        let over = |now_ms| is_over(1_000, 50, now_ms);
        assert_eq!([1_000, 1_049, 1_050, 9_000].map(over), [false, false, true, true]);
        assert_eq!([999, -5, i64::MIN].map(over), [true; 3], "the clock was set back");
        assert!(is_over(i64::MIN, i64::MAX, i64::MAX));
    }
}
