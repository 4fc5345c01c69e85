//! The target's list of the ACLs or quotas that were copied from a source. The list has a
//! *fingerprint* for each, which is a hash of its fields. An item with a fingerprint isn't copied
//! again, so one that is removed at the target doesn't come back.
//!
//! One more list has the keys of all sources' lists of ACLs, so that a mirror can tell whether
//! another source still has an ACL.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use kafka_protocol::messages::{CreateAclsRequest, DescribeAclsRequest};
use serde_json::{Value, json};

use super::survey::Pair;
use crate::cluster::Cluster;
use crate::connection::check;
use hutong_protocol::kafka::mirror_fields::{MIRROR_TAG, fingerprint};
use hutong_protocol::limits::ACLS_PER_CHANGE_MAX;
use hutong_protocol::model::codec::put_list;

/// The name of the list that has the keys of all sources' lists of ACLs.
const SOURCES: &str = "sources of ACLs";

#[derive(Debug, Default)]
pub(super) struct Fingerprints {
    /// The key under which the target stores the fingerprints. `None` for a user who may not
    /// describe the cluster.
    list: Option<u64>,
    pub all: BTreeSet<u64>,
}

/// Computes the hash by which the target remembers that an ACL or a quota with these fields was
/// copied.
pub(super) fn fingerprint_of(fields: Value) -> u64 {
    fingerprint(fields.to_string().as_bytes())
}

impl Fingerprints {
    /// Reads the target's fingerprints for this source, either those for ACLs or those for quotas,
    /// as `kind` says.
    pub(super) fn read(pair: &mut Pair, kind: &str) -> Result<Fingerprints> {
        let list =
            fingerprint_of(json!([kind, pair.source.metadata(Some(&[]))?.cluster_id.as_deref()]));
        Fingerprints::of_list(&mut pair.target, list)
    }

    fn of_list(target: &mut Cluster, list: u64) -> Result<Fingerprints> {
        let field = list.to_le_bytes().to_vec().into();
        let request = DescribeAclsRequest::default().with_unknown_tagged_field(MIRROR_TAG, field);
        let answer = target.controller()?.send(&request)?;
        let field = answer.unknown_tagged_fields.get(&MIRROR_TAG);
        let all = field
            .iter()
            .flat_map(|field| field.as_chunks().0)
            .map(|bytes| u64::from_le_bytes(*bytes));
        Ok(Fingerprints { list: field.map(|_| list), all: all.collect() })
    }

    /// Reads the fingerprints of all other lists that were [registered](Fingerprints::register).
    pub(super) fn of_other_sources(&self, target: &mut Cluster) -> Result<BTreeSet<u64>> {
        let lists = Fingerprints::of_list(target, fingerprint_of(json!(SOURCES)))?.all;
        let mut all = BTreeSet::new();
        for list in lists.into_iter().filter(|list| Some(*list) != self.list) {
            all.extend(Fingerprints::of_list(target, list)?.all);
        }
        Ok(all)
    }

    /// Makes this list known to the mirrors of other sources.
    pub(super) fn register(&self, target: &mut Cluster) -> Result<()> {
        let mut sources = Fingerprints::of_list(target, fingerprint_of(json!(SOURCES)))?;
        let new = sources.all.iter().copied().chain(self.list).collect();
        sources.store(target, &new)
    }

    /// Replaces the fingerprints at the target with `new`. Only the additions and removals are
    /// sent.
    pub(super) fn store(&mut self, target: &mut Cluster, new: &BTreeSet<u64>) -> Result<()> {
        let Some(list) = self.list else { return Ok(()) };
        for some in Vec::from_iter(self.all.symmetric_difference(new)).chunks(ACLS_PER_CHANGE_MAX) {
            let mut field = list.to_le_bytes().to_vec();
            put_list(&mut field, some, |out, hash| {
                out.extend(hash.to_le_bytes());
                out.push(u8::from(new.contains(*hash)));
            });
            let request = CreateAclsRequest::default();
            let request = request.with_unknown_tagged_field(MIRROR_TAG, field.into());
            let answer = target.ask_controller(&request, |answer| {
                answer.results.iter().map(|result| result.error_code).collect()
            })?;
            let result = answer.results.first().context("the answer is empty")?;
            check(result.error_code, result.error_message.as_ref())
                .context("the target doesn't note which ACLs and quotas are copied")?;
        }
        self.all.clone_from(new);
        Ok(())
    }
}
