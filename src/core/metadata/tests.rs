//! Tests the catalog with examples and with random sequences of commands.

mod examples;
mod moves;
mod properties;

use std::collections::BTreeMap;

use super::{Applied, Catalog, CatalogError, Command};
use hutong_protocol::model::ids::{NodeId, TopicId};
use hutong_protocol::model::release::FeatureLevel;

fn id(number: u8) -> TopicId {
    TopicId([number; 16])
}

fn create(name: &str, number: u8, partitions: i32) -> Command {
    Command::CreateTopic {
        name: name.to_owned(),
        id: id(number),
        partitions,
        replication_factor: -1,
        config: BTreeMap::new(),
        down: Some(Vec::new()),
    }
}

fn delete(number: u8) -> Command {
    Command::DeleteTopic { id: id(number), terms: Vec::new() }
}

fn bytes(catalog: &Catalog) -> Vec<u8> {
    let mut bytes = Vec::new();
    catalog.encode(&mut bytes);
    bytes
}

/// Applies a command, and checks that `check` gives the same result.
fn apply(catalog: &mut Catalog, command: &Command) -> Result<Applied, CatalogError> {
    let checked = catalog.check(command);
    let applied = catalog.apply(command);
    assert_eq!(checked, applied.as_ref().map(drop).map_err(Clone::clone));
    applied
}
