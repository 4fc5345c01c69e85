//! Generates the parts of `docs/reference/` that the code knows, and compares them with the pages.
//! With `HUTONG_WRITE_DOCS=1` the pages are written instead.
//!
//! A part stands between `<!-- generated: NAME -->` and `<!-- end -->`. A cell of a table that ends
//! in `<!-- CONSTANT -->` has the value of that limit.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use clap::{Arg, Command};
use hutong_cli::limits::*;
use hutong_client::records::FETCH_DECOMPRESSED_BYTES_MAX;
use hutong_client::registry::limits::*;
use hutong_core::metadata::{
    BalanceMode, BrokerConfig, BrokerFacts, DescribedConfig, ForAllTopics, GroupConfigs,
    TopicConfig,
};
use hutong_core::shard::clients::access::needs::NEEDS;
use hutong_http::records::limits::*;
use hutong_http::registry::limits::*;
use hutong_http::shared::limits::*;
use hutong_http::ui::limits::*;
use hutong_node::config::port_memory::*;
use hutong_node::metrics::METRICS_CLIENTS_MAX;
use hutong_node::metrics::families::FAMILIES;
use hutong_protocol::kafka::api::APIS;
use hutong_protocol::limits::*;
use hutong_protocol::model::release::FeatureLevel;
use hutong_schema::limits::*;
use hutong_schema::registry::limits::*;

const BEGIN: &str = "<!-- generated: ";
const END: &str = "<!-- end -->";

/// Options that many commands have in the same form. They stand once, at the end of `commands.md`.
struct Shared {
    /// The first word of their heading.
    title: &'static str,
    /// A command that has them.
    model: &'static str,
    /// Their long names, with spaces between.
    names: &'static str,
}

const SHARED: [Shared; 12] = [
    Shared { title: "Connection", model: "topic list", names: "bootstrap timeout" },
    Shared { title: "Cluster", model: "cluster status", names: "bootstrap timeout" },
    Shared {
        title: "Login",
        model: "topic list",
        names: "command-config user password-file sasl-mechanism ssl ssl-ca ssl-certificate \
                ssl-key",
    },
    Shared {
        title: "Registry",
        model: "schema list",
        names: "registry registry-password-file registry-same-login registry-ca \
                registry-certificate registry-key",
    },
    Shared {
        title: "Bucket",
        model: "bucket status",
        names: "bucket-endpoint bucket-region bucket-ca bucket-credentials",
    },
    Shared {
        title: "Backup",
        model: "cluster verify",
        names: "before ignore-checksums-file backup",
    },
    Shared { title: "Resource", model: "acl allow", names: "topic group transactional-id cluster" },
    Shared {
        title: "Quota",
        model: "quota list",
        names: "for-user default-user client-id default-client-id ip default-ip",
    },
    Shared { title: "Wait", model: "cluster add", names: "wait" },
    Shared { title: "Schema", model: "schema register", names: "format reference" },
    Shared { title: "Source", model: "mirror run", names: "from from-config" },
    Shared {
        title: "Selection",
        model: "mirror run",
        names: "topics exclude no-groups exclude-groups no-acls no-quotas",
    },
];

#[test]
fn the_reference_says_what_the_code_does() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference");
    let mut outdated = Vec::new();
    for page in ["apis.md", "commands.md", "limits.md", "metrics.md", "settings.md"] {
        let old = fs::read_to_string(folder.join(page)).unwrap();
        assert!(old.contains("<!-- "), "{page} has nothing that is generated");
        let new = with_limits(&with_parts(&old));
        if std::env::var_os("HUTONG_WRITE_DOCS").is_some() {
            fs::write(folder.join(page), new).unwrap();
        } else if new != old {
            outdated.push(page);
        }
    }
    assert!(outdated.is_empty(), "run this test with HUTONG_WRITE_DOCS=1 to update {outdated:?}");
}

fn with_parts(page: &str) -> String {
    let mut pieces = page.split(BEGIN);
    let mut text = pieces.next().unwrap().to_owned();
    for piece in pieces {
        let name = piece.split(' ').next().unwrap();
        let rest = piece.split_once(END).unwrap().1;
        let part = match name {
            "apis" => apis(),
            "commands" => commands(),
            "serve" => serve(),
            "cluster-settings" => settings(cluster_settings(), &topic_settings(true)),
            "group-settings" => {
                let brokers = BrokerConfig::default();
                settings(GroupConfigs::default().describe("", &brokers), &[])
            }
            "topic-settings" => settings(topic_settings(true), &[]),
            "topic-settings-without-effect" => {
                let names = topic_settings(false).into_iter().map(|it| format!("`{}`", it.name));
                names.collect::<Vec<_>>().join(", ") + "\n"
            }
            "metrics" => metrics(),
            _ => panic!("there is no part {name}"),
        };
        text += &format!("{BEGIN}{name} -->\n\n{part}\n{END}{rest}");
    }
    text
}

