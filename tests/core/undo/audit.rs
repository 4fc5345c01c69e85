//! The audit log has the old values that undo a change.
