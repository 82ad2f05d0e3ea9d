//! Tests on a real folder, and on a server on loopback that gives one answer. compat-tests has those with MinIO.

mod providers;

use parking_lot::Mutex;
use std::fs;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;
use crate::config::{Origin, Settings};

type Pairs<'a> = &'a [(&'a str, &'a str)];

const KEY: &str = "segments/topic/0/a";
const S3_KEYS: Pairs = &[("AWS_ACCESS_KEY_ID", "id\n"), ("AWS_SECRET_ACCESS_KEY", "hush")];
const STORED: &str = "HTTP/1.1 200 OK\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

fn config(endpoint: &str) -> BrokerConfig {
    let mut settings = Settings::default();
    settings.set("ottla.bucket.endpoint", endpoint, Origin::Ottla);
    BrokerConfig::new(settings).unwrap()
}

fn open(url: &str, endpoint: &str, variables: Pairs) -> Cloud {
    let all = variables.iter().chain(&[("AWS_EC2_METADATA_DISABLED", "true")]);
    let variables = Variables::new(all.map(|(name, value)| (name.to_string(), value.to_string())));
    Cloud::with_variables(url, &config(endpoint), &Registry::new(), &variables).unwrap()
}

fn in_folder(root: &Path) -> Cloud {
    open(&format!("file://{}", root.display()), "", &[])
}

fn content() -> Vec<Bytes> {
    ["abc", "", "def"].map(Bytes::from).to_vec()
}

struct Stub {
    endpoint: String,
    /// The heads of all requests.
    asked: Arc<Mutex<Vec<String>>>,
}

/// Pauses before each MiB of a request.
async fn slow_stub(answer: String, pause: Duration) -> Stub {
    stub(pause, move |_, _| answer.clone()).await
}

/// `answer` gets the head and the body of each request.
async fn stub(pause: Duration, answer: impl Fn(&str, &[u8]) -> String + Send + 'static) -> Stub {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stub = Stub { endpoint: format!("http://{}", listener.local_addr().unwrap()), asked: Arc::default() };
    let asked = Arc::clone(&stub.asked);
    tokio::spawn(async move {
        loop {
            let (mut socket, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while socket.read_line(&mut head).await.unwrap() > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |text| text.parse::<usize>().unwrap())];
            asked.lock().push(head.clone());
            for part in body.chunks_mut(1 << 20) {
                tokio::time::sleep(pause).await;
                socket.read_exact(part).await.unwrap();
            }
            let answer = answer(&head, &body);
            socket.write_all(answer.as_bytes()).await.unwrap();
            let _ = socket.read_u8().await;
        }
    });
    stub
}

async fn refusing(status: u16, code: &str) -> Stub {
    let body = format!("<Error><Code>{code}</Code><Token-0>hush</Token-0></Error>");
    let headers = format!("x-amz-bucket-region: eu-west-1\r\nconnection: close\r\ncontent-length: {}", body.len());
    slow_stub(format!("HTTP/1.1 {status} No\r\n{headers}\r\n\r\n{body}"), Duration::ZERO).await
}

#[tokio::test]
async fn a_folder_keeps_objects_and_leaves_nothing_behind() {
    let disk = tempfile::tempdir().unwrap();
    let root = disk.path().join("new/bucket");
    let cloud = in_folder(&root);
    assert!(cloud.try_out(1, false).await.unwrap_err().to_string().contains("does not exist"));
    cloud.try_out(1, true).await.unwrap();
    fs::write(root.join(format!("partial/{}", Uuid::nil().simple())), "of a killed writer").unwrap();
    fs::create_dir_all(root.join("segments/other/0")).unwrap();
    let large: u64 = 9 << 20;
    cloud.put(KEY, [vec![Bytes::from(vec![b'x'; large as usize])], content()].concat()).await.unwrap();
    assert_eq!(cloud.get(KEY, large - 1..large + 4).await.unwrap(), "xabcd");
    assert!(matches!(cloud.get(KEY, large..large + 7).await, Err(BucketError::Damaged { .. })));
    assert_eq!(cloud.list("segments/").await.unwrap(), [Listed { key: KEY.into(), size_bytes: large + 6 }]);
    assert!(cloud.list("bases/").await.unwrap().is_empty());
    cloud.delete(vec![KEY.into(), KEY.into()]).await.unwrap();
    assert_eq!(cloud.get(KEY, 0..1).await, Err(BucketError::Missing { key: KEY.into() }));
    for name in ["partial", "probes", "segments"] {
        assert_eq!(fs::read_dir(root.join(name)).unwrap().count(), 0, "{name}");
    }
    let traffic = cloud.traffic().of_segments(|_| true);
    assert_eq!(traffic.topics["topic"][&Request::Get], traffic::Tally { requests: 3, errors: 2, bytes: 5 });
}

