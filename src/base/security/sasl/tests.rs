use super::*;
use crate::security::fuzz;
use std::collections::HashMap;

/// Users by mechanism and name, and tokens by id.
#[derive(Default)]
pub struct TestUsers {
    pub users: HashMap<(ScramHash, String), ScramUser>,
    pub tokens: HashMap<(ScramHash, String), ScramUser>,
}

impl TestUsers {
    pub fn with(name: &str, password: &str) -> Self {
        let mut users = Self::default();
        for hash in ScramHash::ALL {
            let credential = ScramCredential::from_password(hash, password, 4096, scram::new_salt());
            let user = ScramUser { credential, owner: None, expires_at_ms: None };
            users.users.insert((hash, name.into()), user);
        }
        users
    }
}

impl Users for TestUsers {
    fn scram(&self, hash: ScramHash, user: &str) -> Option<ScramUser> {
        self.users.get(&(hash, user.into())).cloned()
    }

    fn token(&self, hash: ScramHash, id: &str) -> Option<ScramUser> {
        self.tokens.get(&(hash, id.into())).cloned()
    }

    fn decoy_secret(&self) -> Vec<u8> {
        b"secret of the cluster".to_vec()
    }
}

pub fn server(keys: &[(&str, &str)], mechanisms: &[Mechanism]) -> Result<Arc<ServerSasl>, SaslError> {
    ServerSasl::new(mechanisms, &lookup(keys)).map(Arc::new)
}

pub fn lookup(keys: &[(&str, &str)]) -> impl Fn(&str) -> Option<Arc<str>> {
    let keys: HashMap<String, Arc<str>> = keys.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    move |name| keys.get(name).cloned()
}

/// Lets a client log in. Returns the server's last step and what the client thinks of it.
pub fn run(client: &ClientSasl, rules: &Arc<ServerSasl>, users: &dyn Users) -> (Step, Result<(), SaslError>) {
    let mut login = Login::new(client.mechanism(), Arc::clone(rules));
    let mut side = client.begin("localhost");
    let mut message = side.first().unwrap();
    loop {
        match login.step(&message, users, 1_000) {
            Step::Continue(answer) => match side.next(&answer) {
                Ok(Some(next)) => message = next,
                Ok(None) => panic!("the client stopped before the server did"),
                Err(error) => return (Step::Continue(answer), Err(error)),
            },
            Step::Done { answer, user, is_token, expires_at_ms } => {
                let verdict = side.next(&answer).map(|rest| assert_eq!(rest, None));
                return (Step::Done { answer: Vec::new(), user, is_token, expires_at_ms }, verdict);
            }
            failed @ Step::Failed { .. } => return (failed, Ok(())),
        }
    }
}

fn client(mechanism: &str, module: &str, options: &str) -> ClientSasl {
    let jaas = format!("org.apache.kafka.common.security.{module} required {options};");
    ClientSasl::new(&lookup(&[("sasl.mechanism", mechanism), ("sasl.jaas.config", &jaas)])).unwrap()
}

fn done(user: &str) -> Step {
    Step::Done { answer: Vec::new(), user: user.into(), is_token: false, expires_at_ms: None }
}

fn why(step: Step) -> String {
    match step {
        Step::Failed { why, .. } => why,
        other => panic!("{other:?}"),
    }
}

const PLAIN: &str = r#"org.apache.kafka.common.security.plain.PlainLoginModule required
    username="admin" password="admin-secret" user_admin="admin-secret" user_alice="alice-secret";"#;

