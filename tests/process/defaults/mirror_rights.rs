//! Tests of the rights that a mirror gives and takes.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::Value;

use crate::broker::Broker;
use crate::console::{consume, run};
use crate::mirror::{Sites, lines, write};
use crate::program::ask;
use crate::waiting::{LONG_PATIENCE, wait_until};

const SUPER: [&str; 2] = ["--super-users", "User:ANONYMOUS"];
const REFUSAL: &str = "run 'hutong acl enable' at the target, or accept that with --no-acls";

/// Both clusters have their ACLs on.
fn closed(topics: &[&str]) -> Sites {
    let sites = Sites::with_flags(topics, &SUPER);
    acl(&sites.source, &["enable"]);
    acl(&sites.target, &["enable"]);
    sites
}

fn acl(broker: &Broker, commands: &[&str]) {
    commands.iter().for_each(|command| drop(run(&broker.address(), &format!("acl {command}"))));
}

/// Each ACL as `+user name` or `-user name`, with `..` behind a prefix.
fn listed(broker: &Broker) -> String {
    let all: Vec<Value> = serde_json::from_str(&run(&broker.address(), "acl list --json")).unwrap();
    let mut all = Vec::from_iter(all.iter().map(|acl| {
        let sign = if acl["permission"] == "ALLOW" { '+' } else { '-' };
        let [user, name] = ["principal", "name"].map(|field| acl[field].as_str().unwrap());
        let rest = if acl["pattern"] == "PREFIXED" { ".." } else { "" };
        format!("{sign}{} {name}{rest}", user.trim_start_matches("User:"))
    }));
    all.sort();
    all.join(", ")
}

/// Runs a new mirror until it has been through the ACLs. Returns what it has said.
fn follow(sites: &Sites, options: &str) -> String {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    // Quotas are copied after the ACLs.
    let user = format!("run-{}-", RUNS.fetch_add(1, Ordering::Relaxed));
    run(&sites.source.address(), &format!("quota set --for-user {user} --producer-byte-rate 7MiB"));
    let mirror = sites.start(options);
    wait_until("the quota is copied", LONG_PATIENCE, || {
        run(&sites.target.address(), "quota list").contains(&user)
    });
    mirror.said()
}

#[test]
fn closed_topics_only_go_into_an_open_cluster_on_request() {
    let mut sites = Sites::with_flags(&["t"], &SUPER);
    acl(&sites.source, &["enable", "allow ANONYMOUS all --topic *"]);
    for may_list_acls in [true, false] {
        if !may_list_acls {
            sites.source.set_flag("--super-users", "User:admin");
            sites.source.stop_and_restart();
            assert!(!ask(&sites.source.address(), "acl list").is_ok());
        }
        for command in ["check", "status", "run", "promote --all"] {
            sites.ask(command).expect(1, REFUSAL);
        }
    }
    assert!(!ask(&sites.target.address(), "topic describe t").is_ok());
    sites.ask("check --no-acls").ok();
    let _mirror = sites.start("--no-acls");
    sites.wait_until_equal("t");
    sites.ask("promote --all").expect(0, "promoted 1 topic");
}

#[test]
fn a_running_mirror_waits_while_only_the_source_has_acls() {
    let sites = Sites::with_flags(&["t"], &SUPER);
    let west = sites.target.address();
    let mirror = sites.start("");
    sites.wait_until_equal("t");
    acl(&sites.source, &["enable"]);
    write(&sites.source, "t", 10..20);
    write(&sites.source, "new -p 0", 0..10);
    mirror.wait_for_words(REFUSAL);
    assert_eq!(consume(&west, "t --from beginning"), lines(0..10));
    assert!(!ask(&west, "topic describe new").is_ok());
    acl(&sites.target, &["enable"]);
    ["t", "new"].into_iter().for_each(|topic| sites.wait_until_equal(topic));

    drop(mirror);
    let mirror = sites.start("");
    write(&sites.source, "t", 20..30);
    sites.wait_until_equal("t");
    acl(&sites.target, &["disable"]);
    mirror.wait_for_words(REFUSAL);
    write(&sites.source, "t", 30..40);
    sites.ask("status").expect(1, REFUSAL);
    assert_eq!(consume(&west, "t --from beginning"), lines(0..30));
}

