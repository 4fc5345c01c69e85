//! Tests `hutong apply` and `hutong export` against a node with logins.

mod random;

use std::fs;

use crate::broker::{Broker, Scratch};
use crate::nodes::Nodes;
use crate::program::{Ran, first_block, shell};

const DELETE: &str = "--delete topics,settings,users,acls,quotas";

/// A node to which the manual's file was applied.
struct Shop {
    broker: Broker,
    dir: Scratch,
}

impl Shop {
    fn new() -> Shop {
        let dir = Scratch::new();
        fs::write(dir.path.join("pw"), "pw").unwrap();
        let flags = format!(
            "--listeners SASL_PLAINTEXT://127.0.0.1:{{port}} --bootstrap-user admin \
             --bootstrap-password-file {}/pw",
            dir.path.display()
        );
        let shop = Shop { broker: Broker::small(1, &Vec::from_iter(flags.split(' '))), dir };
        // The file turns ACLs on again.
        shop.run("hutong acl disable").ok();
        let ran = shop.run(&first_block("docs/operate/apply.md"));
        ran.expect(0, "8 changes would be made");
        ran.expect(0, "8 changes made");
        shop
    }

    fn run(&self, script: &str) -> Ran {
        let address = self.broker.address();
        let login = [("HUTONG_USER", "admin"), ("HUTONG_PASSWORD", "pw")];
        Ran::of(shell(script, &self.dir).envs(login).env("HUTONG_BOOTSTRAP", address))
    }

    fn apply(&self, text: &str, options: &str) -> Ran {
        fs::write(self.dir.path.join("next.toml"), text).unwrap();
        self.run(&format!("hutong apply next.toml {options}"))
    }

    fn assert_as_at_first(&self) {
        self.run("hutong export | diff - all.toml").ok();
    }
}

#[test]
fn a_file_takes_effect_once_and_deletes_only_when_asked() {
    let shop = Shop::new();
    let as_alice =
        "echo a | hutong produce shop.orders --user alice --password-file alice.password";
    shop.run(as_alice).ok();
    shop.run("hutong topic describe shop.orders").expect(0, "4194304");
    for file in ["shop.toml", "all.toml"] {
        shop.run(&format!("hutong apply {file} {DELETE}")).expect_line(0, "nothing to change");
    }
    let more = "cluster = { message.max.bytes = 2e+06, allow.everyone.if.no.acl.found = false }\n\
                topics.more.settings.cleanup.policy = 'delete, compact'\n\
                topics.'shop.orders'.settings.min.cleanable.dirty.ratio = '0.50'\n\
                groups.more.hutong.paused = 'TRUE'\n\
                users.bob.password-file = 'pw'\n\
                acls = [{ principal = 'bob', deny = ['all'], cluster = true }]\n\
                quotas = [{ default-ip = true, connection-creation-rate = 1000 }]";
    shop.apply(more, "").expect(0, "7 changes made");
    shop.apply(more, "").expect_line(0, "nothing to change");
    shop.run("hutong apply shop.toml").expect_line(0, "nothing to change");
    shop.run(&format!("hutong apply shop.toml {DELETE}")).expect(0, "7 changes made");
    shop.assert_as_at_first();
    shop.run("echo new >alice.password; hutong apply shop.toml").expect(0, "1 change made");
    shop.run(as_alice).ok();
}

#[test]
fn a_file_with_a_mistake_changes_nothing() {
    let shop = Shop::new();
    for (mistake, code, words) in [
        ("topics.z.partition = 3", 2, "line 3: unknown field `partition`"),
        ("topics.z.settings.retention.ms = 'soon'", 2, "retention.ms"),
        ("topics.z.settings.retension.ms = 5", 1, "can't create topic z"),
        ("topics.'a.b' = {}", 2, "differ only"),
        ("topics.'shop.orders'.partitions = 2", 1, "can't have fewer"),
        ("topics.'shop.orders'.replication-factor = 3", 1, "can't change"),
        ("groups.z.hutong.order = 'random'", 1, "can't alter group z"),
        ("[topics.y.z]", 2, "needs quotes"),
        ("cluster.super.users = 'User:admin,User:alice'", 1, "semicolons"),
        ("users.z = {}", 1, "needs a password-file"),
        ("users.z.password-file = 'missing'", 2, "missing"),
        ("acls = [{ principal = 'z', allow = ['write'], group = 'g' }]", 2, "no operation"),
        ("acls = [{ principal = 'z', deny = ['write'] }]", 2, "an ACL needs"),
        ("quotas = [{ user = 'z', connection-creation-rate = 5 }]", 1, "can't set quota"),
    ] {
        let text = format!("cluster.log.retention.ms = '1h'\ntopics.a_b = {{}}\n{mistake}");
        shop.apply(&text, DELETE).expect_line(code, words);
    }
    shop.apply("", "--delete users").expect_line(1, "all would be deleted");
    shop.apply("users.alice = {}", DELETE).expect_line(1, "all would be deleted");
    shop.apply("cluster.super.users = ''", "").expect(0, "that the file lacks stay");
    let promotes = "cluster.super.users = 'User:admin;User:alice'";
    assert!(!shop.apply(promotes, "--delete users --dry-run").ok().contains("delete user"));
    shop.assert_as_at_first();
}

