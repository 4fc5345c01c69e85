//! However members and nodes come and go, a partition never has two owners. Once all living members
//! have sent heartbeats, each partition has one. A seed decides what happens.

use std::collections::BTreeSet;

use super::script::Run;
use hutong_testkit::Dice;

const MEMBERS: [&str; 5] = ["one", "two", "three", "four", "five"];
const TOPICS: [&str; 4] = ["a", "b", "a,b", "~a|b"];
const STEPS: usize = 60;

fn run(nodes: usize, seed: u64) {
    println!("seed {seed}");
    let mut run = Run::new(nodes);
    let mut dice = Dice(seed);
    let mut alive: Vec<&str> = Vec::new();
    let mut killed = false;
    run.command("topic a 5");
    run.command("topic b 2");
    for _ in 0..STEPS {
        match dice.roll(12) {
            0..=2 => {
                let absent: Vec<&str> =
                    MEMBERS.into_iter().filter(|name| !alive.contains(name)).collect();
                let Some(name) = dice.of(&absent) else { continue };
                let is_static =
                    if dice.roll(3) == 0 { format!(" static={name}") } else { String::new() };
                run.command(&format!("join {name} {}{is_static}", TOPICS[dice.roll(TOPICS.len())]));
                // The join may fail while the group still has an earlier member of this name.
                if run.said.last().is_some_and(|said| said.contains("epoch")) {
                    alive.push(name);
                }
            }
            3..=7 => {
                let Some(name) = dice.of(&alive) else { continue };
                run.command(&format!("beat {name}"));
            }
            8 => {
                let Some(name) = dice.of(&alive) else { continue };
                alive.retain(|other| *other != name);
                run.command(&format!("{} {name}", ["leave", "die"][dice.roll(2)]));
            }
            9 => {
                run.command(&format!("wait {}", dice.roll(15)));
                alive.iter().for_each(|name| run.command(&format!("beat {name}")));
            }
            _ if nodes == 1 => run.command("reboot"),
            10 if !killed => {
                run.command("kill");
                killed = true;
            }
            _ if killed => {
                run.command("restart");
                killed = false;
            }
            _ => {}
        }
        run.check_owners();
    }
    everybody_speaks(&mut run, &mut alive);
}

/// Waits until the sessions of dead members have expired. All partitions must then have an owner.
fn everybody_speaks(run: &mut Run, alive: &mut Vec<&str>) {
    for _ in 0..8 {
        run.command("wait 10");
        alive.iter().for_each(|name| run.command(&format!("beat {name}")));
        run.check_owners();
    }
    run.command("join last a,b");
    alive.push("last");
    run.command(&format!("settle {}", alive.join(" ")));
    run.check_owners();
    let owned: BTreeSet<(String, i32)> =
        run.members.values().flat_map(|member| member.has.clone()).collect();
    let all = (0..5).map(|number| ("a".to_owned(), number));
    let all: BTreeSet<_> = all.chain((0..2).map(|number| ("b".to_owned(), number))).collect();
    assert_eq!(owned, all, "{}", run.said.join("\n"));
}

#[test]
fn on_one_node_that_is_started_again() {
    (0..4).for_each(|seed| run(1, seed));
}

#[test]
fn on_three_nodes_of_which_one_is_killed() {
    (100..102).for_each(|seed| run(3, seed));
}

#[test]
#[ignore = "takes long"]
fn with_more_seeds() {
    (4..12).for_each(|seed| run(1, seed));
    (102..108).for_each(|seed| run(3, seed));
}