fn apis() -> String {
    let lines = APIS.iter().zip(&NEEDS).map(|(api, needs)| {
        let last = if api.min == api.max { String::new() } else { format!("-{}", api.max) };
        let resources = [
            ("topic", needs.topic),
            ("consumer group", needs.group),
            ("transactional id", needs.transactional_id),
            ("cluster", needs.cluster),
        ];
        let rights = resources
            .into_iter()
            .filter_map(|(resource, operation)| Some(format!("{} ({resource})", operation?)));
        let all = Vec::from_iter(rights).join(", ");
        let other = needs.or_cluster.map(|operation| format!(", or {operation} (cluster)"));
        let rights = if all.is_empty() { all } else { format!(": {all}") };
        format!("- **{}** {}{last}{rights}{}\n", api.name, api.min, other.unwrap_or_default())
    });
    lines.collect()
}

/// All commands that do something, with the words that call them.
fn leaves(command: &Command, words: &str) -> Vec<(String, Command)> {
    let shown = command.get_subcommands().filter(|it| !it.is_hide_set());
    let below = |it: &Command| leaves(it, &format!("{words} {}", it.get_name()));
    match command.has_subcommands() {
        true => shown.flat_map(below).collect(),
        false => vec![(words.to_owned(), command.clone())],
    }
}

pub fn all_commands() -> Vec<(String, Command)> {
    let mut program = hutong_cli::command().disable_help_subcommand(true);
    // This gives each command the options of the commands above it.
    program.build();
    leaves(&program, "hutong")
}

fn commands() -> String {
    let all = all_commands();
    let shared = SHARED.map(|shared| (shared.title, shared_lines(&shared, &all)));
    let mut text = String::new();
    for (words, command) in all.iter().filter(|(words, _)| words != "hutong serve") {
        let mut own = options(command.get_arguments());
        let mut links = Vec::new();
        for (title, lines) in &shared {
            if lines.iter().all(|line| own.contains(line)) {
                own.retain(|line| !lines.contains(line));
                links.push(format!("[{0}](#{0}-options)", title.to_lowercase()));
            }
        }
        text += &format!("## `{words}`\n\n{}\n", description(command));
        if !own.is_empty() {
            text += &format!("{}\n", own.concat());
        }
        if !links.is_empty() {
            text += &format!("Shared options: {}.\n\n", links.join(", "));
        }
    }
    let sections = shared.map(|(title, lines)| format!("## {title} options\n\n{}", lines.concat()));
    text + &sections.join("\n")
}

fn shared_lines(shared: &Shared, all: &[(String, Command)]) -> Vec<String> {
    let model = format!("hutong {}", shared.model);
    let (_, command) = all.iter().find(|(words, _)| *words == model).expect(shared.model);
    let find = |name| command.get_arguments().find(|arg| arg.get_long() == Some(name)).expect(name);
    options(shared.names.split(' ').map(find))
}

/// The text of a command's help, without the examples.
fn description(command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
    let without_examples = about.split("\n\nExample").next().unwrap();
    // The help indents a command line by two spaces, and Markdown by four.
    let lines = without_examples.lines().map(|line| match line.starts_with("  ") {
        true => format!("  {line}\n"),
        false => format!("{}\n", plain(line)),
    });
    lines.collect()
}

fn serve() -> String {
    options(hutong_cli::command().find_subcommand("serve").unwrap().get_arguments()).concat()
}

/// A line for each option.
fn options<'a>(args: impl Iterator<Item = &'a Arg>) -> Vec<String> {
    args.filter(|arg| !arg.is_hide_set() && arg.get_id() != "help").map(option).collect()
}

fn option(arg: &Arg) -> String {
    let mut words = Vec::from_iter(arg.get_short().map(|short| format!("-{short},")));
    words.extend(arg.get_long().map(|long| format!("--{long}")));
    let help = arg.get_long_help().or(arg.get_help()).unwrap().to_string();
    let (mut help, mut default) = match help.split_once("[default: ") {
        Some((help, rest)) => (help.to_owned(), rest.trim_end_matches(']').to_owned()),
        None => (help, String::new()),
    };
    // A switch of `serve` may have a value, with which it overrides the file.
    if arg.get_action().takes_values() && !arg.is_require_equals_set() {
        let name = arg.get_value_names().map(|names| names[0].to_string());
        words.push(name.unwrap_or_else(|| arg.get_id().as_str().to_uppercase()));
        let shown = arg.get_default_values().iter().filter(|_| !arg.is_hide_default_value_set());
        default.extend(shown.map(|value| value.to_string_lossy()));
        let values = arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
        let values: Vec<String> = values.map(|value| value.get_name().to_owned()).collect();
        if values.iter().any(|value| !help.contains(value)) {
            help = format!("{}: {}", help.trim_end(), values.join(", "));
        }
    }
    item(&words.join(" "), &default, &help)
}

