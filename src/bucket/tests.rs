//! Tests with a directory, and with a mock of a store on loopback.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::time::SystemTime;

use super::credentials::Setup;
use super::*;

const KEYS: &str = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=SECRET\nAWS_SESSION_TOKEN=SECRET\n\
                    AZURE_STORAGE_CONNECTION_STRING='AccountName=a;SharedAccessSignature=s=SECRET'";
const GOOGLE_KEY: &str =
    r#"{"private_key":"","private_key_id":"","client_email":"","disable_oauth":true}"#;

fn parse(text: &str) -> Result<Address, String> {
    Address::parse(text, &Options::default())
}

fn open(text: &str, env: &str) -> Bucket {
    Bucket::open_with(&parse(text).unwrap(), Variables::of_text("env", env, None)).unwrap()
}

#[track_caller]
fn fails<T: fmt::Debug>(result: Result<T, Failure>, kind: &str, words: &str) {
    let text = format!("{:?}", result.unwrap_err());
    assert!(text.starts_with(kind) && text.contains(words), "{text}");
    assert!(!text.contains("SECRET") && !text.contains('<'), "{text}");
}

/// Starts a mock store whose answer depends on how many requests came before. Returns its URL, and
/// the HTTP headers of the requests that it gets.
fn mock(
    answer: impl Fn(usize) -> (u16, String) + Send + 'static,
) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, heads) = mpsc::channel();
    std::thread::spawn(move || {
        for (number, socket) in listener.incoming().enumerate() {
            let mut socket = BufReader::new(socket.unwrap());
            let mut head = String::new();
            while socket.read_line(&mut head).unwrap() > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            socket
                .read_exact(&mut vec![0; length.map_or(0, |length| length.parse().unwrap())])
                .unwrap();
            let _ = sender.send(head);
            let (status, body) = answer(number);
            let head = format!("connection: close\r\netag: 1\r\ncontent-length: {}", body.len());
            let _ = write!(socket.get_mut(), "HTTP/1.1 {status} X\r\n{head}\r\n\r\n{body}");
        }
    });
    (url, heads)
}

#[test]
fn an_address_is_checked_and_no_secret_in_it_is_repeated() {
    assert_eq!(parse(" S3://b/x/y/?region=r").unwrap().to_string(), "s3://b/x/y");
    let options = Options { endpoint: Some("ftp://x".into()), ..Options::default() };
    for (text, is_ok) in [("az://b", false), ("az://b?endpoint=", true), ("file:///b", true)] {
        assert_eq!(Address::parse(text, &options).is_ok(), is_ok, "{text}");
    }
    assert_eq!(address::endpoint("Host:9/").unwrap(), "https://host:9");
    assert!(parse("file://b").is_err());
    for rest in
        ["", "b/..", "a:SECRET@b", "b?SECRET", "b?endpoint=SECRET@h", "b?credentials=SECRET"]
    {
        assert!(!parse(&format!("s3://{rest}")).unwrap_err().contains("SECRET"));
    }
}