#[test]
fn a_mirror_only_removes_what_a_mirror_has_added() {
    let mut sites = closed(&["t"]);
    let rights = ["allow own read --topic t", "allow again read --topic t"];
    acl(&sites.target, &[rights[0], "allow local read --topic t"]);
    acl(&sites.source, &rights);
    acl(&sites.source, &["allow fired read --topic t --group g", "deny banned read --topic t"]);
    let twin = sites.start("");
    follow(&sites, "");
    drop(twin);
    acl(&sites.target, &["remove again --all"]);
    follow(&sites, "");
    acl(&sites.target, &[rights[1]]);

    // A source whose ACLs are off lists none, which removes none.
    acl(&sites.source, &["disable"]);
    follow(&sites, "");
    let all = "+again t, +fired g, +fired t, +local t, +own t, -banned t";
    assert_eq!(listed(&sites.target), all);
    acl(&sites.source, &["enable", "remove banned --all --deny"]);
    acl(&sites.source, &["remove own --all", "remove again --all", "remove fired --all"]);
    sites.target.stop_and_restart();
    sites.ask("status").expect(0, "pending: the source has removed 3 ACLs");
    let said = follow(&sites, "");
    assert!(said.contains("only the source has removed the ACL 'ALLOW User:own"), "{said}");
    assert_eq!(listed(&sites.target), "+again t, +local t, +own t");
    acl(&sites.source, &["allow fired read --topic t"]);
    follow(&sites, "");
    assert_eq!(listed(&sites.target), "+again t, +fired t, +local t, +own t");
}

#[test]
fn an_acl_of_two_sources_goes_when_both_lack_it() {
    let mut sites = closed(&["t"]);
    let mut other = closed(&["u"]).source;
    let mut in_turn = |commands: &[&str]| {
        acl(&sites.source, commands);
        follow(&sites, "");
        std::mem::swap(&mut sites.source, &mut other);
        listed(&sites.target)
    };
    let add = ["deny guest read --topic *"];
    let remove = ["remove guest --all --deny"];
    assert_eq!([in_turn(&add), in_turn(&add), in_turn(&remove)], ["-guest *"; 3]);
    assert_eq!(in_turn(&remove), "");
}

#[test]
fn what_a_promoted_topic_may_need_stays() {
    let sites = closed(&["moved", "t"]);
    acl(&sites.source, &["allow app read --topic moved --topic t --topic * --group g"]);
    let mirror = sites.start("");
    sites.ask("promote moved").ok();
    drop(mirror);
    acl(&sites.source, &["remove app --all"]);
    run(&sites.source.address(), "topic delete moved");
    follow(&sites, "");
    assert_eq!(listed(&sites.target), "+app *, +app g, +app moved");
}

#[test]
fn a_mirror_of_some_topics_allows_nothing_on_others() {
    let sites = closed(&["shop.a", "shop.b", "salaries"]);
    acl(
        &sites.source,
        &[
            "allow one read --topic shop.a --topic salaries",
            "allow prefix read --topic shop. --prefixed",
            "allow star read --topic *",
            "allow admin alter --cluster",
            "deny guest read --topic salaries",
        ],
    );
    sites.ask("check --topics shop.a").expect(0, "is only copied for each topic");
    follow(&sites, "--topics shop.a");
    let of_a = "+one shop.a, +prefix shop.a, +star shop.a, -guest salaries";
    assert_eq!(listed(&sites.target), of_a);

    // The mirror of another topic neither removes these rights nor forgets a removal.
    acl(&sites.target, &["remove prefix --all"]);
    follow(&sites, "--exclude salaries,shop.a");
    follow(&sites, "--topics shop.a");
    let of_both = "+one shop.a, +prefix shop.b, +star shop.a, +star shop.b, -guest salaries";
    assert_eq!(listed(&sites.target), of_both);

    // A promotion knows the mirrors' options without being told.
    acl(&sites.source, &["remove star --all", "allow late read --topic * --topic salaries"]);
    let _mirror = sites.start("--topics shop[.].* --no-acls");
    sites.ask("promote --all").expect(0, "promoted 2 topics");
    let promoted = "+late shop.a, +late shop.b, +one shop.a, +prefix shop.b, -guest salaries";
    assert_eq!(listed(&sites.target), promoted);
}

#[test]
fn a_prefix_within_the_chosen_topics_is_copied_as_it_is() {
    let sites = closed(&["shop.a"]);
    acl(&sites.source, &["allow app read --topic shop. --topic s --prefixed"]);
    follow(&sites, "--topics shop[.].* --exclude test-.*");
    assert_eq!(listed(&sites.target), "+app shop..., +app shop.a");
}
