use super::*;
use crate::security::fuzz;
use proptest::prelude::*;

/// `cases.txt` has a pattern, a text and a replacement in each line, and then what Java makes of them: whether the
/// whole text fits, and the text with all matches replaced. `Cases.java` writes it.
#[test]
fn patterns_mean_what_they_mean_in_java() {
    let mut differences = Vec::new();
    for line in include_str!("cases.txt").lines() {
        let fields: Vec<_> = line.split('\t').map(|field| field.replace('¶', "\n")).collect();
        let [pattern, text, replacement, expected] = &fields[..] else { panic!("{line}") };
        let parsed = Pattern::parse(pattern).and_then(|one| Ok((Replacement::parse(replacement, &one)?, one)));
        let got = parsed.map_or("refused".to_owned(), |(replacement, pattern)| {
            format!("{} <{}>", pattern.matches(text).unwrap(), replacement.replace_all(&pattern, text).unwrap())
        });
        if got != *expected {
            differences.push(format!("{pattern} on {text:?}: {got}, not {expected}"));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn a_long_name_needs_no_deep_stack() {
    assert!(Pattern::parse("(?:a|b)*").unwrap().matches(&"ab".repeat(30_000)).unwrap());
    assert!(Pattern::parse(&"(".repeat(100_000)).is_err());
    assert!(Pattern::parse("((a{999}){999}){999}").is_err());
}

proptest! {
    #![proptest_config(fuzz::config(500))]

    #[test]
    fn no_pattern_and_no_text_is_too_strange(
        pattern in r"([abé.*+?|^$()\[\]&-]|\\[1bwWQEx0]|\(\?(i|x|=|!|<=|<!|>|:|<n>)|\{1,2\}){0,12}",
        text in "[abé\n]{0,8}",
    ) {
        if let Ok(pattern) = Pattern::parse(&pattern) {
            let replaced = Replacement::parse("$0", &pattern).unwrap().replace_all(&pattern, &text);
            prop_assert!(replaced.is_err() || replaced.is_ok_and(|replaced| replaced == text));
        }
    }
}
