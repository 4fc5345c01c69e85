//! Leads a run from the end of its faults through its audits.

use crate::base::{Event, MS, SECOND, ShardAddress, ShardEvent};
use crate::checkers::{groups, liveness, repairs};
use crate::clients::behaviour::Behaviour;
use crate::clients::member::Member;
use crate::clients::transactions::Transactor;
use crate::kafka::What;
use crate::run::Run;
use crate::world::{Phase, World};

impl Run {
    /// Stops the faults.
    pub fn heal(&mut self) {
        let world = &mut self.world;
        world.trace.event(world.now, &[99], || "faults stop".into());
        world.phase = Phase::Emptying;
        world.healed_at = world.now;
        for node in 0..world.hosts.len() {
            let was_paused = world.hosts[node].paused_until > world.now;
            world.hosts[node].heal(world.now);
            if world.hosts[node].node.is_none() {
                world.events.push(world.now, Event::Start { node });
            }
            for shard in (0..world.hosts[node].shards).filter(|_| was_paused) {
                world.schedule(world.now, ShardAddress { node, shard }, ShardEvent::Turn);
            }
        }
        self.network.heal(world);
        if world.checker().keep_disks_full() {
            // By then, the nodes that were down have found out that their disks are full.
            world.events.push(world.now + 5 * SECOND, Event::Check);
        } else {
            self.make_room();
        }
    }

    /// Ends the last fault.
    fn make_room(&mut self) {
        let world = &mut self.world;
        world.phase = Phase::Calming;
        world.healed_at = world.now;
        for host in &mut world.hosts {
            (host.full_until, host.full_last) = (0, host.full_last.min(world.now));
        }
        let rest = if world.plan.is_brief() { SECOND } else { liveness::CALM };
        world.events.push(world.now + rest, Event::Check);
    }

    /// Checks whether the present phase is over.
    pub fn check(&mut self) -> Result<(), String> {
        let healed_at = self.world.healed_at;
        let world = &mut self.world;
        match world.phase {
            Phase::Emptying => match world.checker().waste_on_full_disks() {
                Some(why) => return self.check_again("freeing space", healed_at, &why),
                None => self.make_room(),
            },
            // A brief run that doesn't come to rest is judged like a long one.
            Phase::Calming if world.plan.is_brief() && world.now < healed_at + liveness::CALM => {
                if is_brief_run_at_rest(world) {
                    self.clients.probe_transactions(world);
                    world.phase = Phase::Tidying;
                }
                world.events.push(world.now + check_every(world), Event::Check);
            }
            Phase::Calming => {
                if let Err(why) = world.members_at_rest() {
                    return self.check_again("a change's coming into force", healed_at, &why);
                }
                if let Some(why) = world.checker().trash_unfinished() {
                    return self.check_again("undoing the deletions", healed_at, &why);
                }
                liveness::serving(&world.hosts, |node| world.belongs(node))?;
                liveness::all_answered(&world.connections, world.now)?;
                let views: Vec<_> = self.clients.all().filter_map(Member::view).collect();
                if let Err(why) = groups::stable(&views, &world.topics.partitions().collect()) {
                    return self.check_again("a group's coming to rest", healed_at, &why);
                }
                world.checker().transactions_at_rest()?;
                self.clients.probe_transactions(world);
                world.phase = Phase::Tidying;
                return self.tidy();
            }
            Phase::Tidying => return self.tidy(),
            Phase::Auditing { round, since } => {
                if let Err(why) = self.audit_at_rest(round) {
                    return self.check_again(&format!("audit {round}"), since, &why);
                }
                self.world.checks.consensus.at_rest(&mut self.world.hosts)?;
                self.world.checker().audit_manifests()?;
                self.after_audit(round)?;
            }
            Phase::Faults | Phase::Done => {}
        }
        Ok(())
    }

