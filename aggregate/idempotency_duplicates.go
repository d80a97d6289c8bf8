package aggregate

import (
	"cmp"
	"context"
	"hash/maphash"
	"sync/atomic"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/ability"
)

// keyLocks serializes the calls in this process that share an idempotency key. It is global because a key is not tied
// to a repository. It holds only the keys in use.
var keyLocks = newKeyedMutex[keyLockID](holdTimeout)

type keyLockID struct {
	store      ability.Store
	scope, key string
}

// lock waits for other calls with the same key. With [TellIfRunning] it returns an [*eventstore.InProgressError]
// instead, even if the other call runs in another process. If an outcome is stored, unlock wakes all waiters.
func (k *commandKey) lock(ctx context.Context) (unlock func(repeated bool), err error) {
	if k.private {
		return func(bool) {}, nil
	}
	id, history := keyLockID{k.store, k.claim.Scope, k.claim.Key}, historyOf(k.store)
	var held *ticket
	release := func() {}
	if !k.option.failIfRunning {
		held, err = keyLocks.lock(ctx, id)
	} else if held = keyLocks.tryLock(id); held == nil {
		err = &eventstore.InProgressError{Scope: k.claim.Scope, Key: k.claim.Key}
	} else if release, err = k.store.HoldKey(ctx, k.claim); err != nil {
		keyLocks.unlock(id, held, false)
	}
	if err != nil {
		return nil, err
	}
	waited := held.granted != nil
	k.likelyDuplicate = waited || history.likelyDuplicate(k.claim)
	return func(repeated bool) {
		if keydetail.InvalidOf(k.option) == nil {
			history.add(k.claim, repeated)
		}
		release()
		keyLocks.unlock(id, held, k.stored)
	}, nil
}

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

func historyOf(store ability.Store) *keyHistory {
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