/// The line of an option or a setting in a list.
fn item(name: &str, default: &str, meaning: &str) -> String {
    let default = match plain(default) {
        default if default.is_empty() => default,
        default => format!(" Default: {default}."),
    };
    format!("- `{name}`: {}.{default}\n", plain(meaning).trim_end_matches('.'))
}

fn cluster_settings() -> Vec<DescribedConfig> {
    let facts = BrokerFacts {
        broker_id: 0,
        advertised_listeners: String::new(),
        data_directory: String::new(),
        num_partitions: 1,
        initial_rebalance_delay_ms: 3000,
        auto_create_topics: true,
        balance: BalanceMode::Leaders,
        ..BrokerFacts::default()
    };
    let mut all = BrokerConfig::default().describe(&facts);
    all.retain(|setting| !setting.read_only);
    all
}

fn topic_settings(has_effect: bool) -> Vec<DescribedConfig> {
    let for_all = ForAllTopics { level: FeatureLevel::NEWEST, defaults: &BTreeMap::new() };
    let mut all = TopicConfig::default().describe(for_all);
    all.retain(|it| it.documentation.starts_with("Accepted for compatibility") != has_effect);
    all
}

/// A setting that is described like one in `of_topics` only points to that one.
fn settings(mut all: Vec<DescribedConfig>, of_topics: &[DescribedConfig]) -> String {
    all.sort_by_key(|setting| setting.name);
    let lines = all.iter().map(|setting| {
        let same = of_topics.iter().find(|other| other.documentation == setting.documentation);
        let pointer = same.map(|other| format!("As `{}` of a topic, for all topics", other.name));
        item(setting.name, &setting.value, pointer.as_deref().unwrap_or(setting.documentation))
    });
    lines.collect()
}

fn metrics() -> String {
    let lines = FAMILIES.iter().map(|family| {
        let labels = String::from_iter(family.labels.iter().map(|label| format!(", `{label}`")));
        format!("- `{}` ({}{labels}): {}\n", family.name, family.kind.name(), family.help)
    });
    lines.collect()
}

fn with_limits(page: &str) -> String {
    let fill = |cell: &str| {
        let named = cell.strip_suffix(" --> ").and_then(|cell| cell.split_once("<!-- "));
        named.map_or(cell.to_owned(), |(_, name)| format!(" {} <!-- {name} --> ", limit(name)))
    };
    let line = |line: &str| line.split('|').map(fill).collect::<Vec<_>>().join("|") + "\n";
    page.lines().map(line).collect()
}

