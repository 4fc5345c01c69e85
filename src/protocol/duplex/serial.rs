//! The numbers of requests, and the errors that a frame's number can show.

use std::fmt;

use thiserror::Error;

/// The number of a request, counted by its sender. It has 31 bits, and 0 follows the last one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Serial(u32);

/// A frame has a wrong serial. Nothing behind it can be trusted, so the connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SerialError {
    /// The request of this answer hasn't been sent yet.
    #[error("an answer to request {0}, which was never sent")]
    NeverSent(Serial),
    /// The request of this answer was answered before.
    #[error("another answer to request {0}, which has been answered")]
    AnsweredBefore(Serial),
    /// The request has the wrong number. Requests are numbered one by one.
    #[error("request {came} where request {due} was due")]
    OutOfTurn {
        /// The number that it has.
        came: Serial,
        /// The number that it must have.
        due: Serial,
    },
}

/// Checks the numbers of the other side's requests.
#[derive(Clone, Copy, Debug, Default)]
pub struct Incoming {
    due: Serial,
}

impl Serial {
    /// How many different serials there are.
    pub const COUNT: u32 = 1 << 31;

    /// The serial with this number. Only the low 31 bits count.
    pub const fn new(number: u32) -> Serial {
        Serial(number % Serial::COUNT)
    }

    /// The number, which is below [`Serial::COUNT`].
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The serial that follows `steps` later.
    pub const fn after(self, steps: u32) -> Serial {
        Serial::new(self.0.wrapping_add(steps))
    }

    /// How many steps lead from `earlier` to this serial, even if the numbers wrap in between.
    pub const fn since(self, earlier: Serial) -> u32 {
        self.0.wrapping_sub(earlier.0) % Serial::COUNT
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Incoming {
    /// Checks that a request has the next number.
    pub fn check(&mut self, came: Serial) -> Result<(), SerialError> {
        if came != self.due {
            return Err(SerialError::OutOfTurn { came, due: self.due });
        }
        self.due = came.after(1);
        Ok(())
    }
}
