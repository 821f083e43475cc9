// Package replica implements one replica of the coordinator's state: a raft node, the state machine
// that it drives (package fsm), and their storage.
//
// On top of hashicorp/raft it adds checksums for the log and snapshots, automatic and safe cluster
// bootstrap, a handshake that keeps clusters apart, readmission of replicas that lost their disks,
// and peer address changes. No other production package imports raft.
package replica
