package aggregate

import (
	"context"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
)

// keyLocks serializes the calls in this process that share an idempotency key. It is global because a key is not tied
// to a repository. It holds only the keys in use.
var keyLocks = newKeyedMutex[keyLockID](holdTimeout)

// keyLockID identifies an idempotency key in a store.
type keyLockID struct {
	store      any
	scope, key string
}

// lock waits for other calls with the same key. With [TellIfRunning] it returns an [*eventstore.InProgressError]
// instead, even if the other call runs in another process. If an outcome is stored, unlock wakes all waiting calls at
// once.
func (k *commandKey) lock(ctx context.Context) (unlock func(repeated bool), err error) {
	id, history := keyLockID{k, k.claim.Scope, k.claim.Key}, (*keyHistory)(nil)
	if reflect.ValueOf(k.store).Comparable() { // otherwise the store has no identity, and the call shares no lock or history
		id.store, history = k.store, historyOf(k.store)
	}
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
	k.likelyDuplicate = waited || history != nil && history.likelyDuplicate(k.claim)
	return func(repeated bool) {
		if history != nil {
			history.add(k.claim, repeated)
		}
		release()
		keyLocks.unlock(id, held, k.stored)
	}, nil
}
