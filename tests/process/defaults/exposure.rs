//! Tests of what a node opens to the network and to local users.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::broker::{Broker, Scratch, free_ports};
use crate::disk::paths_below;
use crate::nodes::Nodes;
use crate::program::{Ran, ask, shell, system};
use crate::raw::one_record;
use crate::tls::Ca;
use crate::waiting::{PATIENCE, wait_until};

const SASL: &str = "--listeners SASL_PLAINTEXT://127.0.0.1:{port}";
/// Lets a new node make its data directory although the other one never starts.
const ALONE: &str = "--wait-for-peers=false";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// A password file, which all users share.
struct Logins {
    dir: Scratch,
}

impl Logins {
    fn new() -> Logins {
        let dir = Scratch::new();
        fs::write(dir.path.join("pw"), "pw").unwrap();
        Logins { dir }
    }

    fn file(&self) -> String {
        self.dir.path.join("pw").display().to_string()
    }

    /// The options of a node with these listeners and the first user admin.
    fn flags(&self, listeners: &str) -> String {
        format!("{listeners} --bootstrap-user admin --bootstrap-password-file {}", self.file())
    }

    /// The options for TLS between nodes.
    fn peer_flags(&self) -> String {
        let ca = Ca::new(&self.dir.path, "nodes");
        let own = ca.issue("node");
        let ca = ca.path();
        let certificate = own.certificate;
        let key = own.key;
        format!("--peer-ca {ca} --peer-certificate {certificate} --peer-key {key}")
    }

    fn ask(&self, node: &Broker, user: &str, line: &str) -> Ran {
        ask(&node.address(), &format!("{line} --user {user} --password-file {}", self.file()))
    }

    fn has_acls(&self, node: &Broker) -> bool {
        let line = "acl explain nobody read --topic t";
        !self.ask(node, "admin", line).said().contains("ACLs are off")
    }
}

#[test]
fn a_new_node_is_open_to_other_machines_only_on_request() {
    let dir = Scratch::new();
    for (variables, options) in [
        ("", "--listen 0.0.0.0:9092 --advertise localhost"),
        ("", "--node-id 1 --cluster-id shop --peers 1@192.0.2.1:9092"),
        ("", "--node-id 2 --cluster-id shop --peers 1@127.0.0.1:1024,2@192.0.2.1:9092 --join"),
        ("HUTONG_CONTAINER=1", ""),
        ("HUTONG_CONTAINER=1", "--dev"),
    ] {
        let ran = Ran::of(&mut shell(&format!("{variables} hutong serve {options}"), &dir));
        assert!(ran.expect(2, "--insecure").contains("--bootstrap-user"), "{ran:?}");
        assert_eq!(fs::read_dir(&dir.path).unwrap().count(), 0, "{options} has left files");
    }
}

#[test]
fn a_directory_whose_cluster_never_formed_is_not_made_anew_with_an_open_listener() {
    let mut node =
        Broker::member(0, &[free_ports(1), free_ports(1)]).with_flags(&["--groups", "2", ALONE]);
    node.spawn();
    node.wait_for_line("it serves once a majority", PATIENCE);
    node.kill();
    node.set_flag("--groups", "3");
    node.set_flag("--listeners", "PLAINTEXT://0.0.0.0:{port}");
    node.set_flag("--advertised-listeners", "PLAINTEXT://127.0.0.1:{port}");
    assert!(node.try_start().unwrap_err().contains("say with --insecure"));
}

#[test]
fn an_ordinary_user_of_a_new_cluster_cannot_replace_the_password_of_the_admin() {
    let logins = Logins::new();
    let mut node = Broker::small(2, &words(&logins.flags(SASL)));
    let new_password = format!("--new-password-file {}", logins.file());
    logins.ask(&node, "admin", &format!("user create shop {new_password}")).ok();
    let refused = logins.ask(&node, "shop", &format!("user password admin {new_password}"));
    refused.expect(1, "AUTHORIZATION_FAILED");
    logins.ask(&node, "admin", "acl enable").ok();
    assert!(!node.said().contains("ACLs are off"), "{}", node.said());

    logins.ask(&node, "admin", "acl disable").ok();
    node.kill_and_restart();
    assert!(!logins.has_acls(&node));
}

#[test]
fn all_nodes_of_a_new_cluster_serve_with_acls_on() {
    let logins = Logins::new();
    let flags = format!("{} {}", logins.flags(SASL), logins.peer_flags());
    let nodes = Nodes::start(3, &words(&flags));
    for node in &nodes.all {
        wait_until("the admin logs in", PATIENCE, || {
            logins.ask(node, "admin", "topic list").is_ok()
        });
        assert!(logins.has_acls(node) && !node.said().contains("ACLs are off"));
    }

    // Its next start would be refused, since it would have seen ACLs.
    let mut lax = Broker::member(0, &[free_ports(1), free_ports(1)])
        .with_flags(&words(&flags))
        .with_flags(&[ALONE]);
    lax.set_flag("--peer-security", "accept");
    assert!(lax.try_start().unwrap_err().contains("--peer-security required"));
}

