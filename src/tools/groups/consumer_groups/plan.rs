//! Computes new offsets for a reset: arguments, CSV plans, and the allowed range. No IO.

use std::collections::BTreeMap;

use crate::client::offsets::Partition;

/// New offsets by group.
pub type Plan = BTreeMap<String, BTreeMap<Partition, i64>>;

/// Parses a `--topic` argument: a topic and optional partitions.
///
/// # Errors
/// Kafka's message if the argument is not `topic` or `topic:0,1,2`.
pub fn topic_argument(argument: &str) -> Result<(String, Option<Vec<i32>>), String> {
    if !argument.contains(':') {
        return Ok((argument.to_owned(), None));
    }
    // Java's split drops empty parts at the end.
    let mut parts: Vec<&str> = argument.split(':').collect();
    while parts.last().is_some_and(|last| last.is_empty()) {
        parts.pop();
    }
    let [topic, partitions] = parts.as_slice() else {
        return Err(format!("Invalid topic arg '{argument}', expected topic name and partitions"));
    };
    let mut numbers = Vec::new();
    for partition in partitions.split(',') {
        let wrong = || format!("Invalid partition '{partition}' specified in topic arg '{argument}''");
        numbers.push(partition.parse().map_err(|_| wrong())?);
    }
    Ok((topic.to_string(), Some(numbers)))
}

/// Reads a plan: lines with `topic,partition,offset` for a single group, or `group,topic,partition,offset`.
///
/// Kafka takes only commas. Spreadsheets of many countries write semicolons, and people keep the heading.
///
/// # Errors
/// The invalid line.
pub fn read_csv(text: &str, single_group: Option<&str>) -> Result<Plan, String> {
    let mut plan = Plan::new();
    let separator = [',', ';', '\t'].into_iter().find(|separator| text.contains(*separator)).unwrap_or(',');
    for (number, line) in text.replace("\r\n", "\n").split(['\n', '\r']).enumerate() {
        let fields = csv_fields(line, separator);
        let mut fields: Vec<&str> = fields.iter().map(String::as_str).collect();
        // Spreadsheets fill short rows with commas.
        while fields.last().is_some_and(|last| last.trim().is_empty()) {
            fields.pop();
        }
        let is_heading = |last: &&str| number == 0 && (last.eq_ignore_ascii_case("offset") || last.starts_with("sep="));
        if fields.last().is_none_or(is_heading) {
            continue;
        }
        let (group, topic, partition, offset) = match (fields.as_slice(), single_group) {
            ([topic, partition, offset], Some(group)) => (group, *topic, *partition, *offset),
            ([group, topic, partition, offset], _) => (*group, *topic, *partition, *offset),
            _ => {
                let wanted = match single_group {
                    Some(_) => "topic,partition,offset or group,topic,partition,offset",
                    None => "group,topic,partition,offset",
                };
                return Err(format!(
                    "line {} of the plan has {} fields, but must have {wanted}",
                    number + 1,
                    fields.len()
                ));
            }
        };
        let wrong = |what: &str, value: &str| format!("line {} of the plan: {value} is not a valid {what}", number + 1);
        let partition = partition.trim().parse().map_err(|_| wrong("partition", partition))?;
        let offset = offset.trim().parse().map_err(|_| wrong("offset", offset))?;
        plan.entry(group.to_owned()).or_default().insert((topic.to_owned(), partition), offset);
    }
    Ok(plan)
}

/// The fields of one line, with quotes as in RFC 4180. Blanks around a field do not count, but those in quotes do.
fn csv_fields(line: &str, separator: char) -> Vec<String> {
    let mut fields = vec![String::new()];
    let (mut quoted, mut was_quoted) = (false, false);
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        let is_start = fields.last().is_some_and(String::is_empty);
        match c {
            '"' if quoted && chars.next_if_eq(&'"').is_some() => {
                fields.last_mut().into_iter().for_each(|last| last.push('"'))
            }
            '"' if quoted => (quoted, was_quoted) = (false, true),
            '"' if is_start => quoted = true,
            c if c == separator && !quoted => {
                trim_end(&mut fields, was_quoted);
                fields.push(String::new());
                was_quoted = false;
            }
            blank if blank.is_whitespace() && !quoted && (is_start || was_quoted) => {}
            other => fields.last_mut().into_iter().for_each(|last| last.push(other)),
        }
    }
    trim_end(&mut fields, was_quoted);
    fields
}

fn trim_end(fields: &mut [String], was_quoted: bool) {
    if let (Some(last), false) = (fields.last_mut(), was_quoted) {
        last.truncate(last.trim_end().len());
    }
}