#[tokio::test]
async fn a_drive_that_is_not_mounted_has_lost_nothing() {
    let disk = tempfile::tempdir().unwrap();
    let (root, aside) = (disk.path().join("bucket"), disk.path().join("aside"));
    let cloud = in_folder(&root);
    cloud.try_out(1, true).await.unwrap();
    cloud.put(KEY, content()).await.unwrap();
    fs::rename(&root, &aside).unwrap();
    for has_mount_point in [false, true] {
        assert!(!cloud.put(KEY, content()).await.unwrap_err().is_loss());
        assert!(!cloud.get(KEY, 0..1).await.unwrap_err().is_loss());
        assert!(!in_folder(&root).get(KEY, 0..1).await.unwrap_err().is_loss());
        assert!(cloud.list("segments/").await.is_err() && cloud.delete(vec![KEY.into()]).await.is_err());
        assert_eq!(fs::read_dir(&root).ok().map(Iterator::count), has_mount_point.then_some(0));
        fs::create_dir_all(&root).unwrap();
    }
    assert_eq!(cloud.traffic().outages().len(), 4);
    fs::rename(&aside, &root).unwrap();
    cloud.put("segments/topic/0/b", content()).await.unwrap();
    assert!(cloud.traffic().outages().is_empty());
}

#[tokio::test]
async fn each_refusal_has_its_sentence() {
    for (status, code, wanted) in [
        (404, "NoSuchBucket", "correct its name"),
        (403, "InvalidAccessKeyId", "AWS_ACCESS_KEY_ID"),
        (403, "SignatureDoesNotMatch", "AWS_SECRET_ACCESS_KEY"),
        (400, "ExpiredToken", "AWS_SESSION_TOKEN"),
        (301, "PermanentRedirect", "ottla.bucket.region to eu-west-1"),
        (403, "AccessDenied", "s3:PutObject"),
        (403, "RequestTimeTooSkewed", "clock"),
        (404, "", "ottla.bucket.endpoint"),
        (503, "SlowDown", "cannot take requests now"),
    ] {
        let stub = refusing(status, code).await;
        let cloud = open("s3://name/prefix", &stub.endpoint, S3_KEYS);
        let failure = cloud.try_out(1, true).await.unwrap_err();
        assert!(failure.to_string().contains(wanted) && !failure.to_string().contains("hush"), "{failure}");
        assert_eq!(matches!(failure, Failure::Wrong(_)), status != 503, "{failure}");
        assert_eq!(stub.asked.lock().len() > 1, status == 503, "{failure}");
        assert!(!cloud.get(KEY, 0..1).await.unwrap_err().is_loss(), "{code}");
    }
}

