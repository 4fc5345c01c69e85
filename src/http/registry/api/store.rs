//! How a change gets into the topic. The registry has no leader: a node reads to the end of the
//! log, decides, and appends on condition that the log still ends there.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use super::answers::Problem;
use crate::registry::audit::Author;
use crate::registry::limits::REGISTRY_WRITE_TIMEOUT;
use hutong_node::registry::{Appended, Schemas};
use hutong_schema::registry::{Code, Lineage, Refusal, Registry, RegistryChange};

/// Held while a change is appended. The changes of one node would only overtake each other.
static TURN: Mutex<()> = Mutex::new(());

/// Decides on a change until its records are durable, and then writes it to the audit log in the
/// words of `describe`. This blocks.
pub fn commit<T>(
    schemas: &Schemas,
    author: &Author,
    mut decide: impl FnMut(&Registry, &Lineage) -> Result<RegistryChange<T>, Refusal>,
    describe: impl FnOnce(&T) -> String,
) -> Result<T, Problem> {
    // The first decision does the slow work, and needs no turn. If it finds nothing to write, it
    // also needs no topic that may be written.
    let trial = decide(&schemas.sync()?.registry, &Lineage::default())?;
    if trial.records.is_empty() {
        return Ok(trial.outcome);
    }
    let began = Instant::now();
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    while began.elapsed() < REGISTRY_WRITE_TIMEOUT {
        let view = schemas.prepare()?;
        let Some(lineage) = &view.lineage else { continue };
        let ids_to_skip = lineage.ids_to_skip(view.registry.end());
        let change = decide(&view.registry, &Lineage { name: lineage.text(), ids_to_skip })?;
        if change.records.is_empty() {
            return Ok(change.outcome);
        }
        if let Appended::Done = schemas.append(&view, change.end, &change.records)? {
            author.changed(&describe(&change.outcome));
            return Ok(change.outcome);
        }
    }
    let why = "Other changes of the registry have come first for too long: try again.";
    Err(Code::Timeout.because(why).into())
}
