//! Kafka's names for its error codes (`Errors`), used in metric labels and by the tools.

use kafka_protocol::ResponseError;

/// For example `UNKNOWN_TOPIC_OR_PARTITION`. Unknown codes from a newer Kafka become the unknown server error.
pub fn error_name(error: ResponseError) -> String {
    let error = if matches!(error, ResponseError::Unknown(_)) { ResponseError::UnknownServerError } else { error };
    let mut name = String::new();
    for c in format!("{error:?}").chars() {
        if c.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(c.to_ascii_uppercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_kafkas() {
        let name_of = |code| ResponseError::try_from_code(code).map(error_name).unwrap();
        let names = [-1, 1, 3, 6, 15, 16, 19, 27, 35, 56, 100, 9999].map(name_of);
        let wanted = "UNKNOWN_SERVER_ERROR OFFSET_OUT_OF_RANGE UNKNOWN_TOPIC_OR_PARTITION NOT_LEADER_OR_FOLLOWER COORDINATOR_NOT_AVAILABLE \
                      NOT_COORDINATOR NOT_ENOUGH_REPLICAS REBALANCE_IN_PROGRESS UNSUPPORTED_VERSION KAFKA_STORAGE_ERROR UNKNOWN_TOPIC_ID \
                      UNKNOWN_SERVER_ERROR";
        assert_eq!(names.join(" "), wanted);
    }
}