#[test]
fn a_directory_is_a_private_bucket_whose_root_is_never_made() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("root");
    let bucket = open(&format!("file://{}", root.display()), "");
    fails(bucket.put("a/b", Bytes::new()), "Refused", "mount");
    fails(bucket.get("a/b", None), "Refused", "mount");
    fails(bucket.list("a"), "Refused", "mount");
    fails(bucket.delete("a/b"), "Refused", "mount");
    fs::create_dir(&root).unwrap();
    let [old, new] = ["old", "new"].map(|age| root.join(format!(".hutong-partial-{age}")));
    fs::File::create(&old).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    fs::File::create(&new).unwrap();
    bucket.probe(Duration::from_secs(240)).unwrap();
    assert!(!old.exists() && new.exists() && !root.join("probes").exists());
    for name in ["ab", "a/b/c"] {
        bucket.put(name, "12345".into()).unwrap();
    }
    let names =
        |folder| Vec::from_iter(bucket.list(folder).unwrap().into_iter().map(|object| object.name));
    assert_eq!(["", "a/", "x"].map(|folder| names(folder).join(" ")), ["a/b/c ab", "a/b/c", ""]);
    assert_eq!(["a", "ab"].map(|name| root.join(name).metadata().unwrap().mode() & 0o77), [0, 0]);
    fails(bucket.get("ab", Some(4..6)), "Missing", "ends before");
    fails(bucket.get("x", None), "Missing", "root/x");
    fails(bucket.get("../x", None), "Refused", "'..'");
    fs::File::create(root.join("large")).unwrap().set_len((1 << 30) + 1).unwrap();
    fails(bucket.get("large", None), "Refused", "1GiB");
    bucket.delete("x").unwrap();
    assert_eq!(bucket.counts()[0], ("put", Counts { requests: 4, failures: 1, bytes: 16 }));
    let (sender, read) = mpsc::channel();
    bucket.get_then("ab", Some(1..3), move |result| sender.send(result).unwrap());
    drop(bucket);
    assert_eq!(read.recv().unwrap().unwrap(), "23");
}

#[test]
fn only_an_absent_object_is_missing() {
    for (status, code, kind, words) in [
        (404, "NoSuchKey", "Missing", "://b/p/x"),
        (416, "InvalidRange", "Missing", "ends before"),
        (404, "NoSuchBucket", "Refused", "create the bucket"),
        (404, "", "Refused", "--bucket-endpoint"),
        (403, "AccessDenied", "Refused", "check the keys"),
        (403, "SecondLevelDomainForbidden", "Refused", "virtual-host"),
        (403, "InvalidObjectState", "Refused", "archive class"),
        (
            400,
            "InvalidRequest</Code><Message>with Object Lock parameters",
            "Refused",
            "Object Lock",
        ),
        (301, "PermanentRedirect", "Refused", "--bucket-region far-1"),
    ] {
        let body = format!("<Code>{code}</Code><Region>far-1</Region><Token>SECRET</Token>");
        let (url, heads) = mock(move |_| (status, body.clone()));
        for scheme in ["s3", "az"] {
            let bucket = open(&format!("{scheme}://b/p?endpoint={url}"), KEYS);
            fails(bucket.get("x", None), kind, words);
            fails(bucket.list(""), "Refused", "can't list");
            assert_eq!(bucket.delete("x").is_ok(), kind == "Missing");
            assert!(heads.try_iter().nth(2).unwrap().starts_with("DELETE /b/p/x"));
        }
    }
}

#[test]
fn google_tells_an_absent_object_too() {
    let key = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::write(&key, GOOGLE_KEY).unwrap();
    let (url, _) = mock(|_| (404, "<Code>NoSuchKey</Code>".into()));
    let env = format!("GOOGLE_APPLICATION_CREDENTIALS={}", key.display());
    let bucket = open(&format!("gs://a-b_c.d?endpoint={url}"), &env);
    fails(bucket.get("x", None), "Missing", "gs://a-b_c.d/x");
    fs::write(&key, "\"SECRET\"").unwrap();
    fails(bucket.get("x", None), "Refused", "service account");
}

#[test]
fn a_get_is_repeated_and_a_put_is_not() {
    let (url, heads) = mock(|number| (if number < 2 { 503 } else { 200 }, "yes".into()));
    let bucket = open(&format!("s3://b?endpoint={url}"), KEYS);
    fails(bucket.put("x", "1".into()), "Busy", "503");
    assert_eq!(heads.try_iter().count(), 1);
    assert_eq!(bucket.get("x", None).unwrap(), "yes");
}

#[test]
fn a_bucket_with_retries_outlasts_a_busy_store_but_repeats_no_put_that_may_go_on() {
    let statuses = [503, 503, 200, 503, 503, 503, 503, 503, 200, 504, 200];
    let (url, _) = mock(move |number| (statuses[number], "yes".into()));
    let bucket = open(&format!("s3://b?endpoint={url}"), KEYS).with_retries();
    bucket.put("x", "1".into()).unwrap();
    assert_eq!(bucket.get("x", None).unwrap(), "yes");
    fails(bucket.put("x", "1".into()), "Away", "504");
}

