//! A warden: turns ACLs on, changes passwords, rights and quotas, and tries them out on any shard.
//! Each errand has a connection of its own. In an audit, it tries everything on every shard.
//!
//! `requests` has the requests that change and read all that.

mod requests;

use bytes::Bytes;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};

use crate::base::{MS, SECOND, ShardAddress};
use crate::checkers::access::{Fact, Process, Witness};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::warden::requests::Outcome;
use crate::kafka::{Reply, What, wire};
use crate::machine::access::{
    self, FIRST_LISTENER, FIRST_PASSWORD, FIRST_USER, HASH, LOAD_USER, SASL_LISTENER,
};
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::names::{Mechanism, TlsPeer};
use hutong_protocol::security::scram::ScramClient;

/// How long an errand may take.
const PATIENCE: u64 = 3 * SECOND;
/// A password that nobody ever has.
const NEVER: u64 = u64::MAX;
const FACTS: [Fact; 8] = [
    Fact::Password("ann"),
    Fact::Password("bob"),
    Fact::Password("cat"),
    Fact::Right("dan"),
    Fact::Right("eve"),
    Fact::Right("fay"),
    Fact::Quota("ann"),
    Fact::Quota(LOAD_USER),
];

/// The warden.
#[derive(Debug, Default)]
pub struct Warden {
    /// What is left to read, if this is an audit.
    audit: Option<Vec<(ShardAddress, Fact)>>,
    errand: Option<Box<Errand>>,
    answer: Option<Bytes>,
}

#[derive(Debug)]
struct Errand {
    fact: Fact,
    /// The value to set. Without one, the fact is read.
    value: Option<u64>,
    connection: u64,
    place: ShardAddress,
    process: Process,
    witness: Witness,
    since: u64,
    awaited: Awaited,
}

/// The response that an errand waits for.
#[derive(Debug)]
enum Awaited {
    Handshake,
    Challenge(ScramClient),
    /// The node has the password `held`, and the warden has tried `tried`.
    Verdict {
        scram: ScramClient,
        held: u64,
        tried: u64,
    },
    Value(Fact),
    Change(u64),
    /// The errand is over.
    Nothing {
        is_done: bool,
    },
}

impl Warden {
    /// A warden for an audit of all nodes that run.
    pub fn auditing(world: &World) -> Warden {
        let nodes = world.hosts.iter().enumerate();
        let running = nodes.filter(|(node, host)| world.belongs(*node) && !host.is_gone);
        let places = running.flat_map(|(node, host)| {
            (0..host.shards).map(move |shard| ShardAddress { node, shard })
        });
        let todo = places.flat_map(|place| FACTS.map(|fact| (place, fact))).collect();
        Warden { audit: Some(todo), ..Warden::default() }
    }

    fn begin(&self, world: &mut World, number: usize) -> Option<Errand> {
        let (mut place, (fact, value)) = match &self.audit {
            Some(todo) => todo.last().map(|(place, fact)| (*place, (*fact, None)))?,
            None => (world.random_place(), choose(world)),
        };
        // The node may have fewer shards than when the audit began.
        place.shard %= world.hosts[place.node].shards;
        let process = (place.node, world.hosts[place.node].life);
        let witness = match self.audit {
            Some(_) => Witness::Audited,
            None if world.is_cluster() => Witness::Member(process),
            None => Witness::Alone,
        };
        let (connection, awaited) = if let (Fact::Right(user), None) = (fact, value) {
            let id = world.connect_as(number, place, FIRST_LISTENER, TlsPeer::User(user.into()))?;
            // Rights only count on a node that knows that ACLs are on.
            requests::read(world, id, Fact::Authorizer);
            (id, Awaited::Value(Fact::Authorizer))
        } else {
            let id = world.connect_as(number, place, SASL_LISTENER, TlsPeer::Anonymous)?;
            let request = SaslHandshakeRequest::default()
                .with_mechanism(Mechanism::Scram(HASH).name().into());
            world.ask(id, 1, What::Access, None, &request);
            world.connections.get_mut(&id)?.may_be_closed = true;
            (id, Awaited::Handshake)
        };
        Some(Errand { fact, value, connection, place, process, witness, since: world.now, awaited })
    }
}

impl Behaviour for Warden {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        let Some(errand) = &mut self.errand else {
            if self.is_done() && !world.is_loaded() {
                return Ok(None);
            }
            self.errand = self.begin(world, link.client).map(Box::new);
            link.connection = self.errand.as_ref().map(|errand| errand.connection);
            return Ok(Some(5 * MS));
        };
        if let Some(frame) = self.answer.take() {
            let next = errand.go_on(world, &frame);
            errand.awaited = next.map_err(|why| format!("access: {:?}: {why}", errand.place))?;
        }
        let is_done = match errand.awaited {
            Awaited::Nothing { is_done } => is_done,
            _ if link.connection.is_none() || world.now > errand.since + PATIENCE => false,
            _ => return Ok(Some(2 * MS)),
        };
        link.hang_up(world);
        self.errand = None;
        let Some(todo) = &mut self.audit else { return Ok(Some(world.random.around(100 * MS))) };
        todo.pop_if(|_| is_done);
        Ok(Some(MS))
    }

    fn told(&mut self, _: &mut World, reply: Reply) {
        if let Reply::Frame(frame) = reply {
            self.answer = Some(frame);
        }
    }

    fn is_done(&self) -> bool {
        self.audit.as_ref().is_none_or(Vec::is_empty)
    }
}

