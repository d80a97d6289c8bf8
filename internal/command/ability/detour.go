package ability

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/chain"
	"github.com/daybook-go/daybook/internal/ctxvalue/stage"
)

// An append in a shared commit, under a lock or in a saga's transaction goes to an appender of its own, and not to the
// store's Append. An observing wrapper must still see it, so it takes a detour: the repository calls the wrapper, the
// wrapper calls the store, and the store passes the call on to that appender.
//
// The store recognizes the append by the ID of its first event. A mark in the context would be lost by a wrapper that
// replaces the context, and would divert the wrapper's own appends.

// detours has the appends that are on their way through the observers of one store.
type detours struct {
	count   atomic.Int64 // lets a store without observers skip the lookup
	byEvent sync.Map     // uuid.UUID to *detour
}

// detour is one append. It reaches its target at most once, however often the wrapper sends it.
type detour struct {
	target eventstore.Appender

	once     sync.Once
	atTarget atomic.Bool // the target is running, and may itself call the store
	result   eventstore.AppendResult
	outcome  eventstore.Outcome
	err      error
}

var (
	errNotForwarded = errors.New("an observing wrapper has not passed an append on to its store: " +
		"forward each call with the same events and method, or remove the declaration that the wrapper only observes")
	errInterrupted = fmt.Errorf("%w: an observing wrapper has recovered from a panic of the store", eventstore.ErrUnconfirmed)
)

// Appender sends the appends of commands.
type Appender struct {
	set    *Set
	direct eventstore.Appender
	detour bool
}

// Plain returns an Appender that calls store, whose abilities are s.
func (s *Set) Plain(store eventstore.Appender) Appender { return Appender{set: s, direct: store} }

// Via returns an Appender that calls target in place of the store. A wrapper that observes the store sees these calls.
func (s *Set) Via(target eventstore.Appender) Appender {
	return Appender{set: s, direct: target, detour: s.observer != nil && s.IsOwn()}
}

// Append implements [eventstore.Appender].
func (a Appender) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	if !a.detour || firstID(writes) == uuid.Nil {
		return a.direct.Append(ctx, writes...)
	}
	d := a.set.detours.take(writes, a.direct, func() error {
		_, err := a.set.observer.Append(ctx, writes...)
		return err
	})
	return d.result, d.err
}

// AppendOnce implements [eventstore.OnceAppender]. The store must have Keys.
func (a Appender) AppendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes ...eventstore.Write) (eventstore.Outcome, error) {
	direct := a.direct.(eventstore.LockedStreams)
	if !a.detour || firstID(writes) == uuid.Nil {
		return direct.AppendOnce(ctx, claim, outcome, writes...)
	}
	d := a.set.detours.take(writes, direct, func() error {
		_, err := a.set.Keys.Value.AppendOnce(ctx, claim, outcome, writes...)
		return err
	})
	return d.outcome, d.err
}

// take calls the wrapper, and returns the target's result. The wrapper's own error counts only if it has called no store.
func (all *detours) take(writes []eventstore.Write, target eventstore.Appender, callWrapper func() error) *detour {
	d := &detour{target: target, err: errNotForwarded}
	id := firstID(writes)
	all.count.Add(1)
	all.byEvent.Store(id, d)
	defer all.count.Add(-1)
	defer all.byEvent.Delete(id)

	err := callWrapper()
	d.once.Do(func() {
		if err != nil {
			d.err = err
		}
	})
	return d
}

// Detour returns the appender to which a store must pass writes, or nil if it appends them as usual.
func (s *Set) Detour(writes []eventstore.Write) eventstore.LockedStreams {
	if s.detours.count.Load() == 0 {
		return nil
	}
	found, _ := s.detours.byEvent.Load(firstID(writes))
	if d, ok := found.(*detour); ok && !d.atTarget.Load() {
		return d
	}
	return nil
}

func (d *detour) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	err := d.arrive(func() { d.result, d.err = d.target.Append(ctx, writes...) })
	return d.result, err
}

func (d *detour) AppendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes ...eventstore.Write) (eventstore.Outcome, error) {
	target, ok := d.target.(eventstore.LockedStreams)
	if !ok {
		return eventstore.Outcome{}, errNotForwarded
	}
	err := d.arrive(func() { d.outcome, d.err = target.AppendOnce(ctx, claim, outcome, writes...) })
	return d.outcome, err
}

// arrive calls the target unless that has happened, and returns the error that the wrapper sees. To the wrapper, an
// append that has stored nothing and will be decided again is a conflict.
func (d *detour) arrive(callTarget func()) error {
	d.once.Do(func() {
		d.err = errInterrupted
		d.atTarget.Store(true)
		defer d.atTarget.Store(false)
		callTarget()
	})
	if _, rejected := errors.AsType[*chain.Rejection](d.err); rejected || errors.Is(d.err, stage.ErrDeferred) {
		return fmt.Errorf("%w: %v", eventstore.ErrConflict, d.err)
	}
	return d.err
}

func firstID(writes []eventstore.Write) uuid.UUID {
	for _, w := range writes {
		if len(w.Events) > 0 {
			return w.Events[0].ID
		}
	}
	return uuid.Nil
}
