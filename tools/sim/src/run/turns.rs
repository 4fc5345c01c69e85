//! The driver's part: takes the turns of shards, and carries out their outputs.

use bytes::Bytes;

use crate::base::{Event, SECOND, ShardAddress, ShardEvent, peer_frames};
use crate::checkers::{consensus, responses};
use crate::clients::transactions::Transactor;
use crate::kafka::{Reply, What};
use crate::machine::{Host, joined};
use crate::run::Run;
use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::output::Output;
use hutong_core::shard::replication::RaftGroup;
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Time;

/// After this many consecutive turns without an input, a shard counts as never idle.
const RESTLESS_TURNS: u64 = 10_000;

impl Run {
    /// Runs one turn of a shard: all inputs, `advance`, and all outputs.
    pub fn turn(&mut self, place: ShardAddress) -> Result<(), String> {
        let world = &mut self.world;
        let now = world.clocks(place.node);
        let ShardAddress { node, shard } = place;
        let host = &mut world.hosts[node];
        if host.paused_until > world.now {
            let at = host.paused_until;
            world.schedule(at, place, ShardEvent::Turn);
            return Ok(());
        }
        let life = host.life;
        host.compare_catalog(shard, world.checks.consensus.placement.version(), world.now);
        let Some(process) = &mut host.node else { return Ok(()) };
        let running = &mut process.shards[usize::from(shard)];
        running.turn_scheduled = false;
        if running.stopped {
            running.inbox.clear();
            return Ok(());
        }
        running.heard_leader = running.shard.groups().iter().any(RaftGroup::hears_leader);
        let inputs = running.inbox.len() as u64;
        host.restless = if inputs == 0 { host.restless + 1 } else { 0 };
        if host.restless > RESTLESS_TURNS {
            return Err(format!("liveness: {place:?} never comes to rest"));
        }
        while let Some(input) = running.inbox.pop_front() {
            peer_frames::split_at_entries(input, |input| running.shard.handle(now, input));
        }
        running.shard.advance(now);
        let mut outputs = Vec::new();
        while let Some(output) = running.shard.poll_output() {
            outputs.push(output);
        }
        let what = [1, node as u64, u64::from(shard), inputs, outputs.len() as u64];
        world.trace.event(world.now, &what, || {
            format!("node {node} shard {shard}: {inputs} inputs, {} outputs", outputs.len())
        });
        let deadline = running.shard.next_deadline().unwrap_or(Time::NEVER).0;
        let elected = world.checks.turned(place, &running.shard, world.now)?;
        world.follow_trash(place)?;
        world.check_level()?;
        world.check_forgotten()?;
        world.checker().check_moves()?;
        world.checker().check_retention()?;
        world.checker().check_packs()?;
        world.checker().check_mirror()?;
        world.checker().check_schemas()?;
        world.watch_queues(place, now.wallclock);
        world.checker().check_letters()?;
        if world.plan.transactions.is_some() || world.plan.share_groups > 0 {
            world.checker().check_markers()?;
            world.checker().check_replicas(place)?;
        }
        for (group, term) in elected {
            let away = self.away_from(node);
            let world = &mut self.world;
            world.checks.durability.elected(group, node, &away);
            let told = || format!("node {node} leads group {group} in term {term}");
            world.trace.event(world.now, &[10], told);
        }
        for output in outputs {
            self.carry(place, output)?;
            if !self.world.lives(node, life) {
                return Ok(());
            }
        }
        self.world.checker().check_manifests(place)?;
        self.world.plan_wake(place, deadline);
        let host = &self.world.hosts[node];
        if !host.is_up() && host.running().all(|running| running.stopped) {
            return self.stopped(node);
        }
        Ok(())
    }

    /// The nodes that may not have taken part in this node's election. In the last seconds, they
    /// didn't serve clients, there was no connection to them, or their disks hung, which holds
    /// back their Raft messages.
    fn away_from(&self, node: usize) -> Vec<usize> {
        let world = &self.world;
        let since = world.now.saturating_sub(2 * SECOND);
        let serves = |host: &Host| {
            host.is_ready() && host.is_up() && host.running().all(|shard| shard.ready_at <= since)
        };
        let is_away = |other: &usize| {
            let host = &world.hosts[*other];
            let is_there = serves(host) && host.paused_until.max(host.stalled_until) <= since;
            !host.is_gone
                && *other != node
                && (!is_there || self.network.are_apart(node, *other, since))
        };
        (0..world.hosts.len()).filter(is_away).collect()
    }