fn limit(name: &str) -> String {
    macro_rules! value_of {
        ($($constant:ident)*) => {
            match name {
                $(stringify!($constant) => $constant.to_string(),)*
                _ => panic!("add {name} to this list"),
            }
        };
    }
    let digits = value_of! {
        ABORTED_TRANSACTIONS_MAX ACLS_BYTES_MAX ACLS_MAX ACLS_PER_CHANGE_MAX
        CHECKPOINT_JOURNAL_BYTES CLASSIC_PROTOCOLS_MAX COMMIT_METADATA_BYTES_MAX
        CONFIGURED_GROUPS_MAX CONNECTION_UNSENT_BYTES_MAX FETCH_DECOMPRESSED_BYTES_MAX
        CONSOLE_QUEUE_BYTES_MAX CONSUMER_GROUPS_BYTES_MAX CONSUMER_GROUPS_MAX
        CONSUMER_GROUP_BATCH_BYTES_MAX CONSUMER_GROUP_BYTES_MAX CONSUMER_GROUP_MEMBERS_MAX
        CONSUMER_GROUP_NAME_BYTES_MAX CONSUMER_GROUP_REGEXES_MAX FETCH_RESPONSE_BYTES_MAX
        FETCH_SESSION_PARTITIONS_MAX FETCH_WAIT_MS_MAX FRAME_BYTES_MAX GIVEN_MEMBER_IDS_MAX
        GROUPS_MAX GROUP_FRAME_BYTES_MAX HANDSHAKE_STEPS_MAX HTTP_JOBS_MAX HTTP_REQUEST_BYTES_MAX
        LONG_POLL_PARTITIONS_MAX NODES_MAX OFFSET_METADATA_CHARS_MAX OPEN_TRANSACTION_PARTS_MAX
        WEB_UI_CLIENTS_MAX WEB_UI_DECOMPRESSED_BYTES_MAX WEB_UI_FIELD_BYTES_MAX WEB_UI_HEADERS_MAX
        WEB_UI_MEMBERS_MAX WEB_UI_PREVIEW_BYTES WEB_UI_RECORD_BYTES_MAX WEB_UI_ROWS_MAX
        WEB_UI_SESSIONS_MAX
        WEB_UI_USER_SESSIONS_MAX PARTITIONS_FRAME_BYTES_MAX PARTITIONS_MAX POST_HEADER_BYTES_MAX
        PRODUCERS_PER_PARTITION_MAX PRODUCE_DECOMPRESSED_BYTES_MAX PROMOTED_TOPICS_MAX QUEUES_MAX
        QUEUE_PLACES_MAX QUEUE_DELAYED_RANGES_MAX QUEUE_DELAYED_RANGE_BYTES QUEUE_UNFINISHED_MAX
        QUOTAS_MAX RACK_BYTES_MAX RECORD_BATCH_BYTES_MAX REQUEST_QUEUE_BYTES_MAX SHARDS_MAX
        SHARD_MAIL_BYTES_FULL SHARD_MAIL_BYTES_MAX SHARD_UNSENT_BYTES_MAX SHARE_ASSIGNED_MAX
        SHARE_GROUPS_MAX SHARE_GROUP_MEMBERS_MAX SHARE_MEMBER_TOPICS_MAX SHARE_SESSIONS_MAX
        SHARE_STARTS_MAX SHARE_SUBSCRIPTIONS_MAX SMALL_FRAME_BYTES_MAX STAGED_OFFSETS_BYTES_MAX
        TLS_FIRST_MESSAGE_BYTES_MAX TLS_MESSAGE_BYTES_MAX TOPIC_PARTITIONS_MAX TOPIC_REGEX_BYTES_MAX
        TOPIC_REGEX_COMPILED_BYTES_MAX TRANSACTIONAL_IDS_MAX TRANSACTIONAL_ID_BYTES_MAX
        TRANSACTION_PARTS_MAX TRASH_PARTITIONS_MAX UNAUTHENTICATED_FRAME_BYTES_MAX
        UNAUTHENTICATED_MAX UNCOMMITTED_BYTES_MAX USERS_MAX WORKER_JOBS_MAX WORKER_WAITING_JOBS_MAX
        HTTP_HEADERS_MAX METRICS_CLIENTS_MAX WEB_UI_CHANGE_BYTES_MAX WEB_UI_LARGE_CHANGES_MAX
        PORT_ADDRESS_CHECKS_MAX REST_BODIES_BYTES_MAX REST_BODY_BYTES_MAX PORT_CLIENTS_MAX
        REST_CURSOR_PARTITIONS_MAX PORT_LOGINS_MAX REST_READS_MAX REST_READ_BYTES_MAX
        REST_RECORDS_MAX COMPARISON_STEPS_MAX CONTENT_DEPTH_MAX CONVERTED_BYTES_MAX
        REGISTRY_BODIES_BYTES_MAX REGISTRY_BODY_BYTES_MAX REGISTRY_BYTES_MAX
        REGISTRY_CACHE_BYTES_MAX REGISTRY_DECISIONS_MAX REGISTRY_ENTRIES_MAX REGISTRY_LIST_BYTES_MAX
        REGISTRY_SUBJECT_BYTES_MAX REGISTRY_SUBJECT_VERSIONS_MAX SCHEMA_BYTES_MAX
        SCHEMA_CACHE_BYTES_MAX SCHEMA_DEPTH_MAX SCHEMA_PARTS_MAX SCHEMA_REFERENCES_MAX
    };
    if !name.contains("BYTES") {
        let groups = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
        return groups.collect::<Vec<_>>().join(",");
    }
    let bytes: f64 = digits.parse().unwrap();
    let units = [("MiB", 1_048_576.0), ("KiB", 1024.0), ("bytes", 1.0)];
    let (unit, size) = units.into_iter().find(|(_, size)| bytes >= *size).unwrap();
    format!("{} {unit}", (bytes / size * 10.0).floor() / 10.0)
}

/// A line of help, of which nothing may be taken for Markdown.
fn plain(text: &str) -> String {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let escape = |text: &str| {
        let marks = ["\\", "*", "<"];
        marks.iter().fold(text.to_owned(), |text, mark| text.replace(mark, &format!("\\{mark}")))
    };
    // Every second part is code already.
    let parts = words.split('`').enumerate();
    let parts = parts.map(|(at, part)| if at % 2 == 0 { escape(part) } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}
