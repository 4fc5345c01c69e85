//! Adds the samples about schemas to a page. A node that uses none has none.

use super::collect::Page;
use super::families;
use crate::registry::Schemas;

pub(super) fn of_node(page: &mut Page, schemas: &Schemas) {
    if schemas.is_following() {
        page.number(families::SCHEMAS_END, [], schemas.view().registry.end() as u64);
        page.number(families::SCHEMAS_CURRENT, [], schemas.is_current());
    }
    let Some(counts) = schemas.check_counts() else { return };
    page.number(families::SCHEMA_CHECKS, ["passed"], counts.passed);
    page.number(families::SCHEMA_CHECKS, ["refused"], counts.refused);
    page.number(families::SCHEMA_CHECKS, ["undecided"], counts.undecided);
    page.number(families::SCHEMA_CHECKED_BYTES, [], counts.bytes);
    page.number(families::SCHEMA_CHECKS_WAITING, [], counts.waiting);
}
