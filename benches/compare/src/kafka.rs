//! Apache Kafka: got with Maven, and started as nodes that are broker and controller at once.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};

use crate::certificate::Certificate;
use crate::child::output_of;
use crate::secured::{ADMIN, PASSWORD, jaas_config};

/// Which Kafka, by the names of artifacts.
const POM: &str = include_str!("../pom.xml");
/// What Kafka's own start scripts give the JVM.
const JVM_OPTIONS: [&str; 9] = [
    "-Xmx1G",
    "-Xms1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
    "-Dlog4j2.level=WARN",
];
/// Any 16 bytes in base64.
const CLUSTER_ID: &str = "aHV0b25nLWNvbXBhcmUtMQ";
/// The oldest that Kafka 4's broker runs on.
const JAVA_MIN: u32 = 17;

/// Kafka's jars.
#[derive(Clone, Debug)]
pub struct Kafka {
    libs: PathBuf,
    pub java: String,
}

impl Kafka {
    /// Looks for Java, and gets the jars unless they are there.
    ///
    /// # Errors
    /// A sentence on what is missing.
    pub fn install(folder: &Path) -> anyhow::Result<Kafka> {
        let java = java_version()?;
        let libs = get_jars(&folder.join(format!("kafka-{}", version())), POM);
        Ok(Kafka { libs: libs.context("can't get Kafka")?, java })
    }

    /// Formats a data directory in `folder`, and says how to start the node on it.
    ///
    /// # Errors
    /// A sentence: Kafka refuses.
    pub fn prepare(&self, folder: &Path, node: &Node) -> anyhow::Result<Command> {
        let properties = folder.join(format!("kafka-{}.properties", node.index));
        let data = folder.join(format!("kafka-{}", node.index));
        fs::write(&properties, node.properties(&data))
            .with_context(|| format!("can't write {}", properties.display()))?;
        let format = ["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c"];
        let mut tool = Command::new("java");
        tool.arg("-cp").arg(self.jars()).args(format).arg(&properties);
        if node.is_secured {
            tool.arg(format!("--add-scram=SCRAM-SHA-256=[name={ADMIN},password={PASSWORD}]"));
        }
        output_of(&mut tool).context("can't format Kafka's directory")?;
        let mut command = Command::new("java");
        command.args(JVM_OPTIONS).arg("-cp").arg(self.jars()).arg("kafka.Kafka").arg(&properties);
        Ok(command)
    }

    /// The class path of the broker and its clients.
    pub fn jars(&self) -> PathBuf {
        self.libs.join("*")
    }
}

/// Gets the jars that a pom.xml names into a folder, unless they are there. Returns where they are.
pub fn get_jars(folder: &Path, pom: &str) -> anyhow::Result<PathBuf> {
    let libs = folder.join("libs");
    let complete = folder.join("complete");
    if fs::read_to_string(&complete).is_ok_and(|known| known == pom) {
        return Ok(libs);
    }
    eprintln!("getting {} with mvn", folder.display());
    // What a broken attempt left behind must not be built upon.
    let _ = fs::remove_dir_all(folder);
    let wrong = || format!("can't write to {}", folder.display());
    fs::create_dir_all(folder).with_context(wrong)?;
    fs::write(folder.join("pom.xml"), pom).with_context(wrong)?;
    output_of(
        Command::new("mvn")
            .args(["--quiet", "--batch-mode", "-Dstyle.color=never", "-f"])
            .arg(folder.join("pom.xml"))
            .arg("dependency:copy-dependencies")
            .arg(format!("-DoutputDirectory={}", libs.display())),
    )?;
    fs::write(complete, pom).with_context(wrong)?;
    Ok(libs)
}

/// The version that the committed pom.xml names.
pub fn version() -> &'static str {
    let rest = POM.split_once("<artifactId>kafka_2.13</artifactId>").map_or("", |(_, rest)| rest);
    let rest = rest.split_once("<version>").map_or("", |(_, rest)| rest);
    rest.split('<').next().unwrap_or_default()
}

