//! The run of a seed. It handles events in the order of their times until everything was checked.
//!
//! `turns` runs the shards, and `processes` ends and starts their nodes. `phases` leads to the
//! audits once the faults stop. `restore` backs up a run with transactions, and `backup_point`
//! checks backups of the whole cluster. `outages` keeps links down and clocks wrong, and `removals`
//! keeps nodes leaving.

mod backup_point;
mod outages;
mod phases;
mod processes;
mod removals;
mod restore;
mod turns;

use crate::base::{BucketStep, Event, Fault, Lie, Options, Random, Report, SECOND, ShardEvent};
use crate::checkers::liveness;
use crate::clients::Clients;
use crate::clients::operator::Operator;
use crate::faults::losses::Losses;
use crate::faults::memory::Memory;
use crate::faults::writes::Writes;
use crate::network::Network;
use crate::run::processes::RACK_FAULT_EVERY;
use crate::run::removals::Removals;
use crate::run::restore::Backup;
use crate::world::{Phase, World};
use hutong_core::shard::input::Input;
use hutong_protocol::model::ids::ConnectionId;

/// The world, and all that acts on it.
pub struct Run {
    world: World,
    network: Network,
    clients: Clients,
    losses: Losses,
    writes: Writes,
    removals: Removals,
    memory: Memory,
    backup: Option<Backup>,
    seed: u64,
}

impl Run {
    /// The start of a run.
    pub fn new(options: &Options) -> Run {
        let mut world = World::new(options);
        let mut clients = Clients::default();
        let plan = world.plan.clone();
        let losses = Losses::new(options.seed, options.lie, &plan);
        for node in 0..world.hosts.len() {
            world.events.push(0, Event::Start { node });
        }
        clients.begin(&mut world);
        for (every, fault) in [
            (plan.crash_every, Fault::Crash),
            (plan.stall_every, Fault::Stall),
            (plan.full_every, Fault::Full),
            (plan.fail_every, Fault::Fail),
            (plan.step_every, Fault::Step),
            (plan.rot_every, Fault::Rot),
            (plan.disconnect_every, Fault::Disconnect),
            (plan.cut_every, Fault::Cut),
            (plan.pause_every, Fault::Pause),
        ] {
            world.after(every, Event::Fault(fault));
        }
        if options.racks {
            world.after(RACK_FAULT_EVERY, Event::Fault(Fault::Rack));
        }
        world.events.push(plan.wipe_at, Event::Fault(Fault::Wipe));
        world.events.push(losses.first_at(), Event::Fault(Fault::Lose));
        world.events.push(plan.faults_for, Event::Heal);
        clients.begin_settling(&mut world);
        world.events.push(plan.settling.damage_every, Event::Fault(Fault::Damage));
        clients.begin_transactions(&mut world);
        clients.begin_queues(&mut world);
        if options.mirror {
            clients.begin_mirror(&mut world);
        }
        // The balancer rests while an operator moves partitions.
        if options.moves && options.lie != Lie::ReportsOldLoads {
            clients.begin_moves(&mut world);
        }
        if options.trash {
            clients.begin_trash(&mut world);
        }
        if options.schemas {
            clients.begin_schemas(&mut world);
        }
        if let Some(tiers) = plan.bucket {
            world.events.push(0, Event::Bucket(BucketStep::Tick));
            world.after(tiers.outage_every, Event::Bucket(BucketStep::Outage));
        }
        if plan.lasting.is_on() {
            clients.begin_lasting(&mut world);
        }
        for (is_on, fault) in [
            (plan.lasting.cuts_links() && plan.is_cluster(), Fault::Links),
            (plan.lasting.clocks, Fault::Clock),
            (plan.lasting.writes, Fault::Write),
        ] {
            if is_on {
                world
                    .events
                    .push(world.random.between(3 * SECOND, 15 * SECOND), Event::Fault(fault));
            }
        }
        if plan.lasting.removals && plan.has_changes() {
            world.events.push(0, Event::Fault(Fault::Removal));
        }
        let memory = Memory::new(options.seed, options.lie);
        memory.begin(&mut world);
        let network = Network::default();
        let backup = Backup::plan(options, &plan);
        Run {
            world,
            network,
            clients,
            losses,
            writes: Writes::default(),
            removals: Removals::default(),
            memory,
            backup,
            seed: options.seed,
        }
    }

