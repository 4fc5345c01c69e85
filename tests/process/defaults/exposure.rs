//! Tests of what a node opens to the network and to local users.
