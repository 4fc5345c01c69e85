//! Changes a cluster: sends the change to a node, and then waits until it has taken effect.
//!
//! The change itself is a single entry in group 0's journal, which is accepted or refused at once.
//! Its effects take longer. Groups move to other nodes one member at a time, and accept records all
//! the while.

use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use clap::Args;

use super::found::ClusterState;
use super::query;
use crate::output::{plural, print};
use crate::progress::ProgressLine;
use hutong_client::connection::{ClientError, Endpoint};
use hutong_client::login::Login;
use hutong_client::quorum::Led;
use hutong_core::shard::peers::wire::admin_call::{AdminCall, Change};
use hutong_node::config::peers::Peer;
use hutong_node::net::journal_client::JournalClient;
use hutong_node::net::node_connection::NodeConnection;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ShardId};
use hutong_protocol::model::refusal::{AdminRefusal, RefusalCode};
use hutong_protocol::model::units::seconds;

/// The pause between two checks of the progress, and before a change is repeated.
pub(super) const PAUSE: Duration = Duration::from_millis(500);
/// How often a request to change the cluster's layout is repeated at most, if another change comes
/// between or an election is under way.
const REPEATS_MAX: usize = 10;
/// The codes of the temporary refusals after which a change of the cluster's layout is tried again.
/// Each means that the change had no effect. They occur in a healthy cluster: nodes change the
/// layout themselves when they first meet, and a node can't tell an election from a lost majority
/// before the election is over.
pub(super) const PASSING: &[RefusalCode] =
    &[RefusalCode::LayoutChanged, RefusalCode::NoMajority, RefusalCode::ShardsUnknown];

/// How long to wait for the effects of a change.
#[derive(Clone, Copy, Debug, Args)]
pub struct WaitArgs {
    /// How long to wait until it is done; 0 to return when it is decided, and to look later with
    /// 'hutong cluster status'
    #[arg(long, value_name = "SECONDS", default_value_t = 600,
          value_parser = seconds::<0, 604_800>)]
    pub(super) wait: u64,
}

#[derive(Debug, Args)]
#[command(
    about = "Add a node: it gets a copy of the catalog and its share of the Raft groups",
    long_about = "Add a node: it gets a copy of the catalog and its share of the Raft groups.\n\n\
                  Start it with an empty data directory and --join; it waits until it is added. It \
                  first gets all there is of its groups, without a vote; then it gets its votes, \
                  and those whose places it takes go. Groups that have fewer copies than they \
                  should get one more. The cluster then adds groups for the new shards, so that \
                  new topics use them. Give each node a \
                  number that was never used. Named again with another address, a node has \
                  moved.\n\n\
                  Example, the first on the new host, the second anywhere:\n\n  \
                  hutong serve --node-id 4 --cluster-id c --join \
                  --peers 1@10.0.0.7:9092,2@10.0.0.8:9092,3@10.0.0.9:9092,4@10.0.0.10:9092\n  \
                  hutong cluster add 4@10.0.0.10:9092"
)]
pub struct AddArgs {
    /// The node's number, and where its shard 0 is reached by all others
    #[arg(value_name = "NODE@HOST:PORT")]
    pub(super) node: Peer,
    #[command(flatten)]
    pub(super) wait: WaitArgs,
}

#[derive(Debug, Args)]
#[command(
    about = "Have a node lead nothing, before its host is worked on",
    long_about = "Have a node lead nothing, before its host is worked on.\n\n\
                  Clients go to the new leaders and lose no more than a retry. The node keeps its \
                  copies and its votes, also through a restart, until it is told '--undo'. A node \
                  that is stopped with SIGTERM hands over by itself; draining keeps it from \
                  leading when it is back.\n\n\
                  Examples:\n\n  hutong cluster drain 2\n  hutong cluster drain 2 --undo"
)]
pub struct DrainArgs {
    /// The node's number
    #[arg(value_name = "NODE")]
    node: u32,
    /// It may lead again
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Args)]
#[command(
    about = "Have another of its nodes lead a Raft group",
    long_about = "Have another of its nodes lead a Raft group, from now on.\n\n\
                  Example:\n\n  hutong cluster transfer 5 2"
)]
pub struct TransferArgs {
    /// The Raft group's number
    #[arg(value_name = "GROUP")]
    group: u32,
    /// Its new leader
    #[arg(value_name = "NODE")]
    node: u32,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Args)]