    /// Runs until everything was checked.
    pub fn run(mut self) -> Result<Report, String> {
        // Backups draw from a random generator of their own, so that they don't change the rest of
        // the run.
        let mut random = Random::new(self.seed ^ 0x63_7574);
        let pause = self.world.plan.faults_for / 4;
        let mut cut_at = random.around(pause);
        while self.world.phase != Phase::Done {
            self.step()?;
            if self.world.now >= cut_at && self.world.is_loaded() {
                self.backup_point(&mut random)?;
                cut_at = self.world.now + random.around(pause);
            }
        }
        self.world.checker().check_deliveries()?;
        if let Some(backup) = self.backup {
            backup.restore(&mut self.world).map_err(|why| format!("after a restore: {why}"))?;
        }
        let World { mut report, checks, trace, now, .. } = self.world;
        report.trace_hash = trace.hash();
        report.simulated = now;
        report.counts.acknowledged = checks.durability.acknowledged;
        report.counts.elections = checks.consensus.elections();
        report.counts.assignments = checks.groups.assignments;
        report.counts.commits = checks.groups.acknowledged;
        report.counts.switches = checks.groups.switches;
        Ok(report)
    }

    /// Handles the next event.
    fn step(&mut self) -> Result<(), String> {
        let (at, event) = self.world.events.pop().ok_or("nothing is to happen any more")?;
        assert!(at >= self.world.now, "time goes forward");
        self.world.now = at;
        self.event(event).map_err(|why| format!("at {:.6} s: {why}", at as f64 / 1e9))?;
        self.backup.iter_mut().for_each(|backup| backup.go_on(&self.world));
        Ok(())
    }

    fn event(&mut self, event: Event) -> Result<(), String> {
        let world = &mut self.world;
        match event {
            Event::Shard { place, life, event } if world.lives(place.node, life) => match event {
                ShardEvent::Turn => self.turn(place)?,
                ShardEvent::Wake { at } => world.wake(place, at),
                ShardEvent::Mesh { from } => world.deliver_message(place, from),
                ShardEvent::Stray { number } => world.deliver_stray(place, number),
                ShardEvent::Work { number } => world.work(place, number)?,
                ShardEvent::Checked { number } => world.deliver_verdicts(place, number),
                ShardEvent::HangUp { connection: id } => {
                    world.input(place, Input::ConnectionClosed { connection: ConnectionId(id) });
                }
            },
            Event::CrashOf { node, life } if world.lives(node, life) && world.is_loaded() => {
                self.crash(node)?;
            }
            Event::StopTimeout { node, life } if world.lives(node, life) => self.crash(node)?,
            Event::Fault(fault) if world.is_loaded() => self.fault(fault)?,
            Event::Shard { .. } | Event::CrashOf { .. } | Event::StopTimeout { .. } => {}
            Event::Fault(_) => {}
            Event::Disk { place, operation } => world.disk_done(place, operation),
            Event::Dial { link, since } => self.network.dialed(world, link, since),
            Event::Packet { link, to } => self.network.packet(world, link, to),
            Event::Request { connection } => world.deliver_request(connection),
            Event::Response { connection } => self.clients.deliver_response(world, connection),
            Event::Client { client } => self.step_client(client)?,
            Event::Start { node } => self.start(node)?,
            Event::Bucket(step) => world.step_bucket(step)?,
            Event::Heal => self.heal(),
            Event::Check => self.check()?,
        }
        Ok(())
    }

    fn fault(&mut self, fault: Fault) -> Result<(), String> {
        let world = &mut self.world;
        match fault {
            Fault::Crash => self.crash_or_stop()?,
            Fault::Stall => world.stall(),
            Fault::Full => world.fill_disk(),
            Fault::Fail => world.fail_disk(),
            Fault::Rot => world.rot(),
            Fault::Damage => world.damage_dense(),
            Fault::Step => world.set_clock(),
            Fault::Pause => world.pause_node(),
            Fault::Cut => self.network.cut(world),
            Fault::Rack => self.lose_rack()?,
            Fault::Links => self.switch_links()?,
            Fault::Clock => self.switch_clock()?,
            Fault::Write => self.writes.strike(world),
            Fault::Removal => self.disturb_removal()?,
            Fault::Memory => self.memory.change(world),
            Fault::Disconnect => self.clients.disconnect_someone(world),
            Fault::Wipe => {
                let Some(node) = world.choose_wiped() else { return Ok(()) };
                self.crash(node)?;
                self.world.wipe(node);
            }
            Fault::Lose => {
                let Some((old, kind)) = self.losses.next(world) else { return Ok(()) };
                self.crash(old.node)?;
                self.world.lose(&old, kind)?;
            }
        }
        Ok(())
    }

    fn step_client(&mut self, number: usize) -> Result<(), String> {
        if !self.world.is_cluster() {
            liveness::starts_and_stops(&self.world.hosts, self.world.now)?;
        }
        let Some(mut client) = self.clients.take(number) else { return Ok(()) };
        if let Some(id) = client.link.connection {
            self.world.check_waiting(id)?;
        }
        if client.as_kind::<Operator>().is_some() {
            self.turn_off_forgotten()?;
        }
        if let Some(after) = client.behaviour.step(&mut self.world, &mut client.link)? {
            self.world.events.push(self.world.now + after, Event::Client { client: number });
        }
        self.clients.put_back(client);
        Ok(())
    }
}