#[test]
fn foreign_keys_are_left_out_of_a_listing() {
    let rows = ["p//a", "p/b&#39;", "p/../c", "p/d&#x1;", "p/e/", "p/f", "p/g\th"].map(|key| {
        let time = "<LastModified>2001-01-01T00:00:00Z</LastModified>";
        format!("<Contents><Key>{key}</Key><Size>1</Size>{time}</Contents>")
    });
    let page = format!("<ListBucketResult>{}</ListBucketResult>", rows.concat());
    let (url, _) = mock(move |_| (200, page.clone()));
    let listed = open(&format!("s3://b/p?endpoint={url}"), KEYS).list("").unwrap();
    assert_eq!(Vec::from_iter(listed.iter().map(|object| &object.name)), ["b'", "f"]);
}

/// A page of a listing with one object. `end` has the elements that say how the listing goes on.
fn page(scheme: &str, key: &str, end: &str) -> String {
    if scheme == "az" {
        let properties = "<Last-Modified>Mon, 01 Jan 2001 00:00:00 GMT</Last-Modified>\
                          <Content-Length>1</Content-Length><Content-Type>a/b</Content-Type>";
        let blob = format!("<Blob><Name>{key}</Name><Properties>{properties}</Properties></Blob>");
        let start = "\u{feff}<?xml version=\"1.0\"?><EnumerationResults ContainerName=\"b\">";
        return format!("{start}<Blobs>{blob}</Blobs>{end}</EnumerationResults>");
    }
    let time = "<LastModified>2001-01-01T00:00:00Z</LastModified>";
    let object = format!("<Contents><Key>{key}</Key><Size>1</Size>{time}</Contents>");
    format!(
        "<?xml version=\"1.0\"?>\n<ListBucketResult xmlns=\"x\">{end}{object}</ListBucketResult>"
    )
}

/// A page with one object that leads to the page with this token.
fn page_before(scheme: &str, key: &str, token: &str) -> String {
    let end = match scheme {
        "az" => format!("<NextMarker>{token}</NextMarker>"),
        _ => format!(
            "<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>"
        ),
    };
    page(scheme, key, &end)
}

/// Lists a store that answers with these pages, and then repeats the last one.
fn list_pages(scheme: &str, pages: &[&str]) -> Result<Vec<String>, Failure> {
    let key = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::write(&key, GOOGLE_KEY).unwrap();
    let env = format!("{KEYS}\nGOOGLE_APPLICATION_CREDENTIALS={}", key.display());
    let pages = Vec::from_iter(pages.iter().map(|page| page.to_string()));
    let (url, _) = mock(move |number| (200, pages[number.min(pages.len() - 1)].clone()));
    let listed = open(&format!("{scheme}://b?endpoint={url}"), &env).list("")?;
    Ok(listed.into_iter().map(|object| object.name).collect())
}

const ERROR_PAGE: &str = "<Error><Code>InternalError</Code><Message>SECRET</Message></Error>";

#[test]
fn a_listing_follows_its_pages_and_asks_again_for_a_bad_one() {
    for scheme in ["s3", "gs", "az"] {
        let first = page_before(scheme, "a", "1");
        let end =
            if scheme == "az" { "<NextMarker />" } else { "<IsTruncated>false</IsTruncated>" };
        for last in [page(scheme, "b", end), page(scheme, "b", "")] {
            assert_eq!(list_pages(scheme, &[&first, &last]).unwrap(), ["a", "b"], "{last}");
        }
        let last = page(scheme, "b", end);
        assert_eq!(list_pages(scheme, &[&first, ERROR_PAGE, &last]).unwrap(), ["a", "b"]);
        let renamed =
            last.replace("ListBucketResult", "ListObjectsV2Output").replace("false", "False");
        assert_eq!(list_pages(scheme, &[&renamed]).unwrap(), ["b"]);
    }
}

