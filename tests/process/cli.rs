//! Tests the program as people and scripts use it: its help, messages and exit codes.

use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Command, Output};

use hutong_testkit::ClosedPort;

fn hutong(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_hutong")).args(args).output().unwrap()
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// The command must fail with this code, print nothing to standard output, and print one line to
/// standard error.
fn assert_sentence(args: &[&str], code: i32, parts: &[&str]) {
    let output = hutong(args);
    let error = stderr(&output);
    assert_eq!(output.status.code(), Some(code), "{args:?}: {error}");
    assert_eq!(stdout(&output), "", "{args:?}");
    assert!(error.starts_with("hutong: "), "{args:?}: {error}");
    assert_eq!(error.matches('\n').count(), 1, "{args:?}: {error}");
    for part in parts {
        assert!(error.contains(part), "{args:?}: {error}");
    }
}

#[test]
fn a_transaction_is_named_by_its_id_or_by_a_whole_place() {
    for (line, part) in [
        ("abort", "<ID>"),
        ("abort --topic t --partition 0", "--start-offset"),
        ("abort id --start-offset 0", "cannot be used with"),
        ("describe id --partition 0", "cannot be used with"),
        ("list --state open", "Ongoing"),
        ("list --older-than 5", "30s"),
    ] {
        // Nothing can listen at port 0, should a line be accepted.
        let line = format!("transaction {line} --bootstrap 127.0.0.1:0");
        assert_sentence(&line.split(' ').collect::<Vec<_>>(), 2, &[part]);
    }
}

#[test]
fn each_command_has_help_with_examples() {
    let commands: [&[&str]; 26] = [
        &[],
        &["cluster"],
        &["cluster", "status"],
        &["cluster", "config"],
        &["cluster", "config", "list"],
        &["cluster", "config", "set"],
        &["completions"],
        &["produce"],
        &["consume"],
        &["man"],
        &["transaction"],
        &["transaction", "list"],
        &["transaction", "describe"],
        &["transaction", "abort"],
        &["doctor"],
        &["journal"],
        &["journal", "inspect"],
        &["journal", "verify"],
        &["top"],
        &["topic"],
        &["topic", "create"],
        &["topic", "list"],
        &["topic", "describe"],
        &["topic", "alter"],
        &["topic", "trim"],
        &["topic", "delete"],
    ];
    let security = [
        ("user", "create password super list describe delete"),
        ("acl", "allow deny produce consume list remove explain enable disable"),
        ("quota", "set list remove"),
        ("cert", "create-ca create-node create-client show"),
    ];
    let security = security.iter().flat_map(|(of, all)| all.split(' ').map(|it| [*of, it]));
    let security: Vec<[&str; 2]> = security.collect();
    for command in commands.into_iter().chain(security.iter().map(|it| &it[..])) {
        let output = hutong(&[command, &["--help"]].concat());
        assert_eq!(output.status.code(), Some(0), "{command:?}");
        let help = stdout(&output);
        assert!(help.contains("Usage: hutong"), "{command:?}: {help}");
        let example = format!("\n  {}", [&["hutong"], command].concat().join(" "));
        let example = if command == ["completions"] { "hutong completions bash" } else { &example };
        assert!(help.contains(example), "{command:?} has no example: {help}");
        let options = help.find("\nOptions:");
        assert!(help.find("\nExample").is_none_or(|at| Some(at) > options), "{help}");
    }
    assert_eq!(hutong(&["serve", "--help"]).status.code(), Some(0));
}

#[test]
fn the_short_help_of_serve_is_one_screen() {
    let short = stdout(&hutong(&["serve", "-h"]));
    assert!(short.lines().count() <= 24, "{short}");
    assert!(short.lines().all(|line| line.len() <= 80), "{short}");
    for part in ["--dev", "--data-dir", "--listen", "--peers", "--help' has all options"] {
        assert!(short.contains(part), "{part}: {short}");
    }
    let long = stdout(&hutong(&["serve", "--help"]));
    for part in ["--ssl-key", "Private key of that certificate", "Put it on a local disk"] {
        assert!(long.contains(part) && !short.contains(part), "{part}: {long}");
    }
}

#[test]
fn the_habits_of_other_tools_get_a_hint() {
    for (line, hint) in [
        ("cluster config get", "; try 'hutong cluster config list' ("),
        ("quota get", "; try 'hutong quota list' ("),
        ("topic show orders", "; try 'hutong topic list' or 'hutong topic describe' ("),
        ("consume --topic orders", "; leave it out, as in 'hutong consume orders' ("),
        ("consume -t orders", "'hutong consume orders'"),
        ("produce --topic=orders", "'hutong produce orders'"),
        ("topic create --topic orders", "'hutong topic create orders'"),
        ("topic restore --topic orders", "'hutong topic restore BACKUP orders'"),
        ("group describe --group billing", "'hutong group describe billing'"),
        ("consume orders -b 127.0.0.1:0", "is --bootstrap HOST:PORT"),
        ("topic list -b 127.0.0.1:0", "is --bootstrap HOST:PORT"),
        ("--bootstrap-server 127.0.0.1:0 topic list", "--bootstrap HOST:PORT behind"),
        ("serve --bootstrap-server 127.0.0.1:0", "is --listen HOST:PORT"),
        ("top --bootstrap-server 127.0.0.1:0", "'hutong top HOST:PORT'"),
        ("consume orders --xyzzy", "'--xyzzy' found (--help"),
        ("consume orders --untill-end", "'--until-end'"),
        ("topic lsit", "'list'"),
    ] {
        assert_sentence(&Vec::from_iter(line.split(' ')), 2, &[hint]);
    }
}

#[test]
fn the_version_is_told() {
    let output = hutong(&["--version"]);
    let said = stdout(&output);
    let commit = said.strip_prefix(&format!("hutong {}", env!("CARGO_PKG_VERSION"))).unwrap();
    // If the program wasn't built in a clone, the commit is unknown.
    assert!(commit == "\n" || commit.starts_with(" (") && commit.ends_with(")\n"), "{said}");
}

#[test]
fn bad_usage_is_a_sentence_and_code_2() {
    assert_sentence(&["nonsense"], 2, &["nonsense"]);
    assert_sentence(&["topic", "list", "--nonsense"], 2, &["--nonsense"]);
    assert_sentence(&["topic", "create"], 2, &["<NAME>"]);
    assert_sentence(&["topic", "create", "a", "--partitions", "0"], 2, &["--partitions"]);
    assert_sentence(&["topic", "create", "a", "--config", "b"], 2, &["KEY=VALUE"]);
    assert_sentence(&["topic", "list", "--bootstrap", "nowhere"], 2, &["HOST:PORT"]);
    assert_sentence(&["topic", "alter", "a"], 2, &["--config", "--partitions"]);
    assert_sentence(&["topic", "delete"], 2, &["<NAME>"]);
    assert_sentence(&["cluster", "status", "--bootstrap", "a:1,nowhere"], 2, &["HOST:PORT"]);
    assert_sentence(&["completions", "cmd"], 2, &["bash", "fish"]);
    assert_sentence(&["journal", "inspect"], 2, &["<DIR>"]);
    assert_sentence(&["journal", "inspect", "x", "--limit", "1"], 2, &["--entries"]);
    assert_sentence(&["journal", "verify", "/does/not/exist"], 1, &["/does/not/exist"]);
    assert_sentence(&["top", "nowhere"], 2, &["HOST:PORT"]);
    assert_sentence(&["top", "--interval", "0"], 2, &["--interval", "0.1"]);
    assert_sentence(&["doctor", "/does/not/exist"], 2, &["/does/not/exist"]);
}

#[test]
fn mistakes_in_security_commands_are_found_before_connecting() {
    for (line, said) in [
        ("topic list --user ann", "--password-file"),
        ("topic list --command-config /does/not/exist", "/does/not/exist"),
        ("group list --ssl-key ann.key", "--ssl-certificate"),
        ("cluster status --sasl-mechanism GSSAPI", "SCRAM-SHA-256"),
        ("user create ANONYMOUS", "neither"),
        ("user create ann --iterations 1", "4096"),
        ("acl allow ann read", "--topic"),
        ("acl allow ann reed --topic t", "READ, WRITE"),
        ("acl deny ann write --group g", "no operation WRITE"),
        ("acl deny ann all --topic shop*", "--prefixed"),
        ("acl deny ann all --topic t --from gateway", "IP address"),
        ("acl remove ann", "--all"),
        ("quota set --user ann --producer-byte-rate 1MiB", "--for-user"),
        ("quota set --for-user ann", "--producer-byte-rate"),
        ("quota set --default-ip --connection-creation-rate NaN", "above 0"),
        ("cert create-node /does/not/exist --host localhost:9093", "without a port"),
        ("cert create-client /does/not/exist ../ann", "no /"),
        ("cert create-client /does/not/exist ca --force", "isn't 'ca'"),
    ] {
        // If a command connected all the same, it would find no broker here.
        let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let bootstrap = format!("--bootstrap={}", silent.local_addr().unwrap());
        let bootstrap = Some(&*bootstrap).filter(|_| !line.starts_with("cert"));
        assert_sentence(&line.split(' ').chain(bootstrap).collect::<Vec<_>>(), 2, &[said]);
    }
}

#[test]
fn no_command_shows_help_on_standard_error() {
    let output = hutong(&[]);
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr(&output).contains("Usage: hutong"));
}