#[test]
fn a_topic_is_never_left_with_a_default_that_the_file_does_not_mean() {
    let shop = Shop::new();
    let text = "cluster.log.retention.ms = '1h'\n\
                topics.'shop.orders'.settings.retention.ms = '3d'\n\
                groups.billing.hutong.order = 'key'";
    assert_eq!(
        shop.apply(text, "--delete settings").ok(),
        "alter topic shop.orders: retention.ms from the default to 3d, max.message.bytes from 4MiB \
         to the default\n\
         alter the cluster: log.retention.ms from 3d to 1h\n\
         2 changes made\n"
    );
}

#[test]
fn acls_are_made_right_before_they_count_again() {
    let shop = Shop::new();
    shop.run("hutong acl disable").ok();
    let text = "cluster.hutong.authorizer = true\n\
                acls = [{ principal = 'bob', allow = ['read'], topic = 'shop.orders' }]";
    let ran = shop.apply(text, "--delete acls");
    let said = ran.ok();
    let verbs = Vec::from_iter(said.lines().filter_map(|line| line.split(' ').next()));
    assert_eq!(verbs, ["add", "delete", "delete", "alter", "4"]);
    assert!(!shop.run("hutong acl list").ok().contains("alice"));
}

#[test]
fn a_star_means_all_names_and_a_prefix_widens_no_other_name() {
    let shop = Shop::new();
    let acl = |resources: &str| {
        format!(
            "acls = [{{ principal = 'alice', allow = ['read'], prefixed = true, {resources} }}]"
        )
    };
    shop.run("hutong topic create other").ok();
    let reads = |topic: &str| {
        let login = "--user alice --password-file alice.password";
        shop.run(&format!("hutong consume {topic} --until-end {login}")).is_ok()
    };
    shop.apply(&acl("topic = 'shop*'"), "").expect_line(2, "letter for letter");
    shop.apply(&acl("topic = ''"), "").expect_line(2, "name");
    shop.apply(&acl("topic = 'shop.', group = '*'"), "--delete acls").ok();
    assert!(reads("shop.orders") && !reads("other"));
    shop.apply(&acl("topic = '*'"), "--delete acls").ok();
    assert!(reads("other"));
    shop.apply(&acl("topic = '*'").replace("true", "false"), "--delete acls")
        .expect_line(0, "nothing to change");
}

#[test]
fn a_password_is_set_for_both_mechanisms_and_may_be_the_own_one() {
    let shop = Shop::new();
    shop.run("hutong user create bob --new-password-file pw --mechanism SCRAM-SHA-512").ok();
    let text = "users.bob.password-file = 'pw'\nusers.admin.password-file = 'alice.password'";
    assert_eq!(
        shop.apply(text, "").ok(),
        "set the password of user bob\nset the password of user admin\n2 changes made\n"
    );
    let again = "HUTONG_PASSWORD=$(<alice.password) hutong apply next.toml";
    shop.run(again).expect_line(0, "nothing to change");
}

#[test]
fn the_file_of_a_rollback_deletes_only_empty_topics() {
    let shop = Shop::new();
    shop.run("hutong topic create empty; echo record | hutong produce used").ok();
    let ran = shop.run("hutong apply shop.toml --delete empty-topics");
    ran.expect(0, "delete topic empty, which is empty\n1 change made");
    ran.expect(0, "topic used stays");
    assert_eq!(shop.run("hutong consume used --until-end").ok(), "record\n");
}

#[test]
fn a_replication_factor_must_hold_for_each_partition() {
    let nodes = Nodes::start(3, &["--groups", "2"]);
    let dir = Scratch::new();
    let run =
        |script: &str| Ran::of(shell(script, &dir).env("HUTONG_BOOTSTRAP", nodes.bootstrap()));
    run("hutong topic create t -p 2 -r 3; seq 3 | hutong produce t -p 1").ok();
    run("hutong export >three.toml; hutong topic move t -p 1 --to-nodes 1").ok();
    run("hutong export >one.toml").expect(0, "more replicas than is exported");
    run("hutong apply one.toml").expect(0, "keep more replicas");
    run("hutong topic list --json | tr -d ' '").expect(0, r#""replication_factor":1"#);

    let cure = "hutong topic move t --replication-factor 3";
    run("hutong apply three.toml").expect_line(1, cure);
    run(cure).ok();
    run("hutong apply three.toml").expect_line(0, "nothing to change");
    assert_eq!(run("hutong consume t --until-end").ok(), "1\n2\n3\n");
}