    /// Checks that an audit has nothing more to wait for.
    fn audit_at_rest(&mut self, round: u32) -> Result<(), String> {
        if !self.clients.are_done() {
            return Err("it goes on".into());
        }
        // The processes that were started for this audit also check their journals.
        if round > 1 {
            repairs::all_repaired(&self.world.hosts)?;
        }
        // The layout tells which nodes the next audit can do without. It names the new members of a
        // group as soon as a balance begins, and an operator may balance this late.
        if round == 2 && self.world.is_cluster() {
            self.world.groups_have_moved()?;
        }
        // A new leader repeats the outcomes whose confirmations weren't recorded.
        self.world.checker().transactions_at_rest()
    }

    /// Begins the audits once transactions, queues and the work on dense files are done.
    fn tidy(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        world.checker().check_all_manifests();
        let manifests = world.checker().manifests_unfinished().filter(|_| !world.plan.is_brief());
        let probe = self.clients.all::<Transactor>().find(|transactor| !transactor.is_done());
        let probe = probe.map(|transactor| format!("no commit by {transactor:?}"));
        let why = probe.or_else(|| world.checker().transactions_at_rest().err()).or(manifests);
        let moves = world.checker().moves_unfinished().filter(|_| world.plan.moves_partitions);
        match moves.or(why).or_else(|| world.checker().queues_unfinished()) {
            None => self.audit(1),
            Some(why) if world.now > world.healed_at + liveness::DENSE_PATIENCE => {
                return Err(format!("liveness: {why}; {}", liveness::state(&world.hosts)));
            }
            Some(_) => world.after(check_every(world), Event::Check),
        }
        Ok(())
    }

    /// Something hasn't finished yet. It is checked again later, unless it has taken too long.
    fn check_again(&mut self, what: &str, since: u64, why: &str) -> Result<(), String> {
        let world = &mut self.world;
        liveness::patience(what, since, world.now)
            .map_err(|late| format!("{late}: {why}; {}", liveness::state(&world.hosts)))?;
        world.events.push(world.now + check_every(world), Event::Check);
        Ok(())
    }

    fn after_audit(&mut self, round: u32) -> Result<(), String> {
        match round {
            1 => {
                self.crash_all()?;
                self.audit(2);
            }
            // Any single node may fail, and so may a rack if the layout says so.
            2 if self.world.plan.nodes > 2 && !self.world.plan.is_brief() => {
                let nodes = self.world.dispensable_rack();
                let Some(nodes) = nodes.or_else(|| Some(vec![self.world.dispensable_node()?]))
                else {
                    self.world.phase = Phase::Done;
                    return Ok(());
                };
                for node in nodes {
                    self.world.hosts[node].is_gone = true;
                    self.crash(node)?;
                }
                self.audit(3);
            }
            _ => self.world.phase = Phase::Done,
        }
        Ok(())
    }

    fn audit(&mut self, round: u32) {
        let world = &mut self.world;
        world.trace.event(world.now, &[98, u64::from(round)], || format!("audit {round}"));
        world.phase = Phase::Auditing { round, since: world.now };
        self.clients.audit(world, round);
        world.events.push(world.now + check_every(world), Event::Check);
    }
}

/// The time between two attempts of a check.
fn check_every(world: &World) -> u64 {
    if world.plan.is_brief() { 200 * MS } else { SECOND }
}

/// The faults of a brief run have stopped. Returns whether its audit can begin.
fn is_brief_run_at_rest(world: &mut World) -> bool {
    let mut asked = world.connections.values().flat_map(|connection| &connection.awaiting);
    !asked.any(|request| {
        request.sent_at <= world.healed_at && !matches!(request.what, What::Join { .. })
    }) && liveness::serving(&world.hosts, |node| world.belongs(node)).is_ok()
        && (!world.plan.has_changes() || world.members_at_rest().is_ok())
        && world.checker().trash_unfinished().is_none()
        && world.checker().replicas_have_caught_up()
        && world.checker().transactions_at_rest().is_ok()
}
