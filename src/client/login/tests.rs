//! Properties, options and tokens, without a broker.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::thread::JoinHandle;

use clap::Parser;

use super::{Login, LoginArgs, properties};
use hutong_protocol::security::names::Protocol;

const SASL: &str = "security.protocol=SASL_PLAINTEXT\n";
const BEARER: &str = "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url";

/// A file that is removed when this is dropped.
struct Saved(tempfile::NamedTempFile);

impl Saved {
    fn new(name: &str, bytes: impl AsRef<[u8]>) -> Saved {
        let file = tempfile::NamedTempFile::with_suffix(name).unwrap();
        std::fs::write(&file, bytes).unwrap();
        Saved(file)
    }

    fn path(&self) -> &str {
        self.0.path().to_str().unwrap()
    }
}

fn sasl(text: &str) -> Login {
    Login::from_properties(&format!("{SASL}{text}")).unwrap()
}

fn first_message(login: &Login) -> String {
    String::from_utf8(login.begin().unwrap().1).unwrap()
}

#[test]
fn a_password_is_read_as_java_or_librdkafka_reads_it() {
    let java =
        "sasl.jaas.config = org.apache.kafka.common.security.plain.PlainLoginModule required";
    let rdkafka =
        "# a comment\nacks=all\nSASL.Mechanisms: plain \nsasl.username=ann\nsasl.password";
    for (text, password) in [
        (format!("{java} username=\"ann\" password=\" a;b=c#'\";"), " a;b=c#'"),
        (format!("{java} \\ \n  password = 'pw' \\\n  username=ann ; \n"), "pw"),
        (format!(r#"{java} username=ann password="a\\"\\\\\u00e9";"#), "a\"\\\u{e9}"),
        (format!("{rdkafka}=a\\user=\u{e9}\\\nlinger.ms=5"), "a\\user=\u{e9}\\"),
    ] {
        assert_eq!(first_message(&sasl(&text)), format!("\0ann\0{password}"), "{text}");
    }
}

#[test]
fn mistakes_are_named_and_secrets_are_not() {
    let store = Saved::new("jks", [0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2]);
    let jaas = |rest| format!("{SASL}sasl.jaas.config=Module required username=ann {rest}");
    for (text, said) in [
        ("sasl.password=hunter2".to_owned(), "security.protocol is missing"),
        ("security.protocol=TLS".to_owned(), "SASL_SSL"),
        (format!("{SASL}sasl.mechanism=GSSAPI"), "use one of SCRAM-SHA-256"),
        (format!("{SASL}sasl.password=hunter2"), "has no user"),
        (format!("{SASL}x=\\uhunter2"), "line 2"),
        (jaas(";"), "has no password"),
        (jaas("password=\"hunter2;"), "must have the form"),
        (jaas("password=\u{201c}hunter2\u{201d};"), "must have the form"),
        (jaas("\npassword=hunter2;"), "backslash"),
        (format!("{SASL}{BEARER}="), "file:PATH"),
        (format!("{SASL}{BEARER}=http://127.0.0.1:1"), "clientSecret"),
        ("security.protocol=SSL\nssl.keystore.key=hunter2".to_owned(), "needs its certificate"),
        (format!("security.protocol=SSL\nssl.truststore.location={}", store.path()), "keytool"),
    ] {
        let error = Login::from_properties(&text).unwrap_err().to_string();
        assert!(error.contains(said) && !error.contains("hunter2"), "{text}: {error}");
    }
}

#[test]
fn servers_are_read_as_java_or_librdkafka_reads_them() {
    let read = |text: &str, is_needed| {
        let servers = properties::servers(text, is_needed).map_err(|error| error.to_string())?;
        Ok::<_, String>(
            servers.iter().flatten().map(|server| format!("{server} ")).collect::<String>(),
        )
    };
    for (text, servers) in [
        ("bootstrap.servers = a:1, b:2,", "a:1 b:2 "),
        ("bootstrap.servers: SASL_SSL://a:1,\\\n  [::1]:2", "a:1 [::1]:2 "),
        ("metadata.broker.list=a", "a:9092 "),
        ("#bootstrap.servers=a:1\nacks=all", ""),
    ] {
        assert_eq!(read(text, true).unwrap(), servers, "{text}");
    }
    for value in ["\"a:1\"", "a:1 # staging", "a:1;b:2", "a:1 b:2", "${KAFKA}", "a:99999"] {
        let error = read(&format!("bootstrap.servers={value}"), false).unwrap_err();
        assert!(error.contains("write HOST:PORT"), "{value}: {error}");
    }
    for text in ["bootstrap.servers=", "bootstrap.server=a:1", "spring.kafka.bootstrap-servers=a:1"]
    {
        assert!(read(text, true).unwrap_err().contains("names no cluster"), "{text}");
        assert_eq!(read(text, false).unwrap(), "");
    }
}

#[test]
fn certificates_are_read_from_files_and_from_properties() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = made.cert.pem();
    let key = made.signing_key.serialize_pem();
    let both = Saved::new("pem", format!("{key}{certificate}"));
    let inline = format!("{certificate}{key}").trim().replace('\n', " \\\n  ");
    for (names, value) in [
        ("truststore.location keystore.location", both.path()),
        ("ca.location certificate.location key.location", both.path()),
        ("truststore.certificates keystore.certificate.chain keystore.key", &inline),
        ("ca.pem certificate.pem key.pem", &inline),
    ] {
        let lines: String = names.split(' ').map(|name| format!("ssl.{name}={value}\n")).collect();
        let settings = properties::read(&format!("security.protocol=ssl\n{lines}")).unwrap();
        let tls = settings.tls.as_ref().unwrap();
        assert!(tls.ca.is_some() && tls.identity.is_some() && !tls.skips_host_check, "{names}");
        assert_eq!(settings.into_login().unwrap().protocol(), Protocol::Ssl);
    }
    for (value, skips) in [("", true), ("none", true), ("HTTPS", false)] {
        let text = format!("security.protocol=SSL\nssl.endpoint.identification.algorithm={value}");
        assert_eq!(properties::read(&text).unwrap().tls.unwrap().skips_host_check, skips);
    }
}

#[test]
fn options_count_before_the_file_and_the_file_before_variables() {
    #[derive(Parser)]
    struct Tool {
        #[command(flatten)]
        login: LoginArgs,
    }
    let text = format!("\u{feff}{SASL}sasl.username=filed\r\nsasl.password=filed\r\n");
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let file = Saved::new("properties", utf16);
    let password = Saved::new("password", "typed\r\n");
    let mounted = Saved::new("mounted", "mounted\n");
    let with_file = |name: &str| (name == "HUTONG_PASSWORD_FILE").then(|| mounted.path().into());
    let variable = |name: &str| match name {
        "HUTONG_USER" | "HUTONG_PASSWORD" => Some("set".into()),
        _ => with_file(name),
    };
    for (options, message) in [
        (&[][..], "\0set\0set"),
        (&["--user", "typed", "--password-file", password.path()], "\0typed\0typed"),
        (&["--command-config", file.path()], "\0filed\0filed"),
        (&["--command-config", file.path(), "--user", "typed"], "\0typed\0set"),
    ] {
        let tool = Tool::parse_from([&["tool", "--sasl-mechanism", "plain"], options].concat());
        let login = tool.login.settings(variable).unwrap().into_login().unwrap();
        assert_eq!(first_message(&login), message);
    }
    let tool = Tool::parse_from(["tool", "--sasl-mechanism", "plain", "--user", "typed"]);
    let login = tool.login.settings(with_file).unwrap().into_login().unwrap();
    assert_eq!(first_message(&login), "\0typed\0mounted");
}

#[test]
fn the_file_of_a_token_is_read_for_each_login() {
    let file = Saved::new("token", "a.b.c\n");
    let login = sasl(&format!("{BEARER}=file://{}\nsasl.oauthbearer.extensions=x=1", file.path()));
    assert_eq!(first_message(&login), "n,,\x01auth=Bearer a.b.c\x01x=1\x01\x01");
    let (mut refused, _) = login.begin().unwrap();
    assert_eq!(refused.step(b"{}"), Ok(Some(vec![1])));
    assert!(refused.step(b"").is_err());
    std::fs::write(&file.0, "{\"access_token\": 1}").unwrap();
    assert!(login.begin().unwrap_err().contains("only a token"));
}

/// An identity provider that gives these answers. Returns its URL, and in the end its requests.
fn provider(answers: &'static [(u16, &str)]) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let url = format!("http://{}/token", listener.local_addr().unwrap());
    let serve = move |(status, body): &(u16, &str)| {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let mut request = String::new();
        while stream.read_line(&mut request).unwrap() > 2 {}
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
        let length = length.unwrap().parse().unwrap();
        stream.by_ref().take(length).read_to_string(&mut request).unwrap();
        let answer = format!("HTTP/1.0 {status} X\r\nConnection: close\r\n\r\n{body}");
        stream.get_mut().write_all(answer.as_bytes()).unwrap();
        request
    };
    (url, std::thread::spawn(move || answers.iter().map(serve).collect()))
}

#[test]
fn the_token_of_a_provider_is_used_while_it_is_fresh() {
    for client in [
        "sasl.jaas.config=Module required clientId=id clientSecret=pw scope=\"a&b\";",
        "sasl.oauthbearer.client.id=id\nsasl.oauthbearer.client.secret=pw\n\
         sasl.oauthbearer.scope=a&b",
    ] {
        let (url, requests) = provider(&[
            (401, ""),
            (200, "<html>"),
            (200, r#"{"access_token": "brief", "expires_in": 0}"#),
            (200, r#"{"access_token": "lasting", "expires_in": 3600}"#),
        ]);
        let login = sasl(&format!("{BEARER}={url}\n{client}"));
        for said in ["401", "no access_token"] {
            let error = login.begin().unwrap_err();
            assert!(error.contains(said), "{error}");
        }
        for token in ["brief", "lasting", "lasting"] {
            assert_eq!(first_message(&login), format!("n,,\x01auth=Bearer {token}\x01\x01"));
        }
        assert!(!format!("{login:?}").contains("lasting"));
        let request = &requests.join().unwrap()[0];
        assert!(request.contains("Basic aWQ6cHc=\r\n"), "{request}");
        assert!(request.ends_with("grant_type=client_credentials&scope=a%26b"), "{request}");
    }
}
