//! Suggests what a user may have meant by the name of a setting that Hutong doesn't have.

use super::setting::{Tables, find};
use super::topic_settings::{default_of_all, stands_for};
use hutong_protocol::model::words::nearest;

/// Names from Kafka's `server.properties`, each with a hint at its counterpart in Hutong.
const OF_KAFKA: [(&[&str], &str); 19] = [
    (&["log.dirs", "log.dir"], "here it is the option data-dir"),
    (&["broker.id"], "here it is the option node-id"),
    (&["broker.rack"], "here it is the option rack"),
    (&["replica.selector.class"], "consumers read in their own rack anyway, so leave it out"),
    (&["port", "host.name"], "here it is the option listen"),
    (&["advertised.host.name", "advertised.port"], "here it is the option advertise"),
    (&["max.connections"], "here it is the option connections-max, for each shard"),
    (&["num.network.threads", "num.io.threads"], "here it is the option shards"),
    (&["log.cleaner.dedupe.buffer.size"], "here it is the option compaction-memory"),
    (&["metric.reporters"], "here it is the option metrics"),
    (&["log.retention.hours", "log.retention.minutes"], "here it is log.retention.ms, such as 7d"),
    (&["log.roll.hours"], "here it is log.roll.ms, such as 7d"),
    (
        &["controller.quorum.voters", "controller.quorum.bootstrap.servers", "zookeeper.connect"],
        "here it is the option peers",
    ),
    (&["process.roles", "controller.listener.names"], "each node has both roles, so leave it out"),
    (
        &["default.replication.factor", "offsets.topic.replication.factor"],
        "there are three replicas, or one on each node, so leave it out",
    ),
    (&["ssl.keystore."], "name PEM files with ssl-certificate and ssl-key"),
    (&["ssl.truststore."], "name a PEM file with ssl-ca"),
    (&["sasl.jaas.config"], "make users with bootstrap-user and 'hutong user create'"),
    (&["inter.broker."], "secure nodes with peer-certificate, peer-key and peer-ca"),
];

/// The advice for a setting of Kafka's brokers that has another name in Hutong.
pub fn instead(name: &str) -> Option<&'static str> {
    // Match these names anywhere, since Kafka puts a prefix before them for a single listener.
    let is_match = |known: &&str| match known.ends_with('.') || known.starts_with("sasl.") {
        true => name.contains(known),
        false => name == *known,
    };
    let of_acls = ["authorizer.class.name", "hutong.authorizer"].contains(&name);
    let found = OF_KAFKA.iter().find(|(names, _)| names.iter().any(is_match));
    found.map(|(_, cure)| *cure).or(of_acls.then_some("turn ACLs on with 'hutong acl enable'"))
}

/// The advice for a user who has written a name that these tables of settings lack.
pub(crate) fn cure(tables: Tables<'_>, name: &str) -> Option<String> {
    let mut others = [stands_for(name), default_of_all(name)].into_iter().flatten();
    if let Some(other) = others.find(|other| find(tables, other).is_ok()) {
        return Some(format!("here it is {other}"));
    }
    let names = tables.iter().copied().flatten().map(|setting| setting.name);
    let near = || nearest(name, names).map(|near| format!("did you mean {near}?"));
    instead(name).map(str::to_owned).or_else(near)
}