#[test]
fn the_right_password_logs_in_with_each_mechanism() {
    let users = TestUsers::with("alice", "alice-secret");
    let rules = server(
        &[("plain.sasl.jaas.config", PLAIN)],
        &[Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512],
    )
    .unwrap();
    assert!(rules.warnings().is_empty());
    for (mechanism, module) in [
        ("PLAIN", "plain.PlainLoginModule"),
        ("SCRAM-SHA-256", "scram.ScramLoginModule"),
        ("SCRAM-SHA-512", "scram.ScramLoginModule"),
    ] {
        let good = client(mechanism, module, r#"username="alice" password="alice-secret""#);
        assert_eq!(run(&good, &rules, &users), (done("alice"), Ok(())));
        let bad = client(mechanism, module, r#"username="alice" password="alice-secre""#);
        assert_eq!(why(run(&bad, &rules, &users).0), "wrong password for \"alice\"");
        let stranger = client(mechanism, module, r#"username="bob" password="alice-secret""#);
        let told = why(run(&stranger, &rules, &users).0);
        assert!(told.starts_with("there is no user \"bob\" for "), "{told}");
    }
}

#[test]
fn plain_lets_nobody_act_as_somebody_else() {
    let rules = server(&[("plain.sasl.jaas.config", PLAIN)], &[Mechanism::Plain]).unwrap();
    let step =
        |message: &[u8]| Login::new(Mechanism::Plain, Arc::clone(&rules)).step(message, &TestUsers::default(), 0);
    assert_eq!(step(b"\0alice\0alice-secret"), done("alice"));
    assert_eq!(step(b"alice\0alice\0alice-secret"), done("alice"));
    // CVE-2017-12610.
    assert!(why(step(b"admin\0alice\0alice-secret")).contains("act as another user"));
    for malformed in [&b""[..], b"alice", b"\0alice", b"\0alice\0alice-secret\0", b"\0\0alice-secret", b"\0alice\0"] {
        assert!(why(step(malformed)).starts_with("the PLAIN message"), "{malformed:?}");
    }
}

#[test]
fn no_damaged_message_of_plain_logs_in() {
    const RIGHT: &[u8] = b"\0alice\0alice-secret";
    let rules = server(&[("plain.sasl.jaas.config", PLAIN)], &[Mechanism::Plain]).unwrap();
    let check = |message: Vec<u8>| {
        let step = Login::new(Mechanism::Plain, Arc::clone(&rules)).step(&message, &TestUsers::default(), 0);
        assert_eq!(matches!(step, Step::Done { .. }), message.strip_prefix(b"alice").unwrap_or(&message) == RIGHT);
        Ok(())
    };
    fuzz::runner(2000).run(&fuzz::damaged(RIGHT.to_vec()), check).unwrap();
}

#[test]
fn a_login_ends_once() {
    let rules = server(&[("plain.sasl.jaas.config", PLAIN)], &[Mechanism::Plain]).unwrap();
    let users = TestUsers::default();
    let mut login = Login::new(Mechanism::Plain, Arc::clone(&rules));
    assert!(why(login.step(b"\0alice\0guess", &users, 0)).contains("wrong password"));
    assert!(why(login.step(b"\0alice\0alice-secret", &users, 0)).contains("after its login was over"));
    let mut other = Login::new(Mechanism::ScramSha256, rules);
    assert_eq!(why(other.step(b"n,,n=a,r=b", &users, 0)), "SCRAM-SHA-256 is not enabled on this listener");
}

#[test]
fn a_configuration_that_lets_nobody_in_is_told() {
    let rules = server(&[], &[Mechanism::Plain]).unwrap();
    assert!(rules.warnings()[0].contains("Nobody can log in with PLAIN"));
    let told = |result: Result<Arc<ServerSasl>, SaslError>| result.err().unwrap().to_string();
    assert!(told(server(&[], &[])).contains("sasl.enabled.mechanisms is empty"));
    // CVE-2023-25194, CVE-2025-27819: a module that looks up names on other machines.
    let jndi = "com.sun.security.auth.module.JndiLoginModule required user.provider.url=\"ldap://x\";";
    assert!(told(server(&[("plain.sasl.jaas.config", jndi)], &[Mechanism::Plain])).contains("JndiLoginModule"));
    assert!(Mechanism::parse("plain").is_err());
}

#[test]
fn the_jaas_file_serves_if_the_listener_has_no_entry() {
    let file = format!("KafkaServer {{ {PLAIN} }};\nKafkaClient {{ {PLAIN} }};");
    let section = |name| jaas::section(&file, &[name], &|_| None).unwrap().unwrap();
    let rules = server(&[(jaas::SERVER_SECTION, &section("KafkaServer"))], &[Mechanism::Plain]).unwrap();
    let keys = [("sasl.mechanism", "PLAIN"), (jaas::CLIENT_SECTION, &*section("KafkaClient"))];
    let client = ClientSasl::new(&lookup(&keys)).unwrap();
    assert_eq!(run(&client, &rules, &TestUsers::default()), (done("admin"), Ok(())));
}

#[test]
fn debug_shows_no_secrets() {
    let client = client("PLAIN", "plain.PlainLoginModule", r#"username="alice" password="alice-secret""#);
    let users = TestUsers::with("alice", "alice-secret");
    let user = users.scram(ScramHash::Sha256, "alice").unwrap();
    let shown = format!("{client:?} {user:?}");
    assert!(!shown.contains("alice-secret") && !shown.contains("salt"), "{shown}");
    assert!(shown.contains("iterations: 4096"), "{shown}");
}

#[test]
fn a_password_without_sasl_is_good_where_it_is_good_with_it() {
    let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required user_bob=\"builder\";";
    let plain = server(&[("plain.sasl.jaas.config", jaas)], &[Mechanism::Plain]).unwrap();
    let scram = server(&[], &[Mechanism::ScramSha512]).unwrap();
    let users = TestUsers::with("alice", "wonder land");
    let check = |listeners: &[&ServerSasl], user, password| check_password(listeners, user, password, &users);
    let both = [&*plain, &*scram];
    assert_eq!(check(&both, "bob", "builder"), Ok(()));
    assert_eq!(check(&both, "alice", "wonder land"), Ok(()));
    let wrong = "there is no user \"alice\" for PLAIN; wrong password for \"alice\"";
    assert_eq!(check(&both, "alice", "builder"), Err(wrong.into()));
    assert!(check(&both, "carol", "x").unwrap_err().ends_with("there is no user \"carol\" for SCRAM-SHA-512"));
    assert!(check(&[&plain], "alice", "wonder land").is_err() && check(&[&scram], "bob", "builder").is_err());
    for (user, password) in [("", "x"), ("alice", ""), ("alice\0", "wonder land"), ("\0bob", "builder")] {
        assert!(check(&both, user, password).is_err(), "{user:?}");
    }
    assert_eq!(check(&[], "bob", "builder"), Err("no listener has PLAIN or SCRAM".into()));
}
