// Package blobsync replicates trainer states that are too large for the raft log. The log holds
// only the digest and size of such a state, and each replica stores it as a blob:
//
//   - The leader's plan tells one worker to upload the state after a step.
//   - The worker streams it to the leader ([Sync.Store]).
//   - The leader commits a StateOffered entry.
//   - Each follower downloads the blob and reports that to the leader ([Sync.Run]).
//   - Once a majority has the blob, the leader commits the step.
//
// Unreferenced blobs are garbage collected.
package blobsync
