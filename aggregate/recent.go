package aggregate

import (
	"cmp"
	"hash/maphash"
	"sync/atomic"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/daybook-go/daybook/eventstore"
)

// keyHistory predicts whether a command for one store is a duplicate. Only likely duplicates are looked up before they
// are decided; the append detects the others. A wrong prediction costs a round trip or a decision.
type keyHistory struct {
	recent *lru.Cache[uint64, struct{}] // hashes of the latest keys
	rate   atomic.Int64                 // moving average of the share of duplicates, out of fullRate
}

const (
	maxHistories  = 256
	maxRecentKeys = 4096
	fullRate      = 1 << 16
)

var (
	// histories is indexed by the hash of a store, so that it keeps no store alive.
	histories, _ = lru.New[uint64, *keyHistory](maxHistories)
	historySeed  = maphash.MakeSeed()
)

func historyOf(store any) *keyHistory {
	id := maphash.Comparable(historySeed, store)
	if h, ok := histories.Get(id); ok {
		return h
	}
	h := &keyHistory{}
	h.recent, _ = lru.New[uint64, struct{}](maxRecentKeys) // the size is valid
	earlier, _, _ := histories.PeekOrAdd(id, h)
	return cmp.Or(earlier, h)
}

func hashOf(claim eventstore.Claim) uint64 {
	return maphash.Comparable(historySeed, [2]string{claim.Scope, claim.Key})
}

// likelyDuplicate reports whether the key was used recently, or more than one command in 16 is a duplicate.
func (h *keyHistory) likelyDuplicate(claim eventstore.Claim) bool {
	return h.rate.Load() > fullRate/16 || h.recent.Contains(hashOf(claim))
}

func (h *keyHistory) add(claim eventstore.Claim, duplicate bool) {
	h.recent.Add(hashOf(claim), struct{}{})
	sample, rate := int64(0), h.rate.Load()
	if duplicate {
		sample = fullRate
	}
	h.rate.CompareAndSwap(rate, rate+(sample-rate)/32) // a lost update is harmless
}
