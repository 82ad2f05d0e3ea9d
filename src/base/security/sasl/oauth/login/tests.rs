use crate::config::text::as_utf16;
use crate::security::sasl::oauth::tests::{NOW_MS, Provider, listener};
use crate::security::sasl::server::{Login, ServerSasl, Step};
use crate::security::sasl::tests::{TestUsers, lookup, run, server};
use crate::security::sasl::{ClientSasl, Mechanism, SaslError};
use serde_json::json;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// A web server on this machine that always gives the same answer, until the test changes it.
struct Web {
    url: String,
    answer: Arc<Mutex<(u16, String)>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Web {
    async fn start(answer: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let web = Self {
            url: format!("http://{}/path?a=b", listener.local_addr().unwrap()),
            answer: Arc::new(Mutex::new((200, answer))),
            requests: Arc::default(),
        };
        let (answer, requests) = (Arc::clone(&web.answer), Arc::clone(&web.requests));
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = vec![0; 10_000];
                let length = stream.read(&mut request).await.unwrap();
                requests.lock().unwrap().push(String::from_utf8(request[..length].to_vec()).unwrap());
                let (status, body) = answer.lock().unwrap().clone();
                let head = format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\n\r\n", body.len());
                stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
            }
        });
        web
    }
}

fn client(options: &str, keys: &[(&str, &str)]) -> Result<ClientSasl, SaslError> {
    let jaas = format!("org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required {options};");
    let mut all = vec![("sasl.mechanism", "OAUTHBEARER"), ("sasl.jaas.config", &*jaas)];
    all.extend(keys);
    ClientSasl::new(&lookup(&all))
}

const HANDLER: (&str, &str) = (
    "sasl.login.callback.handler.class",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
);