#[test]
fn a_first_start_that_has_failed_leaves_the_cluster_new() {
    let logins = Logins::new();
    let port = free_ports(1);
    let mut node = Broker::member(0, &[port]).with_flags(&words(&logins.flags(SASL)));
    let taken = std::net::TcpListener::bind(node.address()).unwrap();
    assert!(node.try_start().unwrap_err().contains("the port is in use"));
    drop(taken);
    // A child that another test has just forked keeps the port until its `exec`.
    wait_until("it starts", PATIENCE, || node.try_start().is_ok());
    assert!(logins.has_acls(&node));
}

#[test]
fn acls_stay_off_in_an_existing_cluster_and_beside_a_listener_without_a_login() {
    let logins = Logins::new();
    let mut existing = Broker::small(1, &[]);
    existing.kill();
    existing.restart_with_flags(&words(&format!("--no-pin {}", logins.flags(SASL))));
    assert!(!logins.has_acls(&existing));

    let both = format!("{SASL},PLAINTEXT://127.0.0.1:{}", free_ports(1));
    assert!(!logins.has_acls(&Broker::small(1, &words(&logins.flags(&both)))));
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o7777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// The folders and files directly in a directory on which other users have a right.
fn open_entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| mode(path) & 0o007 != 0).collect()
}

#[test]
fn other_users_get_no_rights_in_prepared_directories() {
    let home = Scratch::new();
    let dir = Scratch::new();
    let prepared = ["copy", "backups", "restored"].map(|name| dir.path.join(name));
    let data = home.path.join("data");
    for path in prepared.iter().chain([&data]) {
        fs::create_dir(path).unwrap();
        set_mode(path, 0o755);
    }
    let node = Broker::start_in(home, 2, &["--no-pin", "--segment-bytes", "32MiB"]);
    assert_eq!(node.with_topic("t", 1, &[]).produce("t", 0, one_record(9)), (0, 0));
    let script = format!(
        "umask 022; hutong backup {0} copy; hutong backup {0} new
         hutong cluster backup backups; hutong cluster restore backups restored",
        data.display()
    );
    Ran::of(shell(&script, &dir).env("HUTONG_BOOTSTRAP", node.address())).ok();
    for path in prepared.iter().chain([&data]) {
        assert_eq!((mode(path), open_entries(path)), (0o755, Vec::new()), "{}", path.display());
    }
    assert_eq!(mode(&dir.path.join("new")), 0o750);
}

#[test]
fn a_start_closes_existing_folders_and_keeps_the_rights_of_the_group() {
    let mut node = Broker::small(2, &[]);
    node.stop_cleanly();
    let data = node.data_dir();
    fs::create_dir(data.join("lost+found")).unwrap();
    fs::write(data.join("hutong.json.tmp"), "left by a stop").unwrap();
    paths_below(&data).iter().filter(|path| path.is_file()).for_each(|path| set_mode(path, 0o664));
    for folder in ["", "group-0", "group-1", "lost+found"] {
        set_mode(&data.join(folder), 0o2775);
    }
    node.restart();
    assert_eq!(open_entries(&data), [data.join("lost+found")]);
    let modes = ["", "group-0", "group-1", "hutong.json"].map(|name| mode(&data.join(name)));
    assert_eq!(modes, [0o2775, 0o2770, 0o2770, 0o660]);
}

#[test]
fn the_service_does_not_start_while_its_disk_is_not_mounted() {
    if let Err(why) = system("unshare", &["--map-root-user", "--mount", "true"]) {
        return eprintln!("skipped: {why}");
    }
    let dir = Scratch::new();
    let script = "
        mkdir disk service
        serve='hutong serve --dev --no-page --listen 127.0.0.1:0 --segment-bytes 32MiB \
            --data-dir disk/data'
        starts() {
            : >log; $serve 2>log &
            until grep -q 'hutong ready' log; do kill -0 $!; sleep 0.05; done
            kill $!; wait $!
        }
        export HUTONG_SERVICE_DIR=$PWD/service
        starts
        mount -t tmpfs disk disk; starts; umount -l disk
        timeout 60 $serve || echo \"the old directory: $?\"
        rm -r disk/data
        timeout 60 $serve || echo \"no directory: $?\"
        test ! -e disk/data
        mount -t tmpfs another disk; starts; umount -l disk
        rm service/mount-point; starts";
    fs::write(dir.path.join("script"), script).unwrap();
    let ran = Ran::of(&mut shell("unshare --map-root-user --mount bash -e script", &dir));
    ran.expect(0, "nothing is mounted there now");
    assert_eq!(ran.out, "the old directory: 1\nno directory: 1\n");
}
