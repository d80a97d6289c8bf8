package aggregate

import (
	"context"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
)

// running is the gate of this process: calls with one key go one after the other, whichever repository they come
// through. It belongs to no repository because a key does not. It holds the keys in use and nothing else.
var running = newTurns[gateKey](patience)

// gateKey names a command with a key in a store.
type gateKey struct {
	store      any
	scope, key string
}

// enter waits for other calls with the key. With [TellIfRunning] it returns an [*eventstore.InProgressError] instead,
// also for a call in another process. If an outcome is stored, leave releases all waiting calls at once.
func (k *keyed) enter(ctx context.Context) (leave func(repeated bool), err error) {
	place, history := gateKey{k, k.claim.Scope, k.claim.Key}, (*keyHistory)(nil)
	if reflect.ValueOf(k.store).Comparable() { // otherwise the store has no identity, and the call shares nothing
		place.store, history = k.store, historyOf(k.store)
	}
	var me *turn
	release := func() {}
	if !k.option.tell {
		me, err = running.enter(ctx, place)
	} else if me = running.tryEnter(place); me == nil {
		err = &eventstore.InProgressError{Scope: k.claim.Scope, Key: k.claim.Key}
	} else if release, err = k.store.HoldKey(ctx, k.claim); err != nil {
		running.leave(place, me, false)
	}
	if err != nil {
		return nil, err
	}
	waited := me.come != nil
	k.doubtful = waited || history != nil && history.likelyDuplicate(k.claim)
	return func(repeated bool) {
		if history != nil {
			history.add(k.claim, repeated)
		}
		release()
		running.leave(place, me, k.stored)
	}, nil
}
