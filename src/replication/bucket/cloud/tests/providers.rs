//! Where servers and sources of credentials differ.

use serde_json::json;

use super::*;

const GOOGLE_KEYS: Pairs = &[(
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    r#"{"private_key":"","private_key_id":"","client_email":"","disable_oauth":true}"#,
)];
const AZURE_KEYS: Pairs = &[("AZURE_STORAGE_CONNECTION_STRING", "AccountName=me;AccountKey=aHVzaA==")];
/// Of [`content`].
const MD5: &str = "e80b5017098950fc58aad83c8c14978e";
const OTHER_MD5: &str = "00000000000000000000000000000001";
const DATE: &str = "Thu, 01 Jan 2026 00:00:00 GMT";

fn answer(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\n{headers}connection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

impl Stub {
    fn count(&self, part: &str) -> usize {
        self.asked.lock().iter().filter(|head| head.contains(part)).count()
    }
}

/// Checks no checksum, and cannot delete several objects at once.
async fn careless(etag: &'static str, stored: &'static str) -> Stub {
    let headers = format!("etag: \"{etag}\"\r\nlast-modified: {DATE}\r\n");
    let serve = move |head: &str, _: &[u8]| match head.split(' ').next().unwrap() {
        "GET" => answer(206, &format!("{headers}content-range: bytes 0-5/6\r\n"), stored),
        "POST" => answer(501, "", "<Error><Code>NotImplemented</Code></Error>"),
        _ => answer(200, &headers, ""),
    };
    stub(Duration::ZERO, serve).await
}

#[tokio::test]
async fn each_cloud_gets_a_checksum() {
    for (url, keys, header) in [
        ("s3://name", S3_KEYS, "x-amz-content-sha256: bef57ec7f53a6d40"),
        ("gs://name", GOOGLE_KEYS, "content-md5: 6AtQFwmJUPxYqtg8jBSXjg=="),
        ("az://name", AZURE_KEYS, "content-md5: 6AtQFwmJUPxYqtg8jBSXjg=="),
    ] {
        let server = careless(MD5, "abcdef").await;
        open(url, &server.endpoint, keys).put(KEY, content()).await.unwrap();
        let asked = server.asked.lock().concat();
        assert!(asked.contains(header) && asked.matches("authorization:").count() <= 1, "{asked}");
        assert_eq!(server.count("GET /"), 0);
    }
}

#[tokio::test]
async fn the_etag_shows_damage_that_the_server_has_accepted() {
    let server = careless(OTHER_MD5, "abcXef").await;
    let cloud = open("s3://name", &server.endpoint, S3_KEYS);
    for attempt in 1..=2 {
        let error = cloud.put(KEY, vec!["abcdef".into()]).await.unwrap_err();
        assert!(error.to_string().contains("other bytes"), "{error}");
        assert!(error.is_loss(), "callers would repeat the request, and a late DELETE would hit the good object");
        assert_eq!(server.count("DELETE /"), attempt);
    }
}

#[tokio::test]
async fn etags_of_encrypted_objects_cost_one_read() {
    let server = careless(OTHER_MD5, "abcdef").await;
    let cloud = open("s3://name", &server.endpoint, S3_KEYS);
    for _ in 0..3 {
        cloud.put(KEY, vec!["abcdef".into()]).await.unwrap();
    }
    assert_eq!(server.count("GET /"), 1);
}

#[tokio::test]
async fn objects_are_deleted_one_by_one_where_that_is_the_only_way() {
    for (url, keys) in [("s3://name/p", S3_KEYS), ("az://name/p", AZURE_KEYS)] {
        let server = careless(MD5, "").await;
        let cloud = open(url, &server.endpoint, keys);
        for _ in 0..2 {
            cloud.delete(vec![KEY.into()]).await.unwrap();
        }
        assert_eq!((server.count("POST /"), server.count(&format!("DELETE /name/p/{KEY} "))), (1, 2), "{url}");

        let denying = refusing(403, "AccessDenied").await;
        let error = open(url, &denying.endpoint, keys).delete(vec![KEY.into()]).await.unwrap_err();
        assert!(error.to_string().contains("right to delete"), "{error}");
    }
}

#[tokio::test]
async fn odd_names_are_left_out_of_a_listing() {
    let names = ["s//note", "s/a", "s/../b", "s/c/", "s/&#x1;", "s/&#9;d", "s/e&#39;", "s/."];
    let of_s3 = names.map(|name| {
        format!("<Contents><Key>{name}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>")
    });
    let of_s3 = format!("<ListBucketResult>{}</ListBucketResult>", of_s3.concat());
    let properties = format!("<Last-Modified>{DATE}</Last-Modified><Content-Length>1</Content-Length><Content-Type/>");
    let of_azure = names.map(|name| format!("<Blob><Name>{name}</Name><Properties>{properties}</Properties></Blob>"));
    let of_azure = format!("<EnumerationResults><Blobs>{}</Blobs></EnumerationResults>", of_azure.concat());

    for (url, keys, page) in
        [("s3://n", S3_KEYS, &of_s3), ("gs://n", GOOGLE_KEYS, &of_s3), ("az://n", AZURE_KEYS, &of_azure)]
    {
        let server = slow_stub(answer(200, "", page), Duration::ZERO).await;
        let listed = open(url, &server.endpoint, keys).list("s/").await.unwrap();
        assert_eq!(listed.iter().map(|one| &one.key).collect::<Vec<_>>(), ["s/a", "s/e'"], "{url}");
    }
}

#[tokio::test]
async fn a_listing_that_is_truncated_without_a_token_fails() {
    for page in [
        "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
        "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken></NextContinuationToken></ListBucketResult>",
        "<Error><Code>InternalError</Code></Error>",
    ] {
        let server = slow_stub(answer(200, "", page), Duration::ZERO).await;
        let error = open("s3://n", &server.endpoint, S3_KEYS).list("s/").await.unwrap_err();
        assert!(!error.is_loss(), "{error}");
    }
}

#[tokio::test]
async fn a_container_gives_keys_without_a_token_file() {
    for (expiration, is_renewed) in [("2999-01-01T00:00:00Z", false), ("2001-01-01T00:00:00Z", true)] {
        let keys = json!({"AccessKeyId": "of-task", "SecretAccessKey": "hush", "Token": "t", "Expiration": expiration});
        let agent = slow_stub(answer(200, "", &keys.to_string()), Duration::ZERO).await;
        let server = careless(MD5, "").await;
        let variables = [
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", agent.endpoint.as_str()),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "ticket"),
            // If the machine's role were asked for, that would stay on loopback, too.
            ("AWS_METADATA_ENDPOINT", server.endpoint.as_str()),
        ];

        let cloud = open("s3://name", &server.endpoint, &variables);
        for _ in 0..2 {
            cloud.put(KEY, content()).await.unwrap();
        }
        assert_eq!(server.count("Credential=of-task/"), 2);
        assert_eq!(agent.count("authorization: ticket") > 1, is_renewed);
    }
}

fn identity_service(head: &str, body: &[u8]) -> String {
    let granted = match head.split(' ').nth(1).unwrap() {
        "/subject" if head.contains("x-role: me") => json!({"id": "outside"}),
        "/exchange" if body.ends_with(b"&subject_token=outside") => json!({"access_token": "pool", "expires_in": 3600}),
        "/impersonate" if head.contains("Bearer pool") => {
            json!({"accessToken": "account", "expireTime": "2999-01-01T00:00:00Z"})
        }
        _ => return answer(403, "", ""),
    };
    answer(200, "", &granted.to_string())
}

#[tokio::test]
async fn an_external_account_is_exchanged_for_a_token_of_google() {
    let folder = tempfile::tempdir().unwrap();
    let token_file = folder.path().join("token");
    let account_file = folder.path().join("account.json");
    fs::write(&token_file, "outside\n").unwrap();

    let service = stub(Duration::ZERO, identity_service).await.endpoint;
    let server = careless(MD5, "").await;
    let put = |source, impersonation_url: Option<String>| {
        let account = json!({
            "type": "external_account",
            "audience": "pool",
            "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
            "token_url": format!("{service}/exchange"),
            "service_account_impersonation_url": impersonation_url,
            "credential_source": source,
        });
        fs::write(&account_file, account.to_string()).unwrap();
        let variables = [("GOOGLE_APPLICATION_CREDENTIALS", account_file.to_str().unwrap())];
        open("gs://name", &server.endpoint, &variables).put(KEY, content())
    };

    put(json!({"file": token_file}), None).await.unwrap();
    assert_eq!(server.count("Bearer pool"), 1);

    let format = json!({"type": "json", "subject_token_field_name": "id"});
    let source = json!({"url": format!("{service}/subject"), "headers": {"X-Role": "me"}, "format": format});
    put(source, Some(format!("{service}/impersonate"))).await.unwrap();
    assert_eq!(server.count("Bearer account"), 1);

    let error = put(json!({"executable": {}}), None).await.unwrap_err();
    assert!(error.to_string().contains("credential_source"), "{error}");
}

#[test]
fn the_name_of_the_bucket_can_go_into_the_host_name() {
    let endpoint = |style: &str, server: &str| {
        let mut settings = Settings::default();
        settings.set("ottla.bucket.endpoint", server, Origin::Ottla);
        settings.set("ottla.bucket.addressing.style", style, Origin::Ottla);
        let location = Location::parse("s3://name/prefix", &BrokerConfig::new(settings).unwrap());
        let Ok(Location::Server(address)) = location else { panic!("no server") };
        address.s3_endpoint().map(Option::unwrap)
    };
    assert_eq!(endpoint("auto", "https://localhost:9").unwrap(), "https://localhost:9");
    assert_eq!(endpoint("virtual", "https://localhost:9/").unwrap(), "https://name.localhost:9");
    assert!(endpoint("virtual", "http://127.0.0.1:9").is_err() && endpoint("virtual", "http://[::1]").is_err());
}