/// The next fact to read, or to set to a value.
fn choose(world: &mut World) -> (Fact, Option<u64>) {
    if world.checks.access.possible(Fact::Authorizer, Witness::Alone).contains(&0) {
        return (Fact::Authorizer, Some(1));
    }
    let fact = world.random.pick(&FACTS);
    // The time makes a value that no change has had before.
    let new = if matches!(fact, Fact::Right(_)) { 1 } else { world.now / MS };
    (fact, world.random.pick(&[None, None, None, None, Some(0), Some(new), Some(new)]))
}

impl Errand {
    /// The user as whom the warden logs in.
    fn user(&self) -> &'static str {
        match (self.fact, self.value) {
            (Fact::Password(user), None) => user,
            _ => FIRST_USER,
        }
    }

    fn say(&self, world: &mut World, message: String) {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        world.ask(self.connection, 2, What::Access, None, &request);
    }

    /// Checks a response, and sends the next request.
    fn go_on(&mut self, world: &mut World, frame: &Bytes) -> Result<Awaited, String> {
        Ok(match std::mem::replace(&mut self.awaited, Awaited::Nothing { is_done: false }) {
            Awaited::Handshake => {
                let (scram, first) =
                    ScramClient::begin(HASH, self.user(), &world.now.to_le_bytes());
                self.say(world, first);
                Awaited::Challenge(scram)
            }
            Awaited::Challenge(scram) => self.prove(world, scram, &wire::response(2, frame)?)?,
            Awaited::Verdict { scram, held, tried } => {
                let answer: SaslAuthenticateResponse = wire::response(2, frame)?;
                let is_in = ErrorCode(answer.error_code).is_none();
                // The password may have changed since the challenge.
                let possible =
                    world.checks.access.possible(Fact::Password(self.user()), self.witness);
                if is_in && tried != held || !is_in && possible == [tried] {
                    return Err(format!("password {tried} for {held} is answered by {answer:?}"));
                }
                if is_in {
                    scram.finish(&answer.auth_bytes)?;
                }
                world.report.counts.logins += 1;
                self.after_login(world, is_in)
            }
            Awaited::Value(fact) => {
                let value = requests::value(fact, frame)?;
                world.checks.access.seen(fact, value, self.witness)?;
                if (fact, value) == (Fact::Authorizer, 1) {
                    requests::read(world, self.connection, self.fact);
                    return Ok(Awaited::Value(self.fact));
                }
                Awaited::Nothing { is_done: true }
            }
            Awaited::Change(value) => {
                match requests::changed(self.fact, value, frame)? {
                    Outcome::Made => {
                        world.report.counts.access_changes += 1;
                        world.checks.access.acknowledged(self.fact, self.process);
                    }
                    Outcome::Refused => world.checks.access.refused(self.fact),
                    Outcome::Unknown => {}
                }
                Awaited::Nothing { is_done: true }
            }
            over @ Awaited::Nothing { .. } => over,
        })
    }

    /// Answers a challenge with the right password, an earlier or later one, or a wrong one.
    fn prove(
        &self,
        world: &mut World,
        mut scram: ScramClient,
        challenge: &SaslAuthenticateResponse,
    ) -> Result<Awaited, String> {
        let fact = Fact::Password(self.user());
        let mut others = world.checks.access.history(fact);
        others.retain(|password| *password != 0);
        others.push(NEVER);
        let mut held = 0;
        let mut tried = FIRST_PASSWORD;
        let proof = scram.prove(&challenge.auth_bytes, |salt, _| {
            held = access::password_of(salt);
            if self.user() != FIRST_USER {
                let is_honest = held != 0 && world.random.chance(60);
                tried = if is_honest { held } else { world.random.pick(&others) };
            }
            access::salted(tried)
        })?;
        world.checks.access.seen(fact, held, self.witness)?;
        self.say(world, proof);
        Ok(Awaited::Verdict { scram, held, tried })
    }

    fn after_login(&self, world: &mut World, is_in: bool) -> Awaited {
        let Errand { fact, connection, .. } = *self;
        match self.value {
            _ if self.user() != FIRST_USER => Awaited::Nothing { is_done: true },
            _ if !is_in => Awaited::Nothing { is_done: false },
            Some(value) => {
                let told = || format!("{fact:?} is set to {value}");
                world.trace.event(world.now, &[24, value], told);
                requests::change(world, connection, fact, value);
                world.checks.access.sent(fact, value);
                Awaited::Change(value)
            }
            None => {
                requests::read(world, connection, fact);
                Awaited::Value(fact)
            }
        }
    }
}