    fn carry(&mut self, place: ShardAddress, output: Output) -> Result<(), String> {
        let world = &mut self.world;
        let node = place.node;
        match output {
            Output::Respond { connection, parts } => {
                self.respond(place, connection, joined(&parts))?
            }
            Output::CloseConnection { connection } => self.close(place, connection)?,
            Output::PauseReading { connection } => self.pause(place, connection, true)?,
            Output::ResumeReading { connection } => self.pause(place, connection, false)?,
            Output::Dial { connection, host, port } => {
                self.network.dial(world, place, connection, &host, port)?;
            }
            // Reports may be dropped, and only the planner reads them.
            Output::SendShard { message: ShardMessage::Report(_), .. }
                if !world.plan.adds_groups && !world.plan.moves_leaders => {}
            Output::SendShard { to, message } => {
                let message = world.falsified(node, to, message);
                if !world.goes_astray(place, to, &message) {
                    world.send_message(place, to, message);
                }
            }
            Output::Log { line, .. } => {
                world.trace.event(world.now, &[5], || format!("  {place:?} says: {line}"));
                world.report.counts.reliefs += u64::from(line.contains("too full for it to learn"));
                world.report.counts.growths += u64::from(line.contains("Raft groups were added"));
                world.report.counts.leader_moves += u64::from(line.contains(" moves from node "));
                world.checker().check_move_by_load(&line)?;
                let has_lost = world.lost.is_some_and(|(hit, _)| hit == node)
                    || world.names_removed_object(&line)
                    || world.plan.lasting.writes && !world.hosts[node].rotten.is_empty();
                consensus::alarm(node, &line, has_lost)?;
            }
            Output::Bucket(request) => world.ask_bucket(place, *request)?,
            Output::Schemas(output) => world.on_schema_output(place, *output),
            Output::Admit { .. } | Output::Audit(_) => {}
            Output::Ready => {
                world.check_floor(place)?;
                world.ready(place)?;
            }
            Output::Stopped => world.running(place).expect("it takes a turn").stopped = true,
            Output::Fatal { reason } | Output::SecondCluster { reason } => {
                self.gives_up(place, &reason)?
            }
            output => {
                let Some(output) = self.hold_copy(place, output) else { return Ok(()) };
                let carried = self.world.carry_to_disk(place, output);
                carried.map_err(|why| format!("contract: {place:?}: {why}"))?;
            }
        }
        Ok(())
    }

    fn pause(
        &mut self,
        place: ShardAddress,
        connection: ConnectionId,
        paused: bool,
    ) -> Result<(), String> {
        let world = &mut self.world;
        let Some(found) = world.connections.get_mut(&connection.0) else {
            self.network.pause_link(world, place, connection, paused);
            return Ok(());
        };
        if found.paused == paused {
            return Err(format!("contract: connection {connection} is paused or resumed twice"));
        }
        found.paused = paused;
        found.paused_at = world.now;
        world.trace.event(world.now, &[8, connection.0, u64::from(paused)], || {
            format!("  connection {connection} paused: {paused}")
        });
        if !paused && !found.to_node.is_empty() {
            world.events.push(world.now, Event::Request { connection: connection.0 });
        }
        Ok(())
    }

    fn close(&mut self, place: ShardAddress, connection: ConnectionId) -> Result<(), String> {
        let world = &mut self.world;
        let running = world.running(place);
        let serves = running.is_some_and(|running| running.ready && running.heard_leader);
        let Some(found) = world.connections.get_mut(&connection.0) else {
            self.network.close_link(world, place, connection);
            return Ok(());
        };
        found.may_be_closed |= !serves || world.now < world.hosts[place.node].outdated_until;
        responses::closed(found)?;
        found.closing = true;
        let at = found.last_response_at.max(world.now) + 1;
        if let Some(What::Transaction(question)) =
            found.awaiting.back().map(|asked| asked.what.clone())
        {
            world.checker().handled(&question);
        }
        world.events.push(at, Event::Response { connection: connection.0 });
        Ok(())
    }

    fn respond(
        &mut self,
        place: ShardAddress,
        id: ConnectionId,
        bytes: Vec<u8>,
    ) -> Result<(), String> {
        let Some(connection) = self.world.connections.get_mut(&id.0) else {
            return self.network.send_to_node(&mut self.world, place, id, bytes);
        };
        if connection.closing || connection.place != place {
            return Err(format!("contract: bytes for connection {id}, which isn't theirs"));
        }
        self.world.trace.bytes(&bytes);
        let length = bytes.len();
        for frame in if connection.vandal { Vec::new() } else { connection.cut(bytes) } {
            self.answered(id.0, &frame)?;
        }
        let Some(connection) = self.world.connections.get_mut(&id.0) else { return Ok(()) };
        connection.to_client.push_back((None, length));
        self.world.schedule_responses(id.0);
        Ok(())
    }

    /// The node has sent a complete response.
    fn answered(&mut self, id: u64, frame: &Bytes) -> Result<(), String> {
        let Some(asked) = self.world.answered(id, frame)? else { return Ok(()) };
        let is_awaited =
            self.clients.all::<Transactor>().any(|client| client.awaits(asked.correlation));
        let reply = self.world.read_reply(&asked, frame, is_awaited)?;
        if matches!(reply, Reply::RiseRefused) {
            self.upgrade_refused()?;
        }
        if let Some(connection) = self.world.connections.get_mut(&id) {
            connection.to_client.push_back((Some(reply), 0));
        }
        Ok(())
    }
}
