//! Which broker leads which partition, and which partitions each client uses.

use kafka_protocol::messages::MetadataResponse;

use hutong_client::cluster::Cluster;
use hutong_client::connection::Endpoint;

/// Which partitions a client uses. Clients are spread evenly over the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// All partitions that its broker leads, as for producers.
    All { client: usize },
    /// A part of these partitions that none of the other clients has, as for consumers. There are
    /// `of` clients.
    Part { client: usize, of: usize },
}

/// The leaders of a topic's partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Routes {
    /// For each partition, the broker that leads it.
    leaders: Vec<Option<Endpoint>>,
    /// For each partition, the leader's epoch. It is -1 if the broker doesn't say.
    epochs: Vec<i32>,
}

impl Routes {
    /// A topic of one partition, which this broker leads.
    pub fn to_one(broker: Endpoint) -> Routes {
        Routes { leaders: vec![Some(broker)], epochs: vec![0] }
    }

    /// The leaders that the cluster has just named for one topic. `None` if it doesn't know it.
    pub fn of(cluster: &Cluster, metadata: &MetadataResponse) -> Option<Routes> {
        let partitions =
            &metadata.topics.first().filter(|it| !it.partitions.is_empty())?.partitions;
        let mut leaders = vec![None; partitions.len()];
        let mut epochs = vec![-1; partitions.len()];
        for partition in partitions {
            let number = usize::try_from(partition.partition_index).ok()?;
            *leaders.get_mut(number)? = cluster.dialer(*partition.leader_id).ok().map(|it| it.at);
            epochs[number] = partition.leader_epoch;
        }
        Some(Routes { leaders, epochs })
    }

    /// Whether each partition has a leader.
    pub fn is_complete(&self) -> bool {
        self.leaders.iter().all(Option::is_some)
    }

    /// How many partitions the topic has.
    pub fn partitions(&self) -> usize {
        self.leaders.len()
    }

    /// The broker that leads this partition.
    pub fn leader(&self, partition: u32) -> Option<&Endpoint> {
        self.leaders.get(partition as usize)?.as_ref()
    }

    /// These leaders, but with the leader from `known` where that is newer. A broker that is cut
    /// off from the others still names the old leaders.
    pub fn or_newer(mut self, known: &Routes) -> Routes {
        for partition in 0..self.partitions().min(known.partitions()) {
            if known.epochs[partition] > self.epochs[partition] {
                self.epochs[partition] = known.epochs[partition];
                self.leaders[partition].clone_from(&known.leaders[partition]);
            }
        }
        self
    }

    /// The brokers that lead partitions, each once, in the order of their first partitions.
    pub fn brokers(&self) -> Vec<&Endpoint> {
        let mut brokers: Vec<&Endpoint> = Vec::new();
        for leader in self.leaders.iter().flatten() {
            if !brokers.contains(&leader) {
                brokers.push(leader);
            }
        }
        brokers
    }

    /// The `known` brokers, and behind them all others that lead partitions.
    pub fn and_brokers(&self, known: &[Endpoint]) -> Vec<Endpoint> {
        let others = self.brokers().into_iter().filter(|broker| !known.contains(broker));
        known.iter().chain(others).cloned().collect()
    }

    /// A client's broker, and the partitions that it uses there. `None` if no partition has a
    /// leader.
    pub fn pick(&self, share: Share) -> Option<(Endpoint, Vec<u32>)> {
        let (Share::All { client } | Share::Part { client, .. }) = share;
        let brokers = self.brokers();
        let broker = *brokers.get(client % brokers.len().max(1))?;
        let led = (0..self.partitions() as u32).filter(|it| self.leader(*it) == Some(broker));
        let mine = match share {
            Share::All { .. } => led.collect(),
            Share::Part { of, .. } => {
                let here = of.saturating_sub(client % brokers.len()).div_ceil(brokers.len()).max(1);
                led.skip(client / brokers.len()).step_by(here).collect()
            }
        };
        Some((broker.clone(), mine))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_has_one_consumer_and_all_producers_of_its_broker() {
        let broker = |port| Endpoint { host: "localhost".into(), port };
        for (brokers, partitions, clients) in [(1, 1, 1), (1, 7, 3), (3, 16, 7), (2, 5, 9)] {
            let leaders = (0..partitions).map(|p| Some(broker(p as u16 % brokers))).collect();
            let routes = Routes { leaders, epochs: vec![0; partitions] };
            let mut parts = vec![0; partitions];
            let mut all = vec![0; partitions];
            for client in 0..clients {
                let (at, part) = routes.pick(Share::Part { client, of: clients }).unwrap();
                let whole = routes.pick(Share::All { client }).unwrap();
                assert_eq!(whole.0, at);
                part.iter().for_each(|&p| parts[p as usize] += 1);
                whole.1.iter().for_each(|&p| all[p as usize] += 1);
                assert!(part.iter().all(|p| whole.1.contains(p)));
            }
            assert!(parts.iter().all(|&n| n == 1), "{brokers} {partitions} {clients}: {parts:?}");
            assert!(all.iter().all(|&n| n >= 1));
        }
    }

    #[test]
    fn a_newer_leader_is_not_forgotten_for_an_older_one() {
        let at = |port| Some(Endpoint { host: "localhost".into(), port });
        let known = Routes { leaders: vec![at(1), at(1), None], epochs: vec![3, 3, 4] };
        let told = Routes { leaders: vec![at(2), at(2), at(2)], epochs: vec![2, 4, 3] };
        let expected = Routes { leaders: vec![at(1), at(2), None], epochs: vec![3, 4, 4] };
        assert_eq!(told.or_newer(&known), expected);
    }
}