/// One node of a cluster.
pub struct Node<'a> {
    pub index: usize,
    /// The port of each node for clients. Its controller has the next one.
    pub ports: &'a [u16],
    /// Whether all logs are flushed, Kafka's own as well. Else a topic can ask for it.
    pub flushes_all: bool,
    pub tls: Option<&'a Certificate>,
    /// Whether clients and other nodes log in, and ACLs are checked. That needs `tls`.
    pub is_secured: bool,
}

impl Node<'_> {
    /// All other settings are Kafka's defaults.
    fn properties(&self, data: &Path) -> String {
        let Node { index, ports, flushes_all, tls, is_secured } = *self;
        let protocol = match (tls, is_secured) {
            (_, true) => "SASL_SSL",
            (Some(_), false) => "SSL",
            (None, false) => "PLAINTEXT",
        };
        let voter = |(id, port): (usize, &u16)| format!("{id}@127.0.0.1:{}", port + 1);
        let voters = ports.iter().enumerate().map(voter).collect::<Vec<_>>().join(",");
        let port = ports[index];
        let controller = ports[index] + 1;
        let nodes = ports.len();
        let majority = ports.len() / 2 + 1;
        // The short delay lets a deleted topic leave the disk before the next load begins.
        let mut text = format!(
            "process.roles=broker,controller\n\
             node.id={index}\n\
             controller.quorum.voters={voters}\n\
             listeners={protocol}://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             advertised.listeners={protocol}://127.0.0.1:{port}\n\
             controller.listener.names=CONTROLLER\n\
             log.dirs={}\n\
             log.segment.delete.delay.ms=500\n\
             min.insync.replicas={majority}\n\
             offsets.topic.replication.factor={nodes}\n\
             transaction.state.log.replication.factor={nodes}\n\
             transaction.state.log.min.isr={majority}\n\
             share.coordinator.state.topic.replication.factor={nodes}\n\
             share.coordinator.state.topic.min.isr={majority}\n",
            data.display()
        );
        if nodes > 1 {
            // The default of 64 KiB holds one packet of the loopback, and TCP then stalls.
            text.push_str("replica.socket.receive.buffer.bytes=-1\n");
        }
        if flushes_all {
            text.push_str("log.flush.interval.messages=1\n");
        }
        if let Some(certificate) = tls {
            // The cipher is the one that Hutong prefers, so that both have the same work.
            text.push_str(&format!(
                "listener.security.protocol.map={protocol}:{protocol},CONTROLLER:PLAINTEXT\n\
                 inter.broker.listener.name={protocol}\n\
                 ssl.cipher.suites=TLS_AES_128_GCM_SHA256\n\
                 ssl.keystore.type=PEM\n\
                 ssl.keystore.location={}\n\
                 ssl.truststore.type=PEM\n\
                 ssl.truststore.location={}\n",
                certificate.key_and_chain(),
                certificate.ca()
            ));
        }
        if is_secured {
            // The controllers only carry metadata. They stay in plain text, and so are anonymous.
            text.push_str(&format!(
                "sasl.enabled.mechanisms=SCRAM-SHA-256\n\
                 sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256\n\
                 listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config={}\n\
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                 super.users=User:{ADMIN};User:ANONYMOUS\n",
                jaas_config(ADMIN)
            ));
        }
        text
    }
}

/// Java's version as it says it.
fn java_version() -> anyhow::Result<String> {
    let output = Command::new("java").arg("-version").output();
    let output = output.context("can't run java: Kafka needs a JDK 17 or later")?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    let version = said.split('"').nth(1).unwrap_or_default().to_owned();
    let major: u32 = version.split('.').next().and_then(|text| text.parse().ok()).unwrap_or(0);
    if major < JAVA_MIN {
        bail!("java is {version}: Kafka needs {JAVA_MIN} or later");
    }
    Ok(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_comes_from_the_pom() {
        assert!(version().starts_with("4."), "{}", version());
    }

    #[test]
    fn only_one_of_the_two_flushes_each_record() {
        let node =
            |flushes_all| Node { index: 0, ports: &[1], flushes_all, tls: None, is_secured: false };
        let [as_it_comes, flushed] = [false, true].map(|it| node(it).properties(Path::new("/d")));
        assert!(!as_it_comes.contains("flush"));
        assert_eq!(flushed, format!("{as_it_comes}log.flush.interval.messages=1\n"));
    }
}
