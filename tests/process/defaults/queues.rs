//! Tests of queues that hold records back.
