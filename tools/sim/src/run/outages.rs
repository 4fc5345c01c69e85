//! Links that stay down and clocks that stay wrong, for long enough that nodes must cope with them.

use crate::base::{Event, Fault, Lie, MS, SECOND};
use crate::run::Run;
use crate::world::World;

const DAY_MS: u64 = 86_400_000;
/// Nodes take a step of this size for no jump, and it is longer than most retention times here.
const UNNOTICED_MS: i64 = 240_000;

impl Run {
    /// Takes a random set of links between nodes down, or ends the current outage.
    pub fn switch_links(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        world.upset(world.now);
        if world.has_links_down() {
            world.hosts.iter_mut().for_each(|host| host.unheard.clear());
            let rest = world.random.pick(&[0, 3, 8]) * SECOND;
            world.events.push(world.now + rest, Event::Fault(Fault::Links));
            return Ok(());
        }
        let pairs = choose_links(world);
        let until = world.now + world.random.between(25, 45) * SECOND;
        for (from, to) in &pairs {
            world.hosts[*to].unheard.insert(*from);
        }
        self.network.silence(world, &pairs, until);
        world.events.push(until, Event::Fault(Fault::Links));
        world.report.lasting.outages += 1;
        // A node that starts now has never heard some of the others.
        let node = world.random_node();
        if world.random.chance(25) { self.crash(node) } else { Ok(()) }
    }

    /// Sets one node's wall clock days off, or corrects it again. The clock of a single node only
    /// jumps ahead, and only in runs without delays, deadlines and time-outs that go by it.
    pub fn switch_clock(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        world.upset(world.now);
        if world.hosts.iter().any(|host| host.clock_off != 0) {
            world.hosts.iter_mut().for_each(|host| host.set_clock_off(0, world.now));
            world.trace.event(world.now, &[34], || "all clocks are right again".into());
            world.after(4 * SECOND, Event::Fault(Fault::Clock));
            return Ok(());
        }
        let off = world.random.between(DAY_MS, 30 * DAY_MS) as i64;
        if world.lie == Lie::TrustsWrongClock {
            world.hosts.iter_mut().for_each(|host| host.set_clock_off(UNNOTICED_MS, world.now));
            return Ok(());
        }
        let plan = &world.plan;
        let goes_by_clock = plan.share_groups > 0
            || plan.transactions.is_some()
            || plan.settling.topics > 0
            || plan.bucket.is_some();
        if !world.is_cluster() && (goes_by_clock || plan.has_changes()) {
            return Ok(());
        }
        let node = world.random_node();
        let back = if world.is_cluster() { -off } else { off };
        let off = world.random.pick(&[off, off, back]);
        world.hosts[node].set_clock_off(off, world.now);
        world.trace.event(world.now, &[35, node as u64], || {
            format!("the clock of node {node} is off by {off} ms")
        });
        world.report.lasting.clocks += 1;
        let until = world.now + world.random.between(15, 40) * SECOND;
        world.events.push(until, Event::Fault(Fault::Clock));
        if world.random.chance(35) {
            return Ok(());
        }
        // The node is restarted with its wrong clock, and its links may come up late.
        if world.random.chance(70) {
            let until = world.now + world.random.between(500, 12_000) * MS;
            self.network.cut_off(world, &[node], until);
        }
        if world.random.chance(40) { self.crash_all() } else { self.crash(node) }
    }
}

/// Chooses the links to take down, each as the sending and the receiving node.
fn choose_links(world: &mut World) -> Vec<(usize, usize)> {
    let nodes = world.hosts.len();
    let one = world.random_node();
    let other = (one + 1 + world.random.below(nodes as u64 - 1) as usize) % nodes;
    let shape = match world.lie {
        Lie::NeedsAllVotes => 0,
        _ if world.plan.lasting.links => world.random.below(8),
        _ => world.random.between(3, 5),
    };
    let mut pairs = vec![(one, other)];
    for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))) {
        let is_down = match shape {
            0 => from == one || to == one,
            1 => from == one,
            2 => to == other,
            3 => false,
            4 | 5 => (from, to) == (other, one),
            _ => world.random.chance(25),
        };
        if is_down && from != to && (from, to) != (one, other) {
            pairs.push((from, to));
        }
    }
    pairs
}
