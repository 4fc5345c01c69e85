//! Quotas as Kafka has them: who has one, what it limits, and which one counts for a client.

use std::fmt;

use core::net::IpAddr;

use super::Access;
use hutong_protocol::limits::USER_NAME_BYTES_MAX;

/// Kafka's names for the parts of an entity, in the order of [`Entity`].
pub(crate) const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];

/// One part of the entity that a quota applies to: its user, its client id or its IP address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityPart {
    /// The entity has no such part. Clients share the quota, whatever their value for this part is.
    #[default]
    Absent,
    /// Kafka's default entity: each name without a quota of its own gets a separate quota of this
    /// size.
    Default,
    Is(String),
}

/// The owner of a quota: a user, a client id, both together, or an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entity(pub [EntityPart; 3]);

/// The rate that a quota limits. The numbers are stored on disk, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaKey {
    ProducedBytes = 0,
    FetchedBytes = 1,
    /// Partitions that are created or deleted.
    Partitions = 2,
    Connections = 3,
}

/// How much is allowed in a second. A stored rate is finite and positive.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate(pub f64);

impl Eq for Rate {}

impl QuotaKey {
    /// All kinds of quotas, in the order of their numbers.
    pub const ALL: [QuotaKey; 4] =
        [Self::ProducedBytes, Self::FetchedBytes, Self::Partitions, Self::Connections];

    /// Kafka's name for this kind of quota.
    pub fn name(self) -> &'static str {
        match self {
            QuotaKey::ProducedBytes => "producer_byte_rate",
            QuotaKey::FetchedBytes => "consumer_byte_rate",
            QuotaKey::Partitions => "controller_mutation_rate",
            QuotaKey::Connections => "connection_creation_rate",
        }
    }
}

/// The canonical form of an IP address, under which its quota is stored.
pub(crate) fn canonical_address(text: &str) -> Option<String> {
    text.parse::<IpAddr>().ok().map(|address| address.to_canonical().to_string())
}

impl Entity {
    /// Whether this entity can have these rates. `None` removes one.
    pub(super) fn check(&self, rates: &[(QuotaKey, Option<Rate>)]) -> Result<(), String> {
        let [user, client_id, ip] = &self.0;
        let is_address = *ip != EntityPart::Absent;
        if is_address == (*user != EntityPart::Absent || *client_id != EntityPart::Absent) {
            return Err("A quota is for a user, a client id, both of them, or an ip.".into());
        }
        let is_odd = |name: &str| !(1..=USER_NAME_BYTES_MAX).contains(&name.len());
        if self.0.iter().any(|name| matches!(name, EntityPart::Is(name) if is_odd(name))) {
            return Err(format!("A name in a quota has 1 to {USER_NAME_BYTES_MAX} bytes."));
        }
        if matches!(ip, EntityPart::Is(ip) if canonical_address(ip).as_ref() != Some(ip)) {
            return Err("An ip must be an IP address. Host names are never looked up.".into());
        }
        for (at, (key, rate)) in rates.iter().enumerate() {
            let name = key.name();
            if rates[..at].iter().any(|(other, _)| other == key) {
                return Err(format!("{name} is there twice: name it once."));
            }
            if is_address != (*key == QuotaKey::Connections) {
                let owner = if is_address { "users and client ids" } else { "an ip" };
                return Err(format!("{name} is a quota for {owner}."));
            }
            if rate.is_some_and(|Rate(rate)| !(rate.is_finite() && rate > 0.0)) {
                return Err(format!("{name} must be a number above 0."));
            }
        }
        Ok(())
    }
}

impl fmt::Display for Entity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = ENTITY_TYPES.iter().zip(&self.0).filter_map(|(kind, name)| match name {
            EntityPart::Absent => None,
            EntityPart::Default => Some(format!("default {kind}")),
            EntityPart::Is(name) => Some(format!("{kind} {name}")),
        });
        f.write_str(&parts.collect::<Vec<_>>().join(" with "))
    }
}

impl Access {
    /// The most specific quota for a client, with the entity that has it. `names` are the client's
    /// user, client id and address.
    pub fn quota(&self, key: QuotaKey, names: [&str; 3]) -> Option<(Entity, Rate)> {
        let [users, client_ids, ips] = names
            .map(|name| [EntityPart::Is(name.to_owned()), EntityPart::Default, EntityPart::Absent]);
        let with_rate = |entity: Entity| {
            let rate = *self.quotas.get(&entity)?.get(&key)?;
            Some((entity, rate))
        };
        if key == QuotaKey::Connections {
            let of = |ip| Entity([EntityPart::Absent, EntityPart::Absent, ip]);
            return ips.into_iter().map(of).find_map(with_rate);
        }
        users.iter().find_map(|user| {
            let of = |client_id: &EntityPart| {
                Entity([user.clone(), client_id.clone(), EntityPart::Absent])
            };
            client_ids.iter().map(of).find_map(with_rate)
        })
    }
}