/// Writes a plan for [`read_csv`].
pub fn write_csv(plan: &Plan, single_group: bool) -> String {
    let mut out = String::new();
    for (group, offsets) in super::show::in_java_order(plan) {
        for ((topic, partition), offset) in offsets {
            if !single_group {
                out.push_str(&csv_quoted(group));
                out.push(',');
            }
            out.push_str(&format!("{},{partition},{offset}\n", csv_quoted(topic)));
        }
    }
    out
}

fn csv_quoted(text: &str) -> String {
    match text.contains([',', '"', '\n', '\r', ' ']) {
        true => format!("\"{}\"", text.replace('"', "\"\"")),
        false => text.to_owned(),
    }
}

/// Limits offsets to the range of their logs. Returns a message for each change.
pub fn within_range(
    wanted: BTreeMap<Partition, i64>,
    starts: &BTreeMap<Partition, i64>,
    ends: &BTreeMap<Partition, i64>,
) -> (BTreeMap<Partition, i64>, Vec<String>) {
    let mut warnings = Vec::new();
    let mut kept = BTreeMap::new();
    for (partition, offset) in wanted {
        let name = format!("{}-{}", partition.0, partition.1);
        let (start, end) = (starts.get(&partition).copied(), ends.get(&partition).copied());
        let offset = match (start, end) {
            (_, Some(end)) if offset > end => {
                warnings.push(format!(
                    "New offset ({offset}) is higher than latest offset for topic partition {name}. Value will be set to {end}"
                ));
                end
            }
            (Some(start), _) if offset < start => {
                warnings.push(format!(
                    "New offset ({offset}) is lower than earliest offset for topic partition {name}. Value will be set to {start}"
                ));
                start
            }
            _ => offset,
        };
        kept.insert(partition, offset);
    }
    (kept, warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_arguments() {
        assert_eq!(topic_argument("t").unwrap(), ("t".into(), None));
        assert_eq!(topic_argument("t:0,2").unwrap(), ("t".into(), Some(vec![0, 2])));
        assert_eq!(topic_argument("t:a").unwrap_err(), "Invalid partition 'a' specified in topic arg 't:a''");
        assert_eq!(topic_argument("t:").unwrap_err(), "Invalid topic arg 't:', expected topic name and partitions");
    }

    #[test]
    fn plans_are_read_as_they_are_written() {
        let plan = read_csv("t,0,5\nu,1,7\n", Some("g")).unwrap();
        assert_eq!(write_csv(&plan, true), "t,0,5\nu,1,7\n");
        let many = read_csv("\"a,\"\"b\",t,0,5\r\nh,t,1,6\r\n", None).unwrap();
        assert_eq!(write_csv(&many, false), "\"a,\"\"b\",t,0,5\nh,t,1,6\n");
        assert_eq!(read_csv("g,t,0,5\n", Some("g")).unwrap()["g"][&("t".to_owned(), 0)], 5);
        let as_saved = ["t,0,5,\n,,,\n", "t,0,5,,", " t , 0, 5\r\n\r\n", "t;0;5;\r", "sep=;\nt;0;5", "\"t\" \t0\t5"];
        for same in
            as_saved.into_iter().chain(["topic,partition,offset\nt,0,5\n", "Topic;Partition;Offset\r\nt;0;5\r\n"])
        {
            assert_eq!(read_csv(same, Some("g")).unwrap()["g"], BTreeMap::from([(("t".to_owned(), 0), 5)]), "{same:?}");
        }
        assert_eq!(read_csv("g , t,0,5,", None).unwrap()["g"][&("t".to_owned(), 0)], 5);
        assert!(read_csv("\" g\",t,0,5", None).unwrap().contains_key(" g"), "quotes keep blanks");
        assert!(read_csv("t,0\n", Some("g")).unwrap_err().starts_with("line 1"));
        assert!(read_csv("g,t,0,\n", None).unwrap_err().starts_with("line 1"));
        assert!(read_csv("t,0,5\nt,x,5\n", Some("g")).unwrap_err().contains("x is not a valid partition"));
    }

    #[test]
    fn offsets_stay_within_their_logs() {
        let of = |offset| BTreeMap::from([(("t".to_owned(), 0), offset)]);
        let (kept, warnings) = within_range(of(99), &of(2), &of(10));
        assert_eq!((kept, warnings.len()), (of(10), 1));
        assert_eq!(within_range(of(0), &of(2), &of(10)).0, of(2));
        assert_eq!(within_range(of(5), &of(2), &of(10)), (of(5), Vec::new()));
    }
}
