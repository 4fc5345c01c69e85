//! RabbitMQ: got from conda-forge, and driven by its own PerfTest.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::rig::{now, pause, run, spawn};
use crate::broker::free_ports;
use crate::child::{Process, output_of, pinned};
use crate::kafka::get_jars;

const VERSION: &str = "4.2.5";

/// One node on CPU 0, with its data in the bench's directory.
pub struct RabbitMq {
    server: Process,
    /// Erlang would start this as a daemon, which outlives the bench.
    _port_mapper: Process,
    port: u16,
}

impl RabbitMq {
    /// Gets the server and its client into `folder` unless they are there, and starts the server.
    pub fn start(folder: &Path) -> Result<RabbitMq> {
        let jars = get_jars(&folder.join("perf-test"), include_str!("../../pom-rabbitmq.xml"))?;
        std::os::unix::fs::symlink(jars, "perf-test")?;
        let programs = install(&folder.join(format!("rabbitmq-{VERSION}")))?;
        let ports = free_ports(2)?;
        let here = std::env::current_dir()?;
        let port = ports[0];
        let between_nodes = ports[0] + 1;
        let mapper = ports[1];
        std::os::unix::fs::symlink(programs.join("epmd"), "epmd")?;
        let _port_mapper = spawn(&format!("./epmd -address 127.0.0.1 -port {mapper}"))?;
        let settings = format!(
            "listeners.tcp.default = 127.0.0.1:{port}\n\
             distribution.listener.interface = 127.0.0.1\n"
        );
        fs::write("rabbitmq.conf", settings)?;
        // Threads that spin while they wait would count as work.
        let erlang = "+sbwt none +sbwtdcpu none +sbwtdio none";
        let mut server = Command::new("env");
        server.args([
            format!("PATH={}:{}", programs.display(), std::env::var("PATH")?),
            format!("HOME={}", here.display()),
            format!("ERL_EPMD_PORT={mapper}"),
            format!("RABBITMQ_DIST_PORT={between_nodes}"),
            format!("RABBITMQ_CONFIG_FILE={}/rabbitmq.conf", here.display()),
            format!("RABBITMQ_MNESIA_BASE={}/rabbitmq", here.display()),
            format!("RABBITMQ_LOG_BASE={}/rabbitmq", here.display()),
            format!("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS={erlang}"),
        ]);
        // With the last of these, the script becomes the server instead of its parent.
        server.args(["RABBITMQ_NODENAME=bench@localhost", "RUNNING_UNDER_SYSTEMD=true"]);
        let mut server = pinned("0", server.arg("rabbitmq-server"));
        let mut server = Process::start("RabbitMQ", &mut server, Path::new("rabbitmq.log"))?;
        let began = now();
        while !server.said().contains("completed with") {
            if server.ended().is_some() || now() > began + 120.0 {
                bail!("RabbitMQ did not get ready: {}", server.last_words());
            }
            pause(0.2)?;
        }
        Ok(RabbitMq { server, _port_mapper, port })
    }

    /// Fills a new quorum queue, and lets consumers empty it. Each acknowledges `at_once` records
    /// together. Returns the records for each second of the server's CPU, without the filling.
    pub fn consume(&self, records: u64, consumers: u32, at_once: u32) -> Result<f64> {
        let client = format!(
            "taskset -c 1 java -XX:TieredStopAtLevel=1 -cp perf-test/* com.rabbitmq.perf.PerfTest \
             --uri amqp://127.0.0.1:{} --quorum-queue --queue q{:x}",
            self.port,
            fastrand::u64(..)
        );
        run(&format!("{client} -x 1 -y 0 --size 100 --confirm 1000 --pmessages {records}"))?;
        let before = self.server.cpu_seconds();
        let batches = format!("--qos {at_once} --multi-ack-every {at_once}");
        run(&format!("{client} -x 0 -y {consumers} {batches} --exit-when empty"))?;
        Ok(records as f64 / (self.server.cpu_seconds() - before))
    }
}

/// Returns the folder of its programs.
fn install(folder: &Path) -> Result<PathBuf> {
    let prefix = folder.join("env");
    let complete = folder.join("complete");
    if !complete.exists() {
        eprintln!("getting RabbitMQ {VERSION} with micromamba");
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--override-channels", "--channel", "conda-forge"]);
        create.arg("--prefix").arg(&prefix).arg(format!("rabbitmq-server={VERSION}"));
        output_of(&mut create).context("can't get RabbitMQ")?;
        fs::write(complete, "")?;
    }
    Ok(prefix.join("bin"))
}