#[test]
fn an_unreachable_broker_is_named() {
    let closed = ClosedPort::reserve();
    let address = closed.address().to_string();
    for args in [
        ["topic", "list", "--bootstrap", &address].as_slice(),
        &["topic", "describe", "a", "--bootstrap", &address],
        &["topic", "create", "a", "--bootstrap", &address],
        &["topic", "alter", "a", "--partitions", "2", "--bootstrap", &address],
        &["topic", "--bootstrap", &address, "delete", "a"],
        &["cluster", "status", "--bootstrap", &address],
        &["top", &address],
    ] {
        assert_sentence(args, 1, &[&format!("can't reach {address}: "), "refused"]);
    }
}

#[test]
fn completions_are_made_for_each_shell() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = hutong(&["completions", shell]);
        assert_eq!(output.status.code(), Some(0));
        assert!(stdout(&output).contains("doctor"), "{shell}");
    }
}

#[test]
fn a_closed_pipe_is_no_failure() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let output = Command::new(env!("CARGO_BIN_EXE_hutong"))
        .args(["completions", "bash"])
        .stdout(writer)
        .output()
        .unwrap();
    assert_eq!(stderr(&output), "");
    assert_eq!(output.status.code(), Some(0));
}

#[test]
fn the_doctor_speaks_json_and_leaves_nothing_behind() {
    let directory = std::env::temp_dir().join(format!("hutong-doctor-{}", std::process::id()));
    std::fs::create_dir(&directory).unwrap();
    let directory = directory.canonicalize().unwrap();
    let output = hutong(&["doctor", "--json", directory.to_str().unwrap()]);
    // This only works if the directory is empty.
    std::fs::remove_dir(&directory).unwrap();
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let level = report["level"].as_str().unwrap();
    assert_eq!(output.status.code(), Some(i32::from(level == "bad")));
    assert_eq!(report["directory"], directory.to_str().unwrap());
    let checks = report["checks"].as_array().unwrap();
    let find = |name: &str| checks.iter().find(|check| check["name"] == name);
    for name in [
        "kernel.version",
        "program.runtime",
        "kernel.io_uring",
        "limit.memlock",
        "limit.memory",
        "limit.open_files",
        "cpu.layout",
        "cpu.quota",
        "cpu.clock_source",
        "disk.filesystem",
        "disk.space",
        "disk.device",
        "disk.direct_io",
        "disk.fallocate",
        "network.loopback",
        "network.loopback_stream",
    ] {
        let check = find(name).unwrap_or_else(|| panic!("there is no {name}"));
        assert!(["ok", "warn", "bad"].contains(&check["level"].as_str().unwrap()));
        assert!(!check["value"].as_str().unwrap().is_empty());
        assert_eq!(check["advice"].is_null(), check["level"] == "ok", "{check}");
    }
    if level != "bad" {
        for depth in [1, 2, 4, 8, 16, 32] {
            let check = find(&format!("disk.write_4k_dsync_x{depth}")).unwrap();
            assert!(check["data"]["operations"].as_u64().unwrap() > 0);
            assert!(check["data"]["p50_us"].as_f64().unwrap() > 0.0);
        }
    }
}

