//! A cluster as production runs it: TLS for clients and between nodes, logins by SCRAM, and ACLs.
//!
//! The tools log in as a super user. The load logs in as another user, whose rights are checked.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::certificate::Certificate;
use crate::child::output_of;
use crate::disk::put;
use crate::tools::Tools;

pub const ADMIN: &str = "admin";
const APPLICATION: &str = "application";
/// The password of both users. The nodes only listen on the loopback.
pub const PASSWORD: &str = "only-for-a-comparison";

/// The files of the certificates and the logins.
pub struct Secured {
    work: PathBuf,
}

impl Secured {
    /// The files below the directory of a run. They needn't exist yet.
    pub fn below(work: &Path) -> Secured {
        Secured { work: work.to_owned() }
    }

    /// Makes the files, except for the certificate that clients see.
    ///
    /// # Errors
    /// A sentence: the files can't be written.
    pub fn create(&self, tools: &Tools) -> anyhow::Result<()> {
        self.of_nodes().create(tools)?;
        put(&self.password_file(), PASSWORD)?;
        let ca = Certificate::below(&self.work).ca();
        [ADMIN, APPLICATION].into_iter().try_for_each(|user| {
            let properties = format!(
                "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={}\n\
                 ssl.truststore.type=PEM\nssl.truststore.location={ca}\n",
                jaas_config(user)
            );
            put(&self.properties_of(user), &properties)
        })
    }

    /// The options with which a tool logs in as the super user.
    pub fn admin_options(&self) -> [String; 2] {
        ["--command-config".into(), self.properties_of(ADMIN).display().to_string()]
    }

    /// The setting with which the Java client logs in.
    pub fn client_setting(&self) -> String {
        format!("load.login={}", self.properties_of(APPLICATION).display())
    }

    /// Adds the options for logins and for the other nodes to the command of a node of Hutong.
    pub fn add_to_hutong(&self, serve: &mut Command) {
        let nodes = self.of_nodes();
        serve.args(["--peer-ca", &nodes.ca(), "--peer-certificate", &nodes.chain()]);
        serve.args(["--peer-key", &nodes.key(), "--bootstrap-user", ADMIN]);
        serve.arg("--bootstrap-password-file").arg(self.password_file());
    }

    /// Makes the load's user, and lets it write and read all topics. `login` leads to the cluster.
    ///
    /// # Errors
    /// The broker refuses.
    pub fn admit_client(&self, tools: &Tools, login: &[String]) -> anyhow::Result<()> {
        let hutong = |words: &str| {
            let mut command = tools.command("hutong");
            command.args(words.split(' ')).args(login);
            command
        };
        let create = format!("user create {APPLICATION} --mechanism SCRAM-SHA-256");
        output_of(hutong(&create).arg("--new-password-file").arg(self.password_file()))?;
        output_of(&mut hutong(&format!("acl produce {APPLICATION} --topic *")))?;
        output_of(&mut hutong(&format!("acl consume {APPLICATION} --topic * --group *"))).map(drop)
    }

    /// Hutong's nodes need a CA of their own.
    fn of_nodes(&self) -> Certificate {
        Certificate::below(&self.work.join("nodes"))
    }

    fn password_file(&self) -> PathBuf {
        self.work.join("password")
    }

    fn properties_of(&self, user: &str) -> PathBuf {
        self.work.join(format!("{user}.properties"))
    }
}

/// A user's login, as Kafka's settings have it.
pub fn jaas_config(user: &str) -> String {
    format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"{user}\" password=\"{PASSWORD}\";"
    )
}