fn error(result: Result<ClientSasl, SaslError>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn a_client_makes_its_own_unsecured_token() {
    let options = "unsecuredLoginStringClaim_sub=\"alice\" unsecuredLoginListClaim_scope=\",read,write\" \
                   unsecuredLoginNumberClaim_n=\"7\" unsecuredLoginExtension_host=\"x\"";
    let jaas = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
                unsecuredValidatorRequiredScope=\"write\" unsecuredValidatorAllowableClockSkewMs=\"2000000000\";";
    let rules = server(&[("oauthbearer.sasl.jaas.config", jaas)], &[Mechanism::OauthBearer]).unwrap();
    let login = |client: ClientSasl| {
        let mut login = Login::new(Mechanism::OauthBearer, Arc::clone(&rules));
        let now_ms = crate::types::time::Clock::wall_ms(&crate::types::time::SystemClock);
        login.step(&client.begin("localhost").first().unwrap(), &TestUsers::default(), now_ms)
    };
    assert!(matches!(login(client(options, &[]).unwrap()), Step::Done { user, .. } if &*user == "alice"));
    let no_scope = client("unsecuredLoginStringClaim_sub=\"alice\"", &[]).unwrap();
    assert!(matches!(login(no_scope), Step::Continue(_)));

    assert!(error(client("", &[])).contains("needs a token"));
    assert!(error(client("unsecuredLoginStringClaim_exp=\"1\"", &[])).contains("sets itself"));
    assert!(error(client(&options.replace("n=\"7\"", "n=\"x\""), &[])).contains("must be a number"));
    assert!(error(client(&options.replace("Extension_host", "Extension_auth"), &[])).contains("cannot be sent"));
}

/// The client answers the explanation of a refusal. Then the login is over.
#[test]
fn a_client_answers_the_refusal_of_its_token() {
    let provider = Provider::new();
    let rules = listener(&provider.url(), &[]).unwrap();
    let (step, verdict) =
        run(&client("unsecuredLoginStringClaim_sub=\"a\"", &[]).unwrap(), &rules, &TestUsers::default());
    assert!(matches!(step, Step::Failed { why, .. } if why.contains("not safe here")));
    assert_eq!(verdict, Ok(()));
}

#[tokio::test]
async fn a_client_gets_its_token_from_a_provider() {
    let provider = Provider::new();
    let far = json!({"exp": 4_000_000_000_u32});
    let web = Web::start(json!({"access_token": provider.token(&far)}).to_string()).await;
    let keys = [
        HANDLER,
        ("sasl.oauthbearer.token.endpoint.url", &*web.url),
        ("sasl.oauthbearer.client.credentials.client.id", "my id"),
        ("sasl.oauthbearer.client.credentials.client.secret", "top secret"),
        ("sasl.oauthbearer.scope", "a b"),
        ("sasl.oauthbearer.header.urlencode", "true"),
    ];
    let client = client("extension_host=\"x\"", &keys).unwrap();
    assert!(client.begin("localhost").first().unwrap_err().to_string().contains("no token yet"));
    client.prepare("localhost").await.unwrap();
    client.prepare("localhost").await.unwrap();
    let rules = listener(&provider.url(), &[]).unwrap();
    assert!(matches!(run(&client, &rules, &TestUsers::default()).0, Step::Done { user, .. } if &*user == "alice"));
    let requests = web.requests.lock().unwrap();
    assert_eq!(requests.len(), 1, "the token is still young");
    let request = requests[0].to_lowercase();
    assert!(request.starts_with("post /path?a=b http/1.1\r\n"), "{request}");
    // my+id:top+secret
    assert!(requests[0].contains("Basic bXkraWQ6dG9wK3NlY3JldA==\r\n"), "{request}");
    assert!(request.contains("content-type: application/x-www-form-urlencoded\r\n"), "{request}");
    assert!(request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=a+b"), "{request}");
}

#[tokio::test]
async fn a_token_that_does_not_come_is_explained_without_secrets() {
    let web = Web::start("{}".into()).await;
    let keys = [HANDLER, ("sasl.oauthbearer.token.endpoint.url", &*web.url)];
    let client = client("clientId=\"id\" clientSecret=\"top-secret\"", &keys).unwrap();
    let prepare = async || client.prepare("localhost").await.unwrap_err().to_string();
    assert!(prepare().await.ends_with("the answer has no access_token"));
    *web.answer.lock().unwrap() = (401, "top-secret is wrong".into());
    let error = prepare().await;
    assert!(error.ends_with("the answer is 401 Unauthorized") && !error.contains("top-secret"), "{error}");
}

#[tokio::test]
async fn a_provider_that_does_not_answer_well_is_asked_again() {
    let provider = Provider::new();
    let good = json!({"access_token": provider.token(&json!({"exp": 4_000_000_000_u32}))}).to_string();
    let web = Web::start(good.clone()).await;
    let client = |first_ms, patience_ms| {
        let keys = [
            HANDLER,
            ("sasl.oauthbearer.token.endpoint.url", &*web.url),
            ("sasl.login.retry.backoff.ms", first_ms),
            ("sasl.login.retry.backoff.max.ms", patience_ms),
        ];
        client("clientId=\"id\" clientSecret=\"top-secret\"", &keys).unwrap()
    };
    let asked = || web.requests.lock().unwrap().len();
    let answers = |status, body: &str| *web.answer.lock().unwrap() = (status, body.to_owned());

    answers(503, "");
    let waits = client("10", "60000");
    let waiting = tokio::spawn(async move { waits.prepare("localhost").await });
    until(|| asked() > 2).await;
    answers(200, "");
    let before = asked();
    until(|| asked() > before + 1).await;
    answers(200, &good);
    assert_eq!(waiting.await.unwrap(), Ok(()));

    answers(503, "");
    let before = asked();
    let error = client("10", "100").prepare("localhost").await.unwrap_err();
    assert!(
        matches!(&error, SaslError::Peer(why) if why.ends_with("the answer is 503 Service Unavailable")),
        "{error}"
    );
    // After 0, 10, 30, 70 and 100 ms, or later if this machine is slow.
    assert!((2..=6).contains(&(asked() - before)), "{}", asked() - before);

    // It would say the same again.
    answers(401, "");
    let before = asked();
    let error = client("10", "60000").prepare("localhost").await.unwrap_err();
    assert!(
        matches!(&error, SaslError::Configuration(why) if why.ends_with("the answer is 401 Unauthorized")),
        "{error}"
    );
    assert_eq!(asked(), before + 1);
}

#[tokio::test]
async fn an_old_token_serves_as_long_as_it_is_good() {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let token = Provider::new().token(&json!({"exp": now + 30.0}));
    let web = Web::start(json!({"access_token": token}).to_string()).await;
    let keys =
        [HANDLER, ("sasl.oauthbearer.token.endpoint.url", &*web.url), ("sasl.login.retry.backoff.max.ms", "100")];
    let client = client("clientId=\"id\" clientSecret=\"top-secret\"", &keys).unwrap();
    client.prepare("localhost").await.unwrap();
    *web.answer.lock().unwrap() = (503, String::new());
    tokio::time::sleep(Duration::from_millis(24_100)).await;
    assert_eq!(client.prepare("localhost").await, Ok(()));
    assert_eq!(web.requests.lock().unwrap().len(), 2);
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert!(client.prepare("localhost").await.is_err());
}

#[tokio::test]
async fn a_file_has_the_token_of_a_client() {
    let provider = Provider::new();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("{}\n", provider.token(&json!({})))).unwrap();
    let url = format!("file://{}", file.path().display());
    let client = client("", &[HANDLER, ("sasl.oauthbearer.token.endpoint.url", &url)]).unwrap();
    client.prepare("localhost").await.unwrap();
    let rules = listener(&provider.url(), &[]).unwrap();
    assert!(matches!(run(&client, &rules, &TestUsers::default()).0, Step::Done { .. }));
}

#[tokio::test]
async fn files_from_windows_have_tokens_and_keys_too() {
    let with_mark = |text: &str| format!("\u{feff}{text}").into_bytes();
    for encode in [as_utf16, with_mark] {
        let (keys, token) = (tempfile::NamedTempFile::new().unwrap(), tempfile::NamedTempFile::new().unwrap());
        let url = |file: &tempfile::NamedTempFile| format!("file://{}", file.path().display());
        let write = |provider: Provider| {
            std::fs::write(keys.path(), encode(&format!("{}\r\n", provider.keys("1")))).unwrap();
            std::fs::write(token.path(), encode(&format!("{}\r\n", provider.token(&json!({}))))).unwrap();
        };
        write(Provider::new());
        let rules = listener(&url(&keys), &[("sasl.oauthbearer.jwks.endpoint.refresh.ms", "20")]).unwrap();
        let client = client("", &[HANDLER, ("sasl.oauthbearer.token.endpoint.url", &url(&token))]).unwrap();
        let is_in = || matches!(run(&client, &rules, &TestUsers::default()).0, Step::Done { .. });
        client.prepare("localhost").await.unwrap();
        assert!(is_in());

        write(Provider::new());
        client.prepare("localhost").await.unwrap();
        assert!(!is_in(), "the listener has the old key");
        let task = Arc::clone(&rules);
        let task = tokio::spawn(async move { task.keep_fresh().await });
        until(is_in).await;
        task.abort();
    }
}

#[test]
fn a_client_without_a_way_to_a_token_is_told_what_to_do() {
    assert!(error(client("", &[HANDLER])).contains("needs sasl.oauthbearer.token.endpoint.url"));
    let url = ("sasl.oauthbearer.token.endpoint.url", "https://x/y");
    assert!(error(client("", &[HANDLER, url])).contains("needs sasl.oauthbearer.client.credentials.client.id"));
    let assertion = ("sasl.oauthbearer.assertion.file", "x");
    assert!(error(client("", &[HANDLER, url, assertion])).contains("sasl.oauthbearer.assertion.file"));
    assert!(error(client("", &[(HANDLER.0, "com.example.Handler")])).contains("com.example.Handler"));
}

async fn until(what: impl Fn() -> bool) {
    for _ in 0..500 {
        if what() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("it did not happen in time");
}

#[tokio::test]
async fn keys_come_from_the_web_and_survive_a_bad_refresh() {
    let (old, new) = (Provider::new(), Provider::new());
    let web = Web::start(old.keys("1").to_string()).await;
    let refresh = [
        ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "20"),
        ("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "20"),
        ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "20"),
    ];
    let rules = listener(&web.url, &refresh).unwrap();
    let is_in = |rules: &Arc<ServerSasl>, provider: &Provider| {
        let message = format!("n,,\x01auth=Bearer {}\x01\x01", provider.token(&json!({})));
        let mut login = Login::new(Mechanism::OauthBearer, Arc::clone(rules));
        matches!(login.step(message.as_bytes(), &TestUsers::default(), NOW_MS), Step::Done { .. })
    };
    assert!(!is_in(&rules, &old), "there are no keys yet");
    let task = Arc::clone(&rules);
    let task = tokio::spawn(async move { task.keep_fresh().await });
    until(|| is_in(&rules, &old)).await;

    for bad in [(500, new.keys("1").to_string()), (200, "<html>".into()), (200, "{}".into())] {
        *web.answer.lock().unwrap() = bad;
        let before = web.requests.lock().unwrap().len();
        until(|| web.requests.lock().unwrap().len() > before + 2).await;
        assert!(is_in(&rules, &old));
    }
    *web.answer.lock().unwrap() = (200, new.keys("1").to_string());
    until(|| is_in(&rules, &new)).await;
    assert!(!is_in(&rules, &old));
    task.abort();
}