#[tokio::test]
async fn each_cloud_gets_its_credentials_and_can_miss_an_object() {
    let google: Pairs = &[(
        "GOOGLE_SERVICE_ACCOUNT_KEY",
        r#"{"private_key":"","private_key_id":"","client_email":"","disable_oauth":true}"#,
    )];
    let azure: Pairs = &[("AZURE_STORAGE_CONNECTION_STRING", "AccountName=me;AccountKey=aHVzaA==")];
    for (scheme, variables, code, sent) in [
        ("s3", S3_KEYS, "NoSuchKey", "Credential=id/"),
        ("gs", google, "NoSuchKey", "range: bytes=0-0"),
        ("az", azure, "BlobNotFound", "SharedKey me:"),
    ] {
        let stub = refusing(404, code).await;
        let cloud = open(&format!("{scheme}://name/prefix/"), &stub.endpoint, variables);
        assert_eq!(cloud.get(KEY, 0..1).await, Err(BucketError::Missing { key: KEY.into() }), "{scheme}");
        let asked = stub.asked.lock().concat().replace("%2F", "/");
        assert!(asked.starts_with(&format!("GET /name/prefix/{KEY} ")) && asked.contains(sent), "{asked}");
    }
}

#[tokio::test]
async fn keys_and_region_come_from_a_profile() {
    let (folder, stub) = (tempfile::tempdir().unwrap(), slow_stub(STORED.into(), Duration::ZERO).await);
    let home = ("HOME", folder.path().to_str().unwrap());
    let put = |variables: Pairs| open("s3://name", &stub.endpoint, variables).put(KEY, content());
    assert!(put(&[home]).await.unwrap_err().to_string().contains("no credentials"));
    fs::create_dir(folder.path().join(".aws")).unwrap();
    let keys = |name: &str| format!("[{name}]\naws_access_key_id = of-{name}\naws_secret_access_key = hush\n");
    fs::write(folder.path().join(".aws/credentials"), keys("work") + &keys("default")).unwrap();
    fs::write(folder.path().join(".aws/config"), "[profile work]\nregion=eu-west-3\n").unwrap();
    put(&[home, ("AWS_PROFILE", "work")]).await.unwrap();
    let asked = stub.asked.lock().concat();
    assert!(asked.contains("Credential=of-work/") && asked.contains("/eu-west-3/s3/"), "{asked}");
    assert!(put(&[home, ("AWS_PROFILE", "play")]).await.unwrap_err().to_string().contains("profile play"));
}

#[tokio::test]
async fn a_slow_upload_finishes_and_a_silent_server_fails() {
    let slow = slow_stub(STORED.into(), Duration::from_millis(750)).await;
    let silent = [slow_stub(String::new(), Duration::ZERO).await, slow_stub(String::new(), Duration::ZERO).await];
    let of = |stub: &Stub| open("s3://name", &stub.endpoint, S3_KEYS);
    let upload = of(&slow).put(KEY, vec![vec![0_u8; 16 << 20].into()]);
    // Of this size, the upload would wait for 74 s if it did not know that all is written.
    let unanswered =
        tokio::time::timeout(Duration::from_secs(60), of(&silent[0]).put(KEY, vec![vec![0_u8; 1 << 20].into()]));
    let (upload, unanswered, unread) = tokio::join!(upload, unanswered, of(&silent[1]).get(KEY, 0..1));
    assert_eq!((upload, slow.asked.lock().len()), (Ok(()), 1));
    for error in [unanswered.unwrap().unwrap_err(), unread.unwrap_err()] {
        assert!(error.to_string().contains("does not answer ("), "{error}");
    }
}

#[test]
fn a_malformed_address_is_refused_without_repeating_it() {
    let refusal = |url: &str, endpoint: &str| Location::parse(url, &config(endpoint)).err().unwrap_or_default();
    for url in ["name", "s3://", "s3://id:hush@name", "az://name/a?sig=hush", "s3://name/../a", "file://here"] {
        assert!(refusal(url, "").starts_with("ottla.bucket.url") && !refusal(url, "").contains("hush"), "{url}");
    }
    for endpoint in ["localhost:1", "http://", "http://localhost:99999", "http://id:hush@localhost", "http://a b"] {
        assert!(refusal("s3://name", endpoint).starts_with("ottla.bucket.endpoint"), "{endpoint}");
    }
    for endpoint in ["https://localhost/", "http://[::1]:9000", "http://[::1]", "http://127.0.0.1:1/account"] {
        assert_eq!(refusal("s3://name/a/b/", endpoint), "");
    }
}
