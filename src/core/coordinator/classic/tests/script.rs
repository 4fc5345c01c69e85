//! A small language for tests: what the members of a group do, and what they are told.
//!
//! Members have names. A member that was given an id uses it from then on. Records are applied at
//! once unless the script says `hold`. Each line is one event:
//!
//! ```text
//! join M [static=I] [knows=A,B] [reads=T,U] [owns=P,Q] [session=MS] [rebalance=MS] [old | new]
//! fresh M ... (joins without its id)
//! sync M [M=ASSIGNMENT...] [generation=N] [protocol=P]                       beat M [generation=N]
//! leave M [static=I]          commit M OFFSET [generation=N]                 commit nobody OFFSET
//! wait MS                     hold | apply | lead (a new leader starts from what was applied)
//! delete                      state
//! ```
//!
//! `old` clients (JoinGroup before version 4) join at once. `new` ones (version 9) may be told not
//! to assign. An assignment is any word, or partitions of the topic `t`, such as `t:0,1`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::super::*;
use crate::coordinator::modern::embedded;
use crate::coordinator::tests::{Callers, GROUP, Host, committed, syncing};
use hutong_protocol::model::ids::FirstKey;

/// The first version in which a subscription names the partitions that the member owns.
const VERSION: [u8; 2] = 1i16.to_be_bytes();
const NO_USER_DATA: [u8; 4] = (-1i32).to_be_bytes();

/// Runs a script and compares the answers.
pub fn check(script: &str, expected: &str) {
    check_with(0, script, expected);
}

/// Like [`check`], but an empty consumer group waits this many milliseconds for more members.
pub fn check_with(delay_ms: u64, script: &str, expected: &str) {
    let mut rig = ScriptRig::default();
    rig.host.settings.initial_rebalance_delay = Duration::from_millis(delay_ms);
    rig.host.settings.session_timeout_min = Duration::from_millis(10);
    rig.host.settings.members_max = 3;
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        rig.lines.push(format!("> {line}"));
        rig.command(line);
        rig.converge();
    }
    let wanted: Vec<&str> =
        expected.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let said: Vec<&str> =
        rig.lines.iter().map(String::as_str).filter(|line| !line.starts_with('>')).collect();
    assert_eq!(said, wanted, "the whole run:\n{}", rig.lines.join("\n"));
}

/// The answers that two consumers get while they form a consumer group.
pub const TWO_TOLD: &str = "
    a: generation 1 of range, leads [a]
    a: generation 2 of range, leads [a b]
    b: generation 2 of range, a leads
    a: got 1
    b: got 2
";

/// Like [`check`], after a script `two` that gives members a and b their assignments.
pub fn check_after(two: &str, script: &str, expected: &str) {
    check(&format!("{two}\n{script}"), &format!("{TWO_TOLD}\n{expected}"));
}

#[derive(Default)]
struct ScriptRig {
    host: Host,
    /// Whether records wait for `apply`.
    holds: bool,
    callers: Callers<String>,
    /// Id and generation of each member, by its name.
    known: BTreeMap<String, (String, i32)>,
    lines: Vec<String>,
}

struct Words<'a>(Vec<&'a str>);

impl<'a> Words<'a> {
    fn value(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    fn number(&self, name: &str, or: i64) -> i64 {
        self.value(name).map_or(or, |value| value.parse().expect("a number"))
    }

    fn has(&self, word: &str) -> bool {
        self.0.contains(&word)
    }
}

impl ScriptRig {
    fn command(&mut self, line: &str) {
        let words = Words(line.split_whitespace().collect());
        let name = words.0.get(1).copied().unwrap_or_default();
        match words.0[0] {
            "join" => self.join(name, &words, false),
            "fresh" => self.join(name, &words, true),
            "sync" => self.sync(name, &words),
            "beat" => {
                let member = self.member(name, &words);
                let told = self.host.with(|c, context, env| c.heartbeat(context, env, &member));
                self.tell(name, "alive", told);
            }
            "leave" => {
                let (id, instance) = match words.value("static") {
                    Some(instance) => (String::new(), Some(instance)),
                    None => (self.member(name, &words).member_id, None),
                };
                let told = self
                    .host
                    .with(|c, context, _| c.classic().leave(context, GROUP, &id, instance));
                self.tell(name, "left", told);
            }
            "commit" => self.commit(name, &words),
            "delete" => {
                let caller = self.callers.add("delete".to_owned());
                let told =
                    self.host.with(|c, context, _| c.delete_group(context, caller, GROUP.into()));
                if let Err(fault) = told {
                    self.lines.push(format!("delete: {fault:?}"));
                }
            }
            "wait" => self.wait(name.parse().expect("milliseconds")),
            "hold" => self.holds = true,
            "apply" => {
                assert!(std::mem::take(&mut self.holds), "hold comes before");
                for batch in std::mem::take(&mut self.host.unapplied) {
                    self.host.apply(&batch);
                }
            }
            "lead" => {
                self.holds = false;
                self.callers.waiting.clear();
                self.host.fail_over();
            }
            "state" => self.state(),
            other => panic!("{other} is no command"),
        }
    }

