use super::*;
use crate::security::fuzz;
use proptest::prelude::*;

const MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

fn read(text: &str) -> Result<String, String> {
    let entries = entries(&text.replace("MM", MODULE), "it").map_err(|error| error.to_string())?;
    let options = |entry: &Entry| {
        let options: Vec<_> = entry.options.iter().map(|(name, value)| format!("{name}={}", value.0)).collect();
        options.join("&")
    };
    Ok(entries.iter().map(options).collect::<Vec<_>>().join("|"))
}

/// Each result is that of Kafka 4.4's own class.
#[test]
fn values_mean_what_they_mean_in_kafka() {
    for (text, expected) in [
        (r#"MM required a="b";"#, "a=b"),
        ("MM REQUIRED a=b;", "a=b"),
        ("MM required a=b1.2-c;", "a=b1.2-c"),
        ("MM required a='b c';", "a=b c"),
        (r#"MM required a="b\"c\\d\ne\101\0618\477";"#, "a=b\"c\\d\neA18'7"),
        ("MM required a=\"b\n;", "a=b"),
        ("MM required a=b/c\n;", "a=b"),
        ("MM required a=b /* x */ c=d; // end", "a=b&c=d"),
        ("MM required\n  a=\"1\"\n  b=\"2\" ;\n", "a=1&b=2"),
        ("MM required;", ""),
        (r#""MM" "required" "a"="b";"#, "a=b"),
        (r#"MM required user_a.b="c" user_a-b='c';"#, "user_a-b=c&user_a.b=c"),
        (r#"MM required "user_a@b"="c" user_ü="c";"#, "user_a@b=c&user_ü=c"),
        (r#"MM required a="b" a="c";"#, "a=c"),
        (r#"MM required a="";"#, "a="),
        ("MM required a=$x;", "a=$x"),
        (r#"MM required a="/* no */ // no";"#, "a=/* no */ // no"),
        (r#"MM required a="\é\/";"#, "a=é/"),
        (r#"MM required a="b"c="d";"#, "a=b&c=d"),
        ("MM required a=\u{a0}x;", "a=\u{a0}x"),
        ("MM required a=\"b\\\nc\";", "a=b\nc"),
        (r#"MM required a="b" ; MM optional;"#, "a=b|"),
    ] {
        assert_eq!(read(text).as_deref(), Ok(expected), "{text}");
    }
    for text in [
        "MM required a=12;",
        "MM required a=1b;",
        "MM required a=-b;",
        "MM required a=b",
        "MM a=b;",
        "MM required a=;",
        "MM required a b;",
        r#"MM required user_a@b="c";"#,
        ";",
        "MM required a=b;;",
        "MM required a=/etc/x;",
        "MM required a=\u{80}x;",
        "MM required a=b,;",
        "MM required a=\"x\\",
        "MM # x",
        "MM required a=.;",
        "MM required a=b/ /;c=d;",
    ] {
        assert!(read(text).is_err(), "{text}");
    }
}

#[test]
fn files_mean_what_they_mean_in_java() {
    let read = |file: &str| {
        let properties = |name: &str| (name == "user.dir").then(|| "/tmp".into());
        let text =
            section(&file.replace("MM", MODULE), &["s.K", "K"], &properties).map_err(|error| error.to_string())?;
        text.map_or(Ok("none".into()), |text| super::tests::read(&text))
    };
    for (file, expected) in [
        (r#"K { MM required a="b"; };"#, "a=b"),
        (r#""K" { MM required a=b; };"#, "a=b"),
        ("K{MM required a=*;};", "a=*"),
        (r#"K{MM required a="${user.dir}${/}x";};"#, "a=/tmp/x"),
        (r#"K{MM required a="$x ${";};"#, "a=$x ${"),
        ("K{};", ""),
        ("s.K{MM required a=own;}; K {MM required a=shared;};", "a=own"),
        ("x.K{MM required a=own;}; K {MM required a=shared;};", "a=shared"),
        ("Other{MM required;};", "none"),
        ("", "none"),
        ("K{MM\nrequired\na=\nb\n;\n}\n;", "a=b"),
        (r#"K{MM required a="b\n\"c\\";};"#, "a=b\n\"c\\"),
        // For ZooKeeper, which Kafka no longer has. Old files still have it.
        (
            "Client{org.apache.zookeeper.server.auth.DigestLoginModule required;}; K{MM required a=b;MM required;};",
            "a=b|",
        ),
    ] {
        assert_eq!(read(file).as_deref(), Ok(expected), "{file}");
    }
    for file in [
        r#"K { MM required a="b"; }"#,
        "K{MM required a=12;};",
        r#"K{MM required a="${no.such}";};"#,
        "K{MM required;}; K{MM required;};",
        "# c\nK{MM required;};",
        "K{MM required a=b c;};",
        "K{MM required a=b;",
        "MM required a=b;",
    ] {
        assert!(read(file).is_err(), "{file}");
    }
}

#[test]
fn errors_say_what_to_do_and_show_no_password() {
    for (text, part) in [
        ("MM required password=top secret;", "after the option password"),
        ("MM required password=12345;", "no value for the option password. Put the value in quotes"),
        ("MM required password=\"secret\"", "no semicolon"),
        ("secret", "must begin with a login module"),
        ("com.example.Module required password=\"secret\";", "\"com.example.Module\". Ottla knows only"),
    ] {
        let error = read(text).unwrap_err();
        assert!(error.starts_with("it ") && error.contains(part), "{error}");
        assert!(!error.contains("secret") && !error.contains("12345"), "{error}");
    }
    assert!(single(&format!("{MODULE} required;{MODULE} required;"), "it").is_err());
    assert!(single("", "it").unwrap_err().to_string().contains("exactly one"));
}

#[test]
fn every_text_is_read_to_its_end() {
    let mut runner = fuzz::runner(4000);
    let text = prop_oneof![
        "\\PC{0,60}",
        proptest::collection::vec(
            prop::sample::select(vec![
                "MM",
                "K",
                " required",
                " a",
                "=",
                "\"b c\"",
                "'",
                "\"",
                ";",
                "{",
                "}",
                "/",
                "*",
                "\\",
                "\n",
                "-",
                "1",
                "${",
                "x",
            ]),
            0..30
        )
        .prop_map(|parts| parts.concat()),
    ];
    runner
        .run(&text, |text| {
            let _ = read(&text);
            let _ = section(&text, &["K"], &|_| None);
            Ok(())
        })
        .unwrap();
    runner
        .run(&"[^\0]{0,20}", |value| {
            let text = format!("K {{ MM required a={}; }};", quoted(&value));
            let text = section(&text, &["K"], &|_| None);
            // A value may look like a system property.
            if let Ok(Some(text)) = text {
                prop_assert_eq!(read(&text), Ok(format!("a={value}")));
            }
            Ok(())
        })
        .unwrap();
}