#[command(
    about = "Give more Raft groups to a cluster that has grown",
    long_about = "Give more Raft groups to a cluster that has grown.\n\n\
                  A group is a journal and a leader: as many as nodes times shards, and one for \
                  the catalog, keep all of them busy. A cluster adds these by itself, unless that \
                  is turned off or its disks are too slow. New partitions go where there are \
                  fewest, and 'hutong cluster balance' moves old ones. \
                  A group can't be removed.\n\n\
                  Examples:\n\n  hutong cluster add-groups --dry-run\n  hutong cluster add-groups 2"
)]
pub struct AddGroupsArgs {
    /// How many
    #[arg(value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..),
          required_unless_present = "dry_run")]
    count: Option<u32>,
    /// Change nothing, only say whether the cluster lacks Raft groups, and why it doesn't add them
    #[arg(long, conflicts_with_all = ["count", "replicas"])]
    dry_run: bool,
    /// Copies of each [default: 3, or one on each node if there are fewer]
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    replicas: u16,
    #[command(flatten)]
    wait: WaitArgs,
}

/// The nodes that the commands send their requests to. A command fails if its change is refused, or
/// isn't complete in time.
pub struct Cluster<'a> {
    pub bootstrap: &'a [Endpoint],
    pub timeout: Duration,
    pub login: &'a Login,
}

