use super::*;
use crate::security::fuzz;

fn user(rules: &str, principal: &str) -> Result<String, String> {
    let rules = LocalRules::parse(rules, "EXAMPLE.COM").unwrap_or_else(|error| panic!("{rules}: {error}"));
    rules.user(&Principal::parse(principal, None).unwrap())
}

#[test]
fn the_default_rule_takes_names_of_the_own_realm() {
    assert_eq!(user("DEFAULT", "alice@EXAMPLE.COM").unwrap(), "alice");
    assert_eq!(user("DEFAULT", "kafka/host.example.com@EXAMPLE.COM").unwrap(), "kafka");
    let error = user("DEFAULT", "alice@OTHER.ORG").unwrap_err();
    assert!(error.contains("no rule of sasl.kerberos.principal.to.local.rules fits alice@OTHER.ORG"), "{error}");
    assert!(user("DEFAULT", "a/b/c@EXAMPLE.COM").unwrap_err().contains("more than two parts"));
}

/// Rules from Kafka's documentation and its tests, and what they give there.
#[test]
fn rules_mean_what_they_mean_in_kafka() {
    let rules = "RULE:[1:$1](App\\..*)s/App\\.(.*)/$1/g, RULE:[2:$1](App\\..*)s/App\\.(.*)/$1/g,DEFAULT";
    for (rules, principal, expected) in [
        (rules, "App.service-name/example.com@REALM.COM", "service-name"),
        (rules, "App.service-name@REALM.COM", "service-name"),
        (rules, "user/host@EXAMPLE.COM", "user"),
        ("RULE:[1:$1]/L", "Alice@X", "alice"),
        ("RULE:[1:$1]/U", "Alice@X", "ALICE"),
        ("RULE:[2:$1](Test.*)s/ABC///L", "Test.Abc/host@X", "test.abc"),
        ("RULE:[1:$1@$0](.*@X)s/@.*//", "bob@X", "bob"),
        ("RULE:[2:$1;$2](^.*;admin$)s/;admin$//", "ann/admin@X", "ann"),
        ("RULE:[1:$1]s/a/b/", "aaa@X", "baa"),
        ("RULE:[1:$1]s/a/b/g", "aaa@X", "bbb"),
        ("RULE:[1:fixed]", "aaa@X", "fixed"),
        ("RULE:[1:$1](b.*),RULE:[1:other]", "aaa@X", "other"),
    ] {
        assert_eq!(user(rules, principal).as_deref(), Ok(expected), "{rules}");
    }
    assert!(user("RULE:[1:$1@$0]", "a@X").unwrap_err().contains("has a slash or an @"));
    assert!(user("RULE:[1:$2]", "a@X").unwrap_err().contains("has $2, but a@X has only $0 to $1"));
}

#[test]
fn wrong_rules_are_explained() {
    for (rules, expected) in [
        ("default", "expected DEFAULT or RULE:[parts:format]"),
        ("RULE:[1:$1](a", "expected DEFAULT or RULE:[parts:format]"),
        ("RULE:[:$1]", "expected DEFAULT or RULE:[parts:format]"),
        ("RULE:[1:$1](?=a)", "has the pattern"),
        ("RULE:[1:$1]([)", "has the pattern \"[\", which Ottla cannot use"),
    ] {
        let error = LocalRules::parse(rules, "X").err().unwrap();
        assert!(error.contains(expected) && error.starts_with(RULES_KEY), "{rules}: {error}");
    }
}

#[test]
fn a_slash_inside_a_part_makes_no_other_name() {
    let odd = Principal { parts: vec!["admin/x".into()], realm: "EXAMPLE.COM".into() };
    assert!(LocalRules::parse("DEFAULT", "EXAMPLE.COM").unwrap().user(&odd).is_err());
    assert_eq!(Principal::parse("kafka/a", Some("X")).unwrap().to_string(), "kafka/a@X");
    for text in ["kafka/a", "a@", "@X", "a//b@X", "a@X@Y"] {
        assert!(Principal::parse(text, None).is_err(), "{text}");
    }
}

#[test]
fn damaged_rules_and_names_give_an_error_or_a_user() {
    let rule = fuzz::damaged(b"RULE:[2:$1/$2@$0](kafka/.*@X)s/(.*)@X/$1/g/L".to_vec());
    let check = |(rule, name): (Vec<u8>, Vec<u8>)| {
        let rules = LocalRules::parse(&String::from_utf8_lossy(&rule), "X");
        for name in [&*String::from_utf8_lossy(&name), "kafka/a@X"] {
            if let (Ok(rules), Ok(principal)) = (&rules, Principal::parse(name, Some("X"))) {
                let _ = rules.user(&principal);
            }
        }
        Ok(())
    };
    fuzz::runner(1000).run(&(rule, fuzz::damaged(b"kafka/a@X".to_vec())), check).unwrap();
}