#[test]
fn a_listing_that_is_incomplete_is_a_failure() {
    let check = |scheme: &str, second: &str, words: &str| {
        let listed = list_pages(scheme, &[&page_before(scheme, "a", "1 +="), second]);
        fails(listed, "Away", words);
    };
    // The cases run side by side, since the library pauses before it asks for a page again.
    std::thread::scope(|scope| {
        for scheme in ["s3", "gs", "az"] {
            let whole = page(scheme, "b", "");
            let truncated = "<IsTruncated>true</IsTruncated>";
            let mut cases = vec![
                (ERROR_PAGE.into(), "in place of a page"),
                ("<html><body>Welcome</body></html>".into(), "in place of a page"),
                (page(scheme, "b", ERROR_PAGE), "in place of a page"),
                (String::new(), "cut off"),
                (whole[..whole.rfind('<').unwrap()].into(), "cut off"),
                (page(scheme, "b", truncated), "no token"),
                (page_before(scheme, "b", "1 +="), "names itself"),
                (page_before(scheme, "a", "2"), "repeats its pages"),
            ];
            if scheme != "az" {
                cases.push((page_before(scheme, "b", ""), "no token"));
                cases.push((page(scheme, "b", "<NextMarker>b</NextMarker>"), "no token"));
            }
            for (second, words) in cases {
                scope.spawn(move || check(scheme, &second, words));
            }
        }
    });
}

#[test]
fn a_broken_link_hides_no_claim_from_the_listing_of_a_directory() {
    let root = tempfile::tempdir().unwrap();
    let bucket = open(&format!("file://{}", root.path().display()), "");
    bucket.put("claims/old", "1".into()).unwrap();
    std::os::unix::fs::symlink("unmounted", root.path().join("foreign")).unwrap();
    assert_eq!(bucket.list("").unwrap().len(), 1);
    std::os::unix::fs::symlink("unmounted", root.path().join("claims/new")).unwrap();
    fails(bucket.list("claims"), "Away", "claims/new is a broken link");
}

#[test]
fn a_directory_that_is_replaced_during_its_listing_is_a_failure() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("root");
    fs::create_dir_all(root.join("claims")).unwrap();
    // With one thread, the file operations run in the order in which they were begun.
    let runtime = Builder::new_current_thread().max_blocking_threads(1).enable_all().build();
    let runtime = runtime.unwrap();
    let directory = Directory::new(&root);
    let unmount = move || {
        fs::rename(&root, root.with_file_name("unmounted")).unwrap();
        fs::create_dir(&root).unwrap();
    };
    let listed = runtime.block_on(async {
        let (resume, held) = mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || held.recv());
        let mut listing = std::pin::pin!(directory.list(""));
        assert!(futures_lite::future::poll_once(&mut listing).await.is_none());
        tokio::task::spawn_blocking(unmount);
        drop(resume);
        listing.await
    });
    fails(listed, "Away", "unmounted or replaced");
}

/// Requests must do without conditional headers, a signed `Accept-Encoding` and bulk deletes, since
/// Google's S3 API refuses or ignores them.
#[test]
fn requests_are_plain_and_a_range_that_is_ignored_is_a_failure() {
    let (url, heads) = mock(|_| (200, "ton".into()));
    let bucket = open(&format!("s3://b?endpoint={url}"), KEYS);
    bucket.put("x", "hutong".into()).and(bucket.get("x", None)).and(bucket.delete("x")).unwrap();
    for (head, line) in heads.try_iter().zip(["PUT /b/x ", "GET /b/x ", "DELETE /b/x "]) {
        let is_plain = !head.contains("accept-encoding") && !head.contains("\nif-");
        assert!(head.starts_with(line) && is_plain, "{head}");
    }
    // The mock's response has no Content-Range header, so its body could be any part of the object.
    fails(bucket.get("x", Some(2..5)), "Away", "unusable");
}

