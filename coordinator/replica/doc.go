// Package replica is one replica of the coordinator's state: a raft node, the state machine
// (package fsm) that it feeds, and what both keep on disk.
//
//	open, node           opening a replica, alone or as one of several; proposing; stopping
//	leadership           who leads
//	identity, founding   of which cluster this replica is, and how it becomes part of one
//	membership           the members, and how the leader admits new ones
//	peers, transport     where the others are, and raft's messages to and from them
//	greeting, stream     connections between replicas, which tell strangers and clusters apart
//	waiting              whom this replica waits for
//	takeover             a log that one replica goes on with alone
//	machine              the state machine behind a lock: views, status and changes
//	checkedlog, bolt     raft's log and vote in a bolt file, with a checksum for every entry
//	snapshots            raft's snapshots, each a file with a digest
//	superseded, applied  entries that a snapshot replaces; messages that bring nothing new
//	hclog                raft's own log lines as slog lines
//	storage              what a simulation replaces the files with
//
// Nothing outside this package uses raft.
package replica
