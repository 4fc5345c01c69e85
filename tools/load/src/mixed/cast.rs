//! The clients of a workload: the consumers of each subscription and the producers of each topic.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::workload::Workload;
use super::{MixedArgs, Topic, send_args};
use crate::consume::{Behind, Reading};
use crate::e2e::{Drain, Journey};
use crate::offsets::End;
use crate::payload::Codec;
use crate::produce::Sending;
use crate::worker::Slot;

/// All clients of a workload.
pub struct Cast {
    /// All consumers, and then all producers.
    pub clients: Vec<Slot>,
    /// One for each topic.
    pub journeys: Vec<Arc<Journey>>,
    /// The backlog, if there is one. `backlog` is its number of records, each counted once for each
    /// subscription.
    pub drain: Option<Arc<Drain>>,
    pub backlog: u64,
}

impl Cast {
    /// The clients of a measured run. All records that are in the topics now, from where consumers
    /// begin, are the backlog.
    ///
    /// # Errors
    /// A message, if a broker can't be asked or the batches can't be made.
    pub fn new(args: &MixedArgs, workload: &Workload, topics: &[Topic]) -> anyhow::Result<Cast> {
        let subscriptions = workload.subscriptions() as u64;
        let mut backlog = 0;
        let mut partitions = 0;
        let mut behind = Vec::new();
        for topic in topics {
            let ends = topic.leaders.offsets(End::End)?;
            let here: Vec<u64> =
                ends.iter().zip(&topic.begin).map(|(end, begin)| (end - begin) as u64).collect();
            backlog += here.iter().sum::<u64>() * subscriptions;
            partitions += here.iter().filter(|&&records| records > 0).count() as u64;
            behind.push(here);
        }
        let drain = (backlog > 0).then(|| Drain::new(partitions * subscriptions));
        let send = send_args(args, workload);
        let run = fastrand::u64(..);
        let mut clients = Vec::new();
        let mut producers = Vec::new();
        let mut journeys = Vec::new();
        for (topic, behind) in topics.iter().zip(&behind) {
            let journey = Journey::new(run, subscriptions, drain.clone());
            let sending = Sending::new(&send, &topic.leaders, Codec::None)?;
            let sending = Sending { journey: Some(journey.clone()), ..sending };
            producers.extend(sending.producers(topic.producers, send.pace()));
            for _ in 0..subscriptions {
                let behind = drain.clone().map(|drain| Behind {
                    partitions: behind.iter().map(|&n| AtomicBool::new(n > 0)).collect(),
                    drain,
                });
                let reading = Reading::new(&args.fetch, &topic.leaders, &topic.begin)?;
                let reading = Reading { behind, journey: Some(journey.clone()), ..reading };
                clients.extend(reading.consumers(topic.consumers));
            }
            journeys.push(journey);
        }
        clients.extend(producers);
        Ok(Cast { clients, journeys, drain, backlog })
    }
}
