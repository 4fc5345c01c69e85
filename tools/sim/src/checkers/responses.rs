//! Checks that every request gets exactly one response, in the order of the requests on its
//! connection.

use bytes::Bytes;

use crate::kafka::{Asked, Connection, wire};

/// A node has sent a complete response. Returns the request that it belongs to.
///
/// # Errors
/// If no request waits, or if an earlier request must be answered first.
pub fn given_out(connection: &mut Connection, frame: &Bytes) -> Result<Asked, String> {
    let correlation = wire::correlation(frame).ok_or("responses: one is too short")?;
    let Some(asked) = connection.awaiting.pop_front() else {
        return Err(format!("responses: one with number {correlation}, and no request waits"));
    };
    if asked.correlation != correlation {
        return Err(format!(
            "responses: number {correlation} came, and {} ({:?}) is next",
            asked.correlation, asked.what
        ));
    }
    Ok(asked)
}

/// A node wants to close a connection.
///
/// # Errors
/// If its client did nothing wrong, or has received only a part of a response.
pub fn closed(connection: &Connection) -> Result<(), String> {
    if connection.in_the_middle() {
        return Err("responses: a connection is closed in the middle of one".into());
    }
    if !connection.vandal && !connection.may_be_closed {
        return Err(format!(
            "responses: a connection is closed though its client did nothing wrong; it waits for \
             {:?}",
            connection.awaiting.front()
        ));
    }
    Ok(())
}