#[test]
fn a_command_goes_to_the_cluster_that_counts_and_names_the_others() {
    let closed = [(); 3].map(|()| ClosedPort::reserve());
    let [typed, filed, set] = closed.each_ref().map(|port| port.address().to_string());
    // The file is a pipe, which can be read only once.
    let run = |line: &str, variables: &[(&str, &str)], text: &str| {
        let (input, mut pipe) = std::io::pipe().unwrap();
        pipe.write_all(text.as_bytes()).unwrap();
        drop(pipe);
        let mut command = Command::new(env!("CARGO_BIN_EXE_hutong"));
        command.args(line.split(' ')).env_clear().envs(variables.iter().copied());
        stderr(&command.stdin(input).output().unwrap())
    };
    let file = "--command-config /dev/stdin";
    let text = format!("bootstrap.servers={filed}");
    for command in [
        "topic delete t",
        "group list",
        "transaction list",
        "cluster status",
        "user list",
        "acl list",
        "quota list",
        "consume t",
        "produce t /dev/null",
    ] {
        let said = run(&format!("{command} {file}"), &[], &text);
        assert!(said.starts_with(&format!("hutong: can't reach {filed}")), "{command}: {said}");
    }

    let [by_option, by_file, by_variable] = [
        format!("--bootstrap ({typed})"),
        format!("bootstrap.servers in /dev/stdin ({filed})"),
        format!("HUTONG_BOOTSTRAP ({set})"),
    ];
    let both = [("HUTONG_BOOTSTRAP", &*set), ("HUTONG_COMMAND_CONFIG", "/dev/stdin")];
    let counts = |one: &str, other: &str| format!("hutong: {one} counts, and not {other}\n");
    let option = format!("--bootstrap {typed}");
    for (options, variables, note, used) in [
        (&*format!("{option} {file}"), &[][..], counts(&by_option, &by_file), &typed),
        (&option, &both[..1], counts(&by_option, &by_variable), &typed),
        (file, &both[..1], counts(&by_file, &by_variable), &filed),
        ("--timeout 9", &both, counts(&by_variable, &by_file), &set),
        ("--timeout 9", &both[1..], String::new(), &filed),
        (&format!("--bootstrap {filed} {file}"), &[], String::new(), &filed),
    ] {
        for line in [format!("topic {options} list"), format!("topic list {options}")] {
            let said = run(&line, variables, &text);
            assert!(
                said.starts_with(&format!("{note}hutong: can't reach {used}")),
                "{line}: {said}"
            );
        }
    }

    // Only a mistake in addresses that count ends the command. The login is read in any case.
    let line = format!("topic list {file}");
    let wrong = "bootstrap.servers=${KAFKA}";
    assert!(run(&line, &both[..1], wrong).contains("/dev/stdin: bootstrap.servers has"));
    assert!(run(&format!("{line} {option}"), &[], wrong).contains(&format!("reach {typed}")));
    let text = format!("{text}\nsecurity.protocol=SASL_PLAINTEXT");
    assert!(run(&line, &[], &text).contains("has no user"));
    assert!(run("topic list", &both[1..], &text).contains("has no user"));
}