    fn join(&mut self, name: &str, words: &Words<'_>, fresh: bool) {
        let caller = self.callers.add(name.to_owned());
        let known = self.known.get(name).filter(|_| !fresh);
        let knows = words.value("knows").unwrap_or("range").split(',');
        let instance_id = words.value("static").map(str::to_owned);
        let number = self.callers.count;
        let metadata = |protocol| match (words.value("reads"), words.value("owns")) {
            (None, None) => Bytes::from(format!("{name} {protocol}")),
            (topics, owned) => subscription_of(topics.unwrap_or("t"), owned),
        };
        let join = Join {
            caller,
            group: GROUP.to_owned(),
            member_id: known.map(|(id, _)| id.clone()).unwrap_or_default(),
            new_member_id: if self.known.contains_key(name) {
                format!("{name}#{number}")
            } else {
                name.to_owned()
            },
            instance_id,
            client_id: "client".to_owned(),
            client_host: "host".to_owned(),
            session_timeout: Duration::from_millis(words.number("session", 1000) as u64),
            rebalance_timeout: Duration::from_millis(words.number("rebalance", 5000) as u64),
            protocol_type: words.value("type").unwrap_or("consumer").to_owned(),
            protocols: knows.map(|protocol| (protocol.to_owned(), metadata(protocol))).collect(),
            takes_id_first: !words.has("old"),
            skips_assignment: words.has("new"),
        };
        self.host.with(|c, context, _| c.classic().join(context, join));
    }

    fn member(&self, name: &str, words: &Words<'_>) -> MemberRef {
        let (member_id, generation) = self.known.get(name).cloned().unwrap_or_default();
        MemberRef {
            group: GROUP.to_owned(),
            generation: words.number("generation", generation.into()) as i32,
            member_id: words.value("id").map_or(member_id, str::to_owned),
            instance_id: words.value("static").map(str::to_owned),
        }
    }

    fn sync(&mut self, name: &str, words: &Words<'_>) {
        let assigned = words.0[2..].iter().filter_map(|word| word.split_once('='));
        let assignments = assigned
            .filter(|(to, _)| self.known.contains_key(*to))
            .map(|(to, word)| (self.known[to].0.clone(), assignment_of(word)))
            .collect();
        let sync =
            syncing(self.callers.add(name.to_owned()), self.member(name, words), assignments);
        let sync = Sync { protocol: words.value("protocol").map(str::to_owned), ..sync };
        self.host.with(|c, context, _| c.classic().sync(context, sync));
    }

    fn commit(&mut self, name: &str, words: &Words<'_>) {
        let mut member = self.member(name, words);
        if name == "nobody" {
            member.generation = words.number("generation", -1) as i32;
        }
        if let Err(fault) = self.host.with(|c, context, _| c.may_commit(context, &member, 8)) {
            return self.lines.push(format!("{name}: {fault:?}"));
        }
        let caller = self.callers.add(name.to_owned());
        let offset = committed(words.0[2].parse().expect("an offset"));
        let offsets = vec![(FirstKey(1), offset)];
        self.host
            .with(|c, context, _| c.commit(context, caller, GROUP.into(), offsets))
            .expect("there is room for a group");
    }

