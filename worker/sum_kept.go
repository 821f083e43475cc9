package worker

import (
	"slices"

	"github.com/dptune/dpt/allreduce/fixed"
	"github.com/dptune/dpt/coordinator/ids"
)

// keptSum is the sum of the gradients of one call of an engine, as the cache holds it. A retry can use it if its
// shard has all of those micro-batches, which the leader prefers.
type keptSum struct {
	gradient *fixed.Accumulator
	members  []contributionKey
}

// keepsSum reports whether the current call is long, and the cache can hold its sum. The copy would slow every
// short call by more than a failure costs it.
func (t *trainer) keepsSum() bool {
	return t.work.longCall && sumBytes(t.acc) <= maxCacheBytes && t.stateDigest() != ids.Digest{}
}

// putSum stores the contributions of a call that the engine has summed, either all of them or none.
func (cache *contributionCache) putSum(keys []contributionKey, list []*contribution) {
	sum := list[0].kept
	if sum == nil {
		return
	}

	cache.mu.Lock()
	defer cache.mu.Unlock()
	if !cache.makeRoom(keys[0], sumBytes(sum.gradient)) || slices.ContainsFunc(keys, cache.has) {
		return
	}

	sum.members = keys
	for i, c := range list {
		entry := &contribution{loss: c.loss, tokens: c.tokens, summed: true, kept: sum}
		if i == 0 {
			entry.earlier = sum.gradient
		}
		cache.store(keys[i], entry)
	}
}

// sumsWithin returns the contributions of the sums whose members are all in a shard, by their index. It drops
// the sums that the shard has only a part of, so that their members can be stored again.
func (cache *contributionCache) sumsWithin(shard []contributionKey) map[int32]*contribution {
	cache.mu.Lock()
	defer cache.mu.Unlock()

	found := map[*keptSum][]contributionKey{}
	for _, k := range shard {
		if c := cache.entries[k]; c != nil && c.summed {
			found[c.kept] = append(found[c.kept], k)
		}
	}

	usable := map[int32]*contribution{}
	for sum, keys := range found {
		for _, k := range sum.members {
			if len(keys) == len(sum.members) {
				usable[k.index] = cache.entries[k]
			} else {
				cache.remove(k)
			}
		}
	}
	return usable
}
