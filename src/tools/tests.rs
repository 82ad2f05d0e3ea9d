use crate::grammar::options::{Command, Exclusive, Kind, Opt};
use crate::*;
use std::io::Write;
use std::sync::{Arc, Mutex};

/// The output of a tool.
#[derive(Clone, Default)]
pub(crate) struct Written(Arc<Mutex<Vec<u8>>>);

impl Write for Written {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Written {
    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

/// Runs a tool. Returns exit code, standard output and standard error.
pub(crate) fn outcome(tool: &'static Tool, arguments: &[&str]) -> (u8, String, String) {
    let (out, err) = (Written::default(), Written::default());
    let mut terminal = Terminal::of(Box::new(out.clone()), Box::new(err.clone()));
    let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    let code = run(tool, &arguments, &mut terminal);
    (code, out.text(), err.text())
}

const TOPIC: Opt = Opt::value("topic", "topic", Kind::Text, "A topic.");
const TIMEOUT: Opt = Opt::value("timeout", "ms", Kind::Long, "A time.").also(&["t"]).default("5");
const LIST: Opt = Opt::flag("list", "List.").also(&["l"]);
const FROM: Opt = Opt::optional("from", "where", Kind::Text, "From.");

fn show_jopt(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    let timeout: Option<i64> = parsed.number(TIMEOUT)?;
    terminal.line(format_args!(
        "{:?} {:?} {} {:?} {:?} {:?}",
        parsed.all(TOPIC),
        timeout,
        parsed.has(LIST),
        parsed.has(FROM),
        parsed.value(FROM)?,
        parsed.rest
    ));
    Ok(0)
}

static JOPT: Tool =
    Tool { name: "kafka-try", about: "Tries.", grammar: Grammar::Jopt(&[TOPIC, TIMEOUT, LIST, FROM]), run: show_jopt };

#[test]
fn options_are_read_in_joptsimple_s_manner() {
    let read = |arguments: &[&str]| outcome(&JOPT, arguments).1.trim_end().to_owned();
    assert_eq!(read(&["--topic", "a", "--topic=b", "-topic", "c"]), r#"["a", "b", "c"] Some(5) false false None []"#);
    assert_eq!(read(&["--topic", "--list"]), r#"["--list"] Some(5) false false None []"#);
    assert_eq!(read(&["--topic=a=b", "-lt7", "x"]), r#"["a=b"] Some(7) true false None ["x"]"#);
    assert_eq!(read(&["--from", "--list"]), r#"[] Some(5) true true None []"#);
    assert_eq!(read(&["--from", "here", "--", "--list"]), r#"[] Some(5) false true Some("here") ["--list"]"#);
    assert_eq!(read(&["--timeout="]), "", "an empty text is no number");
}

#[test]
fn errors_have_joptsimple_s_messages() {
    let error_text = |arguments: &[&str]| {
        let (code, out, err) = outcome(&JOPT, arguments);
        assert_eq!((code, out.as_str()), (1, ""));
        err.lines().next().unwrap_or_default().to_owned()
    };
    assert_eq!(error_text(&["--nope"]), "nope is not a recognized option");
    assert_eq!(error_text(&["--top", "a"]), "top is not a recognized option");
    assert_eq!(error_text(&["--zookeeper", "z:2181"]), "zookeeper is not a recognized option");
    assert!(outcome(&JOPT, &["--zookeeper", "z:2181"]).2.contains("--bootstrap-server HOST:PORT"));
    assert_eq!(error_text(&["-x"]), "x is not a recognized option");
    assert_eq!(error_text(&["--topic"]), "Option topic requires an argument");
    assert_eq!(error_text(&["-t"]), "Option t/timeout requires an argument");
    assert_eq!(error_text(&["--timeout", "soon"]), "Cannot parse argument 'soon' of option timeout");
    let twice = "Found multiple arguments for option timeout, but you asked for only one";
    assert_eq!(error_text(&["--timeout", "1", "--timeout", "2"]), twice);
    assert_eq!(error_text(&[]), "Tries.");
    assert_eq!(error_text(&["--help"]), "Tries.");
    assert_eq!(outcome(&JOPT, &["--version"]), (0, "4.4.0\n".into(), String::new()));
}

#[test]
fn conflicting_options_have_kafkas_messages() {
    let parsed = |arguments: &[&str]| {
        let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        jopt::parse(&JOPT, &arguments).unwrap()
    };
    let message = |outcome: Result<(), Fault>| outcome.unwrap_err().message("");
    let given = parsed(&["--topic", "a", "-l"]);
    assert_eq!(message(given.check_required(&[TOPIC, TIMEOUT])), "Missing required argument \"[t, timeout]\"");
    assert_eq!(
        message(given.check_invalid(TOPIC, &[FROM, LIST])),
        "Option \"[topic]\" can't be used with option \"[l, list]\""
    );
    let one_of = "Exactly one of the following arguments is required: [topic], [l, list]";
    assert_eq!(message(given.check_one_of(&[TOPIC, LIST])), one_of);
    given.check_one_of(&[TOPIC, FROM]).unwrap();
    given.check_invalid(FROM, &[TOPIC]).unwrap();
}

const SERVER: Opt = Opt::value("server", "SERVER", Kind::Text, "A server.").also(&["s"]);
const CONTROLLER: Opt = Opt::value("controller", "CONTROLLER", Kind::Text, "A controller.").also(&["c"]);
const ID: Opt = Opt::value("id", "ID", Kind::Integer, "An id.").also(&["i"]).required();
const MANY: Opt = Opt::many("many", "MANY", Kind::Text, "Many.");
const ONE: &[Exclusive] = &[Exclusive { required: true, options: &[SERVER, CONTROLLER] }];

fn show_argparse(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    let command = parsed.command.map_or("", |command| command.name);
    terminal.line(format_args!("{command} {:?} {:?} {:?}", parsed.value(SERVER)?, parsed.value(ID)?, parsed.all(MANY)));
    Ok(0)
}

static ARGPARSE: Tool = Tool {
    name: "kafka-sub",
    about: "Tries commands.",
    grammar: Grammar::Argparse {
        options: &[],
        exclusive: &[],
        commands: &[
            Command { name: "list", about: "Lists.", options: &[MANY], exclusive: ONE },
            Command { name: "lift", about: "Lifts.", options: &[ID], exclusive: ONE },
        ],
    },
    run: show_argparse,
};

#[test]
fn commands_are_read_in_argparse4j_s_manner() {
    let read = |arguments: &[&str]| outcome(&ARGPARSE, arguments);
    assert_eq!(read(&["list", "--serv", "a", "--many", "x", "y"]).1, "list Some(\"a\") None [\"x\", \"y\"]\n");
    assert_eq!(read(&["lift", "-sa", "--id=-4"]).1, "lift Some(\"a\") Some(\"-4\") []\n");
    let error_text = |arguments: &[&str]| read(arguments).2.lines().last().unwrap_or_default().to_owned();
    assert_eq!(error_text(&[]), "kafka-sub: error: too few arguments");
    assert_eq!(error_text(&["lie"]), "kafka-sub: error: invalid choice: 'lie' (choose from 'list', 'lift')");
    assert_eq!(error_text(&["li"]), "kafka-sub: error: ambiguous command: li could match lift, list");
    assert_eq!(error_text(&["list"]), "kafka-sub: error: one of the arguments --server/-s --controller/-c is required");
    let both = "kafka-sub: error: argument --controller/-c: not allowed with argument --server/-s";
    assert_eq!(error_text(&["list", "-s", "a", "-c", "b"]), both);
    assert_eq!(error_text(&["lift", "-s", "a"]), "kafka-sub: error: argument --id/-i is required");
    assert_eq!(error_text(&["lift", "-s"]), "kafka-sub: error: argument --server/-s: expected one argument");
    assert_eq!(error_text(&["lift", "--nope"]), "kafka-sub: error: unrecognized arguments: '--nope'");
    let number = "kafka-sub: error: argument --id/-i: could not convert 'x' to Integer (For input string: \"x\")";
    assert_eq!(error_text(&["lift", "--id", "x"]), number);
    assert_eq!(read(&["lift"]).0, 1);
}

#[test]
fn every_tool_has_a_sound_table() {
    for tool in TOOLS {
        let mut levels = vec![tool.grammar.options()];
        levels.extend(tool.grammar.commands().iter().map(Command::all_options));
        for options in levels {
            let names: Vec<&str> = options.iter().flat_map(Opt::names).collect();
            for name in &names {
                assert_eq!(names.iter().filter(|other| other == &name).count(), 1, "{} has {name} twice", tool.name);
            }
            for option in options {
                assert!(option.help.ends_with('.'), "{}: the help of {} is no sentence", tool.name, option.name);
            }
        }
        let named = tool.name.starts_with("kafka-") || tool.name.starts_with("zookeeper-");
        assert!(tool.about.ends_with('.') && named, "{}", tool.name);
        for text in [help::text(tool, None), man::page(tool)] {
            let first = tool.grammar.options().first().map_or("", |option| option.name.split('-').next().unwrap());
            assert!(text.lines().count() >= 3 && text.contains(first), "{}: {text}", tool.name);
        }
    }
    for shell in completions::SHELLS {
        let script = completions::script(shell, &["serve"]).unwrap();
        assert!(TOOLS.iter().all(|tool| script.contains(tool.name)), "{shell}");
    }
    assert!(completions::script("tcsh", &[]).is_none());
}

#[test]
fn tools_are_called_by_many_names() {
    let called = |words: &[&str]| {
        let words: Vec<OsString> = words.iter().map(OsString::from).collect();
        called(&words).map(|(tool, rest)| (tool.name, rest))
    };
    let list = || Some(("kafka-topics", vec!["--list".to_owned()]));
    assert_eq!(called(&["/opt/kafka/bin/kafka-topics.sh", "--list"]), list());
    assert_eq!(called(&["kafka-topics", "--list"]), list());
    assert_eq!(called(&["ottla", "topics", "--list"]), list());
    assert_eq!(called(&["ottla", "kafka-topics", "--list"]), list());
    assert_eq!(called(&["ottla", "kafka-topics.sh", "--list"]), list());
    assert_eq!(called(&["ottla", "serve"]), None);
    assert_eq!(called(&["ottla"]), None);
    assert_eq!(called(&["topics", "--list"]), None, "only Kafka's own names are looked for in the program's");
}

#[test]
fn the_older_name_of_the_servers_is_taken_and_not_shown() {
    for tool in ["kafka-console-producer", "kafka-get-offsets"] {
        let tool = find(tool).unwrap();
        let (code, _, err) = outcome(tool, &["--topic", "t", "--broker-list", "nowhere"]);
        assert_eq!((code, err.lines().next()), (1, Some("Please provide valid host:port like host1:9091,host2:9092")));
        let (_, _, help) = outcome(tool, &["--help"]);
        assert!(help.contains("--bootstrap-server") && !help.contains("--broker-list"), "{help}");
    }
}

#[test]
fn a_tool_reports_why_it_cannot_reach_a_broker() {
    let topics = find("topics").unwrap();
    let (code, out, err) = outcome(topics, &["--list", "--bootstrap-server", "nowhere"]);
    assert_eq!((code, out.as_str()), (1, ""));
    assert_eq!(err, "Failed to create new KafkaAdminClient\nInvalid url in bootstrap.servers: nowhere\n");
    let (code, _, err) = outcome(topics, &["--list", "--bootstrap-server", "a:1", "--output", "xml"]);
    assert_eq!(code, 1, "{err}");
}

#[test]
fn the_manual_s_table_has_exactly_these_tools() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operating.md")).unwrap();
    let (_, table) = page.split_once("| for | tools |\n|---|---|\n").unwrap();
    let cells = table.lines().map_while(|row| row.split('|').nth(2));
    let mut listed: Vec<&str> = cells.flat_map(|cell| cell.split(',')).map(str::trim).collect();
    let mut tools: Vec<&str> = TOOLS.iter().map(|tool| tool.name).collect();
    listed.sort_unstable();
    tools.sort_unstable();
    assert_eq!(listed, tools, "correct the table in docs/operating.md, \"Tools\"");
}