#[test]
fn a_store_that_hangs_or_is_down_is_away() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let bucket = open(&format!("s3://b?endpoint=http://{}", silent.local_addr().unwrap()), KEYS);
    fails(bucket.probe(Duration::from_millis(50)), "Away", "can't put s3://b/probes/");
    std::thread::spawn(move || silent.incoming().for_each(drop));
    fails(bucket.put("x", "1".into()), "Away", "can't be reached");
}

#[test]
fn a_file_of_keys_is_read_anew_in_each_form() {
    let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    let (url, heads) = mock(|_| (200, String::new()));
    let bucket = open(&format!("s3://b?endpoint={url}&credentials=file:{}", file.display()), KEYS);
    fails(bucket.delete("x"), "Refused", "has no AWS_ACCESS_KEY_ID");
    let texts = [
        "\u{feff}[default]\r\naws_access_key_id = k0 # new\r\naws_secret_access_key = s\r\n\
         [other]\r\naws_access_key_id = no\r\n",
        "# keys\nexport AWS_ACCESS_KEY_ID=\"k1\"\nexport AWS_SECRET_ACCESS_KEY='s'",
        "\u{feff}Access key ID,Secret access key\r\nk2,s\r\n",
        "[only]\naws_access_key_id=k3\naws_secret_access_key=s",
    ];
    for (number, text) in texts.iter().enumerate() {
        fs::write(&file, text).unwrap();
        bucket.delete("x").unwrap();
        assert!(heads.recv().unwrap().contains(&format!("Credential=k{number}/")), "{text}");
    }
}

#[test]
fn keys_that_expire_are_renewed_with_the_newest_token() {
    let xml = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>k#</AccessKeyId>\
               <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>\
               2001-01-01T00:00:00Z</Expiration></Credentials>\
               </AssumeRoleWithWebIdentityResult></R>";
    let json = r#"{"AccessKeyId":"k#","SecretAccessKey":"s","Token":"t",
                   "Expiration":"2001-01-01T00:00:00Z"}"#;
    for (source, keys) in [("web-identity", xml), ("container", json)] {
        let token = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let (issuer, asked) = mock(move |number| match number {
            ..2 => (200, keys.replace('#', &number.to_string())),
            _ => (404, "<Code>NoSuchKey</Code>".into()),
        });
        let (url, heads) = mock(|_| (200, String::new()));
        let env = format!(
            "{KEYS}\nAWS_ROLE_ARN=r\nAWS_WEB_IDENTITY_TOKEN_FILE={0}\nAWS_ENDPOINT_URL_STS={issuer}
             AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE={0}
             AWS_CONTAINER_CREDENTIALS_FULL_URI={issuer}",
            token.display()
        );
        let bucket = open(&format!("s3://b?endpoint={url}&credentials={source}"), &env);
        for number in 0..2 {
            fs::write(&token, format!("SECRET{number}")).unwrap();
            bucket.delete("x").unwrap();
            assert!(asked.recv().unwrap().contains(&format!("SECRET{number}")));
            assert!(heads.recv().unwrap().contains(&format!("Credential=k{number}/")));
        }
        fails(bucket.get("x", None), "Refused", "asked for credentials");
        fails(bucket.put("x", Bytes::new()), "Refused", "asked for credentials");
    }
}

/// This test only builds clients and sends no request, so it can't reach a cloud's metadata service
/// even if it fails.
#[test]
fn a_source_without_credentials_makes_no_client() {
    let sources = ["env", "file:/dev/null", "web-identity", "container"];
    for (scheme, count) in [("s3", 4), ("gs", 2), ("az", 4)] {
        for source in &sources[..count] {
            let text = format!("{scheme}://b?credentials={source}");
            let Location::Cloud(remote) = parse(&text).unwrap().0 else { panic!("{text}") };
            let env = Variables::of_text("env", "AZURE_STORAGE_ACCOUNT=a\nAWS_ROLE_ARN=r", None);
            assert!(Setup { remote, env, tls: None }.client("").is_err(), "{text}");
        }
    }
}
