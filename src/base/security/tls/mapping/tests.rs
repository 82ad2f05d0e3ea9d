use super::*;
use crate::security::fuzz;
use proptest::prelude::*;

const NAME: &str = "CN=Duke,OU=ServiceUsers,O=Org,C=US";

fn mapped(rules: &str, name: &str) -> Option<String> {
    MappingRules::parse(rules).unwrap_or_else(|error| panic!("{rules}: {error}")).apply(name)
}

#[test]
fn the_first_rule_that_fits_decides() {
    let rules = r"RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L, RULE:^cn=(.*?),ou=(.*?),dc=(.*?)$/$1@$2/U,
                  RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/, DEFAULT";
    assert_eq!(mapped(rules, NAME).unwrap(), "duke");
    assert_eq!(mapped(rules, "cn=a,ou=b,dc=c").unwrap(), "A@B");
    assert_eq!(mapped(rules, "O=x,cn=w.z,L=y").unwrap(), "w.z");
    assert_eq!(mapped(rules, "O=x").unwrap(), "O=x");
    assert_eq!(mapped("RULE:^CN=(.*)$/$1/", "O=x"), None);
    assert_eq!(mapped("", NAME), None);
}

/// The results were produced by Java.
#[test]
fn replacements_are_those_of_java() {
    for (rule, name, expected) in [
        ("RULE:.*/x/", "abc", "xx"),
        ("RULE:^.*$/x/", "abc", "x"),
        ("RULE:a|ab/x/", "ab", "xb"),
        ("RULE:(CN=)(.*)/$2$10/", "CN=a", "aCN=0"),
        ("RULE:(CN=)(.*)/$2@$4/", "CN=a", "a@$4"),
        (r"RULE:CN=(.*)\/b/$1\/\$1/", "CN=a/b", "a/$1"),
        ("RULE:CN=(.*)/$0/U", "CN=a", "CN=A"),
        ("RULE:(a)|(b)/$1$2-/", "b", "b-"),
        ("RULE:(a*)/$1x/", "aa", "aaxx"),
    ] {
        assert_eq!(mapped(rule, name).as_deref(), Some(expected), "{rule}");
    }
}

#[test]
fn rules_have_the_patterns_of_java() {
    let rules = r"RULE:^CN=(?!admin,)(?<user>[\w-.]+),OU=(\p{Alnum}+),.*$/${user}@$2/L, DEFAULT";
    assert_eq!(mapped(rules, "CN=a-b.c,OU=Sales2,O=x").unwrap(), "a-b.c@sales2");
    for name in ["CN=admin,OU=a,O=x", "CN=Müller,OU=a,O=x"] {
        assert_eq!(mapped(rules, name).unwrap(), name);
    }
}

#[test]
fn a_rule_that_takes_too_long_lets_nobody_in() {
    assert_eq!(mapped("RULE:(a*)*(?=b)b/x/, DEFAULT", &"a".repeat(64)), None);
}

#[test]
fn wrong_rules_are_explained() {
    for (rules, expected) in [
        ("RULE:a/b", "has an incomplete rule"),
        ("DEFAULTS", "has \"S\": expected DEFAULT or RULE:"),
        ("DEFAULT RULE:a/b/", "has \"RULE:a/b/\": expected DEFAULT or"),
        ("RULE:a/b/X", "has \"X\": expected"),
        ("RULE:(a/c/", "has the pattern \"(a\", which Ottla cannot use: a group has no end"),
        ("RULE:(?<a>b)/${c}/", "has the replacement \"${c}\", but its pattern has no group with the name"),
        ("RULE:a/$1/", "has the replacement \"$1\", but its pattern has no group in brackets"),
        ("RULE:a/$x/", "has the replacement \"$x\": write"),
    ] {
        let error = MappingRules::parse(rules).err().unwrap_or_else(|| panic!("{rules} was taken"));
        assert!(error.starts_with(expected), "{error}");
    }
}

proptest! {
    #![proptest_config(fuzz::config(256))]

    #[test]
    fn no_rule_and_no_name_is_too_strange(
        rules in r"((RULE:)?[a-z.*()\\$1,é/]{0,9}/[$\\a1é]{0,5}/[LU]?|DEFAULT| |,){0,4}",
        name in "\\PC{0,20}",
    ) {
        if let Ok(rules) = MappingRules::parse(&rules) {
            rules.apply(&name);
        }
    }
}
