//! Applies random files to a node, each over the result of the last one, and kills most runs after
//! one of their steps. After exit code 0, the cluster must be exactly as a plain model says.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{Config, TestRunner};
use toml::{Table, Value};

use super::Shop;
use crate::program::{HUTONG, Process};

const KINDS: &[&str] = &["topics", "settings", "users", "acls", "quotas"];

/// One thing that a file or a cluster has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    Partitions { topic: String },
    OfTopic { topic: String, key: String },
    OfGroup { group: String, key: String },
    OfCluster { key: String },
    User { name: String },
    Acl { principal: String, permission: String, operation: String, topic: String },
    Quota { user: String, key: String },
}

type Facts = BTreeMap<Fact, String>;

/// The lines of a file. Values are written as `hutong export` writes them.
fn any_file() -> impl Strategy<Value = String> {
    let maybe = |key: &str, values: &'static [&'static str]| {
        let key = key.to_owned();
        prop::option::of(select(values).prop_map(move |value| format!("{key} = {value}\n")))
            .prop_map(Option::unwrap_or_default)
    };
    let topic = |name: &str| {
        let heading = format!("[topics.{name}]\n");
        let counts = &[2, 2, 2, 2, 3][..];
        let retention = maybe("settings.'retention.ms'", &["'1h'", "'9d'"]);
        let policy = maybe("settings.'cleanup.policy'", &["'delete'", "'compact'"]);
        (select(counts), retention, policy).prop_map(move |(count, retention, policy)| {
            format!("{heading}partitions = {count}\n{retention}{policy}")
        })
    };
    let acl = (select(&["ann", "bob"][..]), select(&["allow", "deny"][..]), "read|write", "a|b");
    let acl = acl.prop_map(|(user, permission, operation, topic)| {
        let right = format!("{permission} = ['{operation}']\ntopic = '{topic}'");
        format!("[[acls]]\nprincipal = 'User:{user}'\n{right}\n")
    });
    let parts = vec![
        maybe("cluster.'log.retention.ms'", &["'2h'", "'5d'"]).boxed(),
        maybe("cluster.'log.cleanup.policy'", &["'delete'", "'compact'"]).boxed(),
        maybe("groups.workers.'hutong.order'", &["'key'"]).boxed(),
        maybe("users.ann.password-file", &["'one'", "'two'"]).boxed(),
        maybe("users.bob.password-file", &["'one'", "'two'"]).boxed(),
        maybe(
            "quotas",
            &[
                "[{ user = 'ann', producer-byte-rate = 9e6 }]",
                "[{ user = 'bob', consumer-byte-rate = 8e6 }]",
            ],
        )
        .boxed(),
        prop::collection::vec(acl, 0..4).prop_map(|acls| acls.concat()).boxed(),
        prop_oneof![topic("a"), topic("b")].boxed(),
        prop::option::of(topic("c")).prop_map(Option::unwrap_or_default).boxed(),
    ];
    parts.prop_map(|parts| parts.concat())
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn entries(table: Option<&Value>) -> Vec<(String, Value)> {
    table.and_then(Value::as_table).cloned().unwrap_or_default().into_iter().collect()
}

fn items(array: Option<&Value>) -> Vec<Value> {
    array.and_then(Value::as_array).cloned().unwrap_or_default()
}

/// Reads a file or an export. A user's value is the name of the file with its password.
fn facts_of(file: &str) -> Facts {
    let file: Table = toml::from_str(file).unwrap();
    let mut facts = Facts::new();
    for (key, value) in entries(file.get("cluster")) {
        facts.insert(Fact::OfCluster { key }, text(&value));
    }
    for (topic, table) in entries(file.get("topics")) {
        for (key, value) in entries(table.get("settings")) {
            facts.insert(Fact::OfTopic { topic: topic.clone(), key }, text(&value));
        }
        facts.insert(Fact::Partitions { topic }, text(&table["partitions"]));
    }
    for (group, table) in entries(file.get("groups")) {
        for (key, value) in entries(Some(&table)) {
            facts.insert(Fact::OfGroup { group: group.clone(), key }, text(&value));
        }
    }
    for (name, table) in entries(file.get("users")) {
        facts.insert(Fact::User { name }, table.get("password-file").map(text).unwrap_or_default());
    }
    for acl in items(file.get("acls")) {
        for permission in ["allow", "deny"] {
            for operation in items(acl.get(permission)).iter().map(text) {
                let principal = text(&acl["principal"]);
                let topic = text(&acl["topic"]);
                let fact = Fact::Acl { principal, permission: permission.into(), operation, topic };
                facts.insert(fact, String::new());
            }
        }
    }
    for quota in items(file.get("quotas")) {
        for (key, rate) in entries(Some(&quota)).into_iter().filter(|(key, _)| key != "user") {
            facts.insert(Fact::Quota { user: text(&quota["user"]), key }, text(&rate));
        }
    }
    facts
}