impl Cluster<'_> {
    /// Runs the command `hutong cluster add`.
    pub fn add(&self, args: &AddArgs) -> anyhow::Result<()> {
        self.check_address(&args.node)?;
        let Peer { node, host, port } = args.node.clone();
        let before = self.query_state().ok().filter(|_| args.wait.wait > 0);
        self.change(Change::Add { node, host, port })?;
        print(&format!("node {node} added; it gets its Raft groups\n"))?;
        let mut good_checks = 0;
        self.wait(&args.wait, "it has its Raft groups", |found| {
            let replicas = found.leaders().flat_map(|(_, led)| &led.replicas);
            let mut own = replicas.filter(|replica| replica.node == node.0 as i32).peekable();
            let has_all =
                own.peek().is_some() && own.all(|replica| replica.votes) && found.has_share(node);
            // The Raft groups of a new node make it a voter at slightly different times. So the
            // node only counts as added when two checks in a row find it a voter in all of them.
            good_checks = if has_all { good_checks + 1 } else { 0 };
            good_checks == 2
        })?;
        if let Some(before) = before {
            self.wait_for_growth(&before)?;
            self.wait_for_handovers_after_add();
        }
        let problems =
            self.query_state().map(|found| super::bucket::problems(&found)).unwrap_or_default();
        for (problem, _) in problems.iter().filter(|(_, nodes)| nodes.contains(&(node.0 as i32))) {
            crate::complain(&format!("node {node}: {problem}"));
        }
        // A new node reaches the others even if they can't reach it, so a wrong address would go
        // unnoticed. It is only a warning, since this machine may lack a route to the nodes'
        // listener.
        if let Err(why) = self.who_is_at(&args.node.host, args.node.port)
            && why
                .root_cause()
                .downcast_ref::<std::io::Error>()
                .is_some_and(|cause| cause.kind() == std::io::ErrorKind::ConnectionRefused)
        {
            crate::complain(&format!(
                "nothing listens at {}: if that address is wrong, add node {node} again with the \
                 right one, or other nodes can't reach it",
                args.node.address()
            ));
        }
        Ok(())
    }

    /// Checks the address of an added node. If a known node is added with another address, it has
    /// moved there. But if it still runs at the old address, the new one is a mistake. It would cut
    /// the node off from the others, so it is refused.
    fn check_address(&self, named: &Peer) -> anyhow::Result<()> {
        let node = named.node;
        let address = named.address();
        let why = match self.who_is_at(&named.host, named.port) {
            Ok(there) if there == (node, ShardId(0)) => return Ok(()),
            Ok((other, shard)) => bail!(
                "node {other}, shard {shard} is at {address}: name the address of shard 0 of node \
                 {node}"
            ),
            Err(why) => why,
        };
        // If no node answers, there is no way to tell whether the added node runs at another
        // address.
        let Ok(found) = self.query_state() else { return Ok(()) };
        let known = found.nodes.iter().find(|known| known.id == node.0 as i32);
        let Some(at) = known.map(|known| &known.address) else { return Ok(()) };
        let client = JournalClient::connect_by(&self.login.dialer(), &at.host, at.port, "");
        let Some(mut client) = client.ok().filter(|client| client.hello().node == node) else {
            return Ok(());
        };
        // This login may be unable to connect to the listener that nodes use among themselves. So
        // the address given for the added node is also accepted if the cluster's layout already has
        // it.
        let placed = client.layout()?.and_then(|mut layout| layout.nodes.remove(&node)?.address);
        if placed == Some((named.host.clone(), named.port)) {
            return Ok(());
        }
        bail!(
            "node {node} runs at {at}, and not at {address}: to move it, stop it, and start it \
             there first ({why:#})"
        )
    }

    /// The node and the shard at an address of the nodes' listener. That listener may be in plain
    /// text although the one of `--bootstrap` isn't.
    fn who_is_at(&self, host: &str, port: u16) -> anyhow::Result<(NodeId, ShardId)> {
        let client = match JournalClient::connect_by(&self.login.dialer(), host, port, "") {
            Err(error) if is_refusal(&error) => {
                JournalClient::connect_by(&Default::default(), host, port, "").or(Err(error))
            }
            client => client,
        }?;
        Ok((client.hello().node, client.hello().shard))
    }

    /// Runs the command `hutong cluster drain`.
    pub fn drain(&self, args: &DrainArgs) -> anyhow::Result<()> {
        let node = NodeId(args.node);
        let lost = self.query_state()?.leaderless();
        self.change(Change::Drain { node, drains: !args.undo })?;
        if args.undo {
            return print(&format!("node {node} may lead Raft groups again\n"));
        }
        print(&format!("draining node {node}\n"))?;
        // A group without other replicas stays on the node.
        let may_stay = |led: &Led| led.replicas.iter().filter(|replica| replica.votes).count() == 1;
        self.wait(&args.wait, "it leads nothing that another could lead", |found| {
            found.leaderless().iter().all(|group| lost.contains(group))
                && found.leaders().all(|(_, led)| led.node != node.0 as i32 || may_stay(led))
        })
    }

    /// Runs the command `hutong cluster transfer`.
    pub fn transfer(&self, args: &TransferArgs) -> anyhow::Result<()> {
        let group = RaftGroupId(args.group);
        let to = NodeId(args.node);
        self.change(Change::Transfer { group, to })?;
        print(&format!("moving the leader of Raft group {group} to node {to}\n"))?;
        self.wait(&args.wait, &format!("node {to} leads Raft group {group}"), |found| {
            found.led_by(to.0 as i32).any(|led| led == group.0 as i32)
        })
    }

    /// Runs the command `hutong cluster add-groups`.
    pub fn add_groups(&self, args: &AddGroupsArgs) -> anyhow::Result<()> {
        let Some(count) = args.count else { return self.show_supply() };
        let before = self.query_state()?.groups.len();
        self.change(Change::AddGroups { count, copies: args.replicas })?;
        let count = count as usize;
        print(&format!("{} more\n", plural(count, "Raft group")))?;
        self.wait(&args.wait, "each has a leader", |found| {
            found.groups.len() >= before + count
                && found.groups[before..].iter().all(|group| group.led.is_some())
        })
    }

    /// Asks for the state of the cluster.
    pub(super) fn query_state(&self) -> anyhow::Result<ClusterState> {
        query::query_state(self.bootstrap, self.timeout, self.login)
    }

    /// Connects and logs in to a node over the nodes' own protocol, as an admin client, which
    /// is no node.
    pub(super) fn open(&self, at: &Endpoint) -> anyhow::Result<NodeConnection> {
        NodeConnection::open_by(&self.login.dialer(), &at.host, at.port, "", self.timeout)
            .map_err(|error| self.login.explain(at, error))
    }

    /// Asks a node to change the cluster's layout, and tries again after a temporary refusal.
    pub(super) fn change(&self, change: Change) -> anyhow::Result<()> {
        self.ask_patiently(&AdminCall::Change(change)).map(drop)
    }

    /// Sends a request, and tries again after a temporary refusal.
    pub(super) fn ask_patiently(&self, question: &AdminCall) -> anyhow::Result<Vec<u8>> {
        repeated(PAUSE, PASSING, || self.ask(question))
    }

    /// Sends a request to the first bootstrap node that answers, and is still in the cluster.
    fn ask(&self, question: &AdminCall) -> anyhow::Result<Vec<u8>> {
        let mut problem = anyhow!("no node was named");
        for at in self.bootstrap {
            match self.open(at).and_then(|mut node| node.admin_call(question.clone())) {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(refusal)) if refusal.code == RefusalCode::HasLeft => {
                    problem = refusal.into()
                }
                Ok(Err(refusal)) => return Err(refusal.into()),
                Err(_) if is_refusal(&problem) => {}
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }

    /// Waits until `is_so` is true for the cluster.
    pub(super) fn wait(
        &self,
        args: &WaitArgs,
        what: &str,
        mut is_so: impl FnMut(&ClusterState) -> bool,
    ) -> anyhow::Result<()> {
        if args.wait == 0 {
            return Ok(());
        }
        let until = Instant::now() + Duration::from_secs(args.wait);
        let mut problem = None;
        let mut progress = ProgressLine::new();
        while Instant::now() < until {
            match self.query_state() {
                Ok(found) if is_so(&found) => return print(&format!("done: {what}\n")),
                Ok(found) => {
                    problem = None;
                    progress.show(|| found.catching_up());
                }
                Err(error) if is_refusal(&error) => return Err(error),
                Err(error) => problem = Some(error),
            }
            std::thread::sleep(PAUSE);
        }
        match problem {
            Some(error) => Err(error),
            None => bail!(
                "timed out after {} s of waiting until {what}. The change continues, and 'hutong \
                 cluster status' shows how far it is",
                args.wait
            ),
        }
    }
}