    fn wait(&mut self, ms: u64) {
        let end = self.host.now + Duration::from_millis(ms);
        while let Some(next) = self.host.coordinator.next_deadline().filter(|at| *at <= end) {
            self.host.advance_to(self.host.now.max(next));
            self.converge();
        }
        self.host.now = end;
    }

    fn tell(&mut self, name: &str, well: &str, told: Result<(), Fault>) {
        let told = told.err().map_or(well.to_owned(), |fault| format!("{fault:?}"));
        self.lines.push(format!("{name}: {told}"));
    }

    fn state(&mut self) {
        let line = match self.host.coordinator.groups.classic(GROUP) {
            None => match self.host.store.group(GROUP) {
                None => "none".to_owned(),
                Some(stored) => {
                    let offset = stored.offsets.get(&FirstKey(1)).map(|o| o.offset);
                    let generation = stored.classic().map(|state| state.generation);
                    format!("stored, generation {generation:?}, offset {offset:?}")
                }
            },
            Some(group) => {
                let members: Vec<&str> = group.members().keys().map(String::as_str).collect();
                format!("{}, members [{}]", group.state.name(), members.join(" "))
            }
        };
        self.lines.push(line);
    }

    /// Applies all waiting records, and those that follow from them.
    fn converge(&mut self) {
        loop {
            for (caller, answer) in self.host.coordinator.take_answers() {
                let name = self.callers.waiting.remove(&caller).expect("nobody is answered twice");
                let line = self.told(&name, answer);
                self.lines.push(format!("{name}: {line}"));
            }
            match self.host.coordinator.take_batch() {
                Some(batch) if self.holds => self.host.unapplied.push(batch),
                Some(batch) => self.host.apply(&batch),
                None => return,
            }
        }
    }

    fn told(&mut self, name: &str, answer: Answer) -> String {
        match answer {
            Answer::Done => "done".to_owned(),
            Answer::Heartbeat(_) | Answer::Left(_) => {
                unreachable!("nobody asked that")
            }
            Answer::Sync(Ok(synced)) => match embedded::assignment(&synced.assignment) {
                Some(given) if !given.partitions.is_empty() => {
                    format!("got {:?}", given.partitions)
                }
                _ => format!("got {}", String::from_utf8_lossy(&synced.assignment)),
            },
            Answer::Sync(Err(fault)) => format!("{fault:?}"),
            Answer::Join(joined) => {
                if matches!(joined.fault, None | Some(Fault::MemberIdRequired)) {
                    let known = (joined.member_id.clone(), joined.generation);
                    self.known.insert(name.to_owned(), known);
                }
                told_joined(&joined)
            }
        }
    }
}

fn told_joined(joined: &Joined) -> String {
    if let Some(fault) = joined.fault {
        return format!("{fault:?}");
    }
    let generation = joined.generation;
    let protocol = joined.protocol.as_deref().unwrap_or("none");
    if joined.leader != joined.member_id {
        return format!("generation {generation} of {protocol}, {} leads", joined.leader);
    }
    let members: Vec<&str> = joined.members.iter().map(|member| member.id.as_str()).collect();
    let skips = if joined.skip_assignment { ", need not assign" } else { "" };
    format!("generation {generation} of {protocol}, leads [{}]{skips}", members.join(" "))
}

/// The metadata of a consumer of `topics`, which may own some partitions of the topic `t`.
fn subscription_of(topics: &str, owned: Option<&str>) -> Bytes {
    let topics = list(topics.split(',').map(text));
    let owned = list(owned.map(partitions_of_t));
    [&VERSION[..], &topics, &NO_USER_DATA, &owned].concat().into()
}

fn assignment_of(word: &str) -> Bytes {
    let Some(given) = word.strip_prefix("t:") else { return word.to_owned().into() };
    [&VERSION[..], &list([partitions_of_t(given)]), &NO_USER_DATA].concat().into()
}

fn partitions_of_t(numbers: &str) -> Vec<u8> {
    let number = |number: &str| number.parse::<i32>().expect("a partition").to_be_bytes().to_vec();
    [text("t"), list(numbers.split(',').map(number))].concat()
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as i16).to_be_bytes(), text.as_bytes()].concat()
}

fn list(items: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let items = Vec::from_iter(items);
    [(items.len() as i32).to_be_bytes().to_vec(), items.concat()].concat()
}