/// The cluster after a run, as the manual describes it. `None` if the file has a mistake.
fn expected(before: &Facts, file: &Facts, deleted: &[&str]) -> Option<Facts> {
    let has_topic = |topic: &String| file.contains_key(&Fact::Partitions { topic: topic.clone() });
    let kind_of = |fact: &Fact| match fact {
        Fact::OfCluster { key } if key == "hutong.authorizer" || key == "super.users" => None,
        Fact::User { name } if name == "admin" => None,
        Fact::OfTopic { topic, .. } if has_topic(topic) => Some("settings"),
        Fact::Partitions { .. } | Fact::OfTopic { .. } => Some("topics"),
        Fact::OfGroup { .. } | Fact::OfCluster { .. } => Some("settings"),
        Fact::User { .. } => Some("users"),
        Fact::Acl { .. } => Some("acls"),
        Fact::Quota { .. } => Some("quotas"),
    };
    let shrinks = file.iter().any(|(fact, count)| {
        matches!(fact, Fact::Partitions { .. }) && before.get(fact).is_some_and(|old| old > count)
    });
    let mut after = before.clone();
    after.retain(|fact, _| kind_of(fact).is_none_or(|kind| !deleted.contains(&kind)));
    after.extend(file.clone());
    (!shrinks).then_some(after)
}

impl Shop {
    /// All that the cluster has. Of passwords, only those in `known` are tried.
    fn facts(&self, known: &Facts) -> Facts {
        let mut facts = facts_of(&self.run("hutong export").ok());
        for (fact, password) in &mut facts {
            if let (Fact::User { name }, Some(file)) = (fact, known.get(fact))
                && !file.is_empty()
            {
                let login = format!("hutong topic list --user {name} --password-file {file}");
                let both = format!(
                    "for bits in 256 512; do {login} --sasl-mechanism SCRAM-SHA-$bits; done"
                );
                *password = if self.run(&both).is_ok() { file.clone() } else { "another".into() };
            }
        }
        facts
    }

    /// Kills a run as soon as it has printed so many changes.
    fn cut_off(&self, options: &str, changes: usize) {
        let mut command = Command::new(HUTONG);
        command.args(["apply", "next.toml", "--bootstrap", &self.broker.address()]);
        command.args(options.split_whitespace()).current_dir(&self.dir.path);
        command.envs([("HUTONG_USER", "admin"), ("HUTONG_PASSWORD", "pw")]);
        let mut run = Process(command.stdout(Stdio::piped()).spawn().unwrap());
        BufReader::new(run.0.stdout.as_mut().unwrap()).lines().take(changes).for_each(drop);
    }
}

#[test]
fn exit_code_0_means_that_the_cluster_is_as_the_file_says() {
    let shop = Shop::new();
    for password in ["one", "two"] {
        fs::write(shop.dir.path.join(password), password).unwrap();
    }
    let cluster = std::cell::RefCell::new(shop.facts(&Facts::new()));
    // A case depends on those before it, so it can't be shrunk or stored.
    let config =
        Config { cases: 10, max_shrink_iters: 0, failure_persistence: None, ..Config::default() };
    let cases = (any_file(), subsequence(KINDS, 0..=KINDS.len()), prop::option::of(1..8usize));
    let outcome = TestRunner::new(config).run(&cases, |(file, deleted, cut_after)| {
        let options = String::from_iter(deleted.iter().map(|kind| format!(" --delete {kind}")));
        let wanted = expected(&cluster.borrow(), &facts_of(&file), &deleted);
        fs::write(shop.dir.path.join("next.toml"), &file).unwrap();
        if let Some(changes) = cut_after {
            shop.cut_off(&options, changes);
        }
        let mut ran = shop.apply(&file, &options);
        // The last request of the killed run may have taken effect after this run's plan.
        if !ran.is_ok() && cut_after.is_some() {
            ran = shop.apply(&file, &options);
        }
        prop_assert_eq!(ran.is_ok(), wanted.is_some(), "{:?}", ran);
        let wanted = wanted.unwrap_or_else(|| cluster.take());
        prop_assert_eq!(&shop.facts(&wanted), &wanted, "{:?}", ran);
        cluster.replace(wanted);
        Ok(())
    });
    outcome.unwrap();
}
