//! A change that would delete records at once needs a confirmation.