/// Calls `ask`, and calls it again after a pause while it is refused with one of the codes in
/// `passing`. The number of repeats is bounded.
pub(super) fn repeated<T>(
    pause: Duration,
    passing: &[RefusalCode],
    mut ask: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    for _ in 0..REPEATS_MAX {
        match ask() {
            Err(error) if passing.contains(&refusal_code(&error)) => std::thread::sleep(pause),
            answer => return answer,
        }
    }
    ask()
}

/// The code of the refusal behind an error. Errors that are no refusals have the code `Other`.
pub(super) fn refusal_code(error: &anyhow::Error) -> RefusalCode {
    error.downcast_ref::<AdminRefusal>().map_or(RefusalCode::Other, |refusal| refusal.code)
}

/// Whether TLS or the login has failed.
pub(super) fn is_refusal(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(ClientError::is_refusal)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outcome of a change and the number of requests for it, if the node refuses the first
    /// `refusals` requests.
    fn after(refusals: usize, code: RefusalCode) -> (Result<(), RefusalCode>, usize) {
        let mut asked = 0;
        let outcome = repeated(Duration::ZERO, PASSING, || {
            asked += 1;
            if asked > refusals { Ok(()) } else { Err(code.because("no").into()) }
        });
        (outcome.map_err(|error| refusal_code(&error)), asked)
    }

    #[test]
    fn a_change_waits_for_an_election_but_not_for_a_lost_majority() {
        let code = RefusalCode::NoMajority;
        assert_eq!(after(3, code), (Ok(()), 4));
        assert_eq!(after(1000, code), (Err(code), REPEATS_MAX + 1));
        assert_eq!(after(1, RefusalCode::Other), (Err(RefusalCode::Other), 1));
    }
}
