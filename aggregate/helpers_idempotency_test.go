package aggregate_test

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

// outcomes stores the stub's idempotency keys. Its appends go through the stub, so that a test can make them fail.
type outcomes struct {
	mu     sync.Mutex
	stored map[[2]string]storedOutcome
	// intercept, if set, replaces AppendOnce. It can call next to perform the real append.
	intercept func(next onceFunc, claim eventstore.Claim, outcome eventstore.Outcome) (eventstore.Outcome, error)
	claims    []eventstore.Claim // the claims of all AppendOnce calls
	lookups   int
	lookupErr error // fails FirstOutcome, if set
	held      map[[2]string]bool
	holds     int
}

type onceFunc func() (eventstore.Outcome, error)

type storedOutcome struct {
	claim   eventstore.Claim
	outcome eventstore.Outcome
}

func (s *stub) AppendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes ...eventstore.Write) (eventstore.Outcome, error) {
	if err := protocol.ValidateOnce(claim, outcome, writes); err != nil {
		return eventstore.Outcome{}, err
	}
	s.once.mu.Lock()
	s.once.claims = append(s.once.claims, claim)
	s.once.mu.Unlock()
	next := func() (eventstore.Outcome, error) {
		s.once.mu.Lock()
		defer s.once.mu.Unlock()
		if first, found, err := s.once.find(claim); found || err != nil {
			return first, err
		}
		if len(writes) > 0 {
			result, err := s.Append(ctx, writes...)
			if err != nil {
				return eventstore.Outcome{}, err
			}
			outcome.Token, outcome.RecordedAt = result.Token, result.RecordedAt
			for _, w := range writes {
				outcome.Streams = append(outcome.Streams, eventstore.OutcomeStream{Stream: w.Stream, Version: result.Versions[w.Stream], Events: len(w.Events)})
			}
		}
		outcome.Result = slices.Clone(outcome.Result)
		if s.once.stored == nil {
			s.once.stored = map[[2]string]storedOutcome{}
		}
		s.once.stored[[2]string{claim.Scope, claim.Key}] = storedOutcome{claim, outcome}
		return outcome, nil
	}
	if s.once.intercept != nil {
		return s.once.intercept(next, claim, outcome)
	}
	return next()
}

func (s *stub) FirstOutcome(_ context.Context, claim eventstore.Claim) (eventstore.Outcome, bool, error) {
	s.once.mu.Lock()
	defer s.once.mu.Unlock()
	s.once.lookups++
	if s.once.lookupErr != nil {
		return eventstore.Outcome{}, false, s.once.lookupErr
	}
	return s.once.find(claim)
}

func (o *outcomes) find(claim eventstore.Claim) (eventstore.Outcome, bool, error) {
	known, found := o.stored[[2]string{claim.Scope, claim.Key}]
	if !found {
		return eventstore.Outcome{}, false, nil
	}
	if string(known.claim.Request) != string(claim.Request) {
		return eventstore.Outcome{}, false, &eventstore.ReusedKeyError{Scope: claim.Scope, Key: claim.Key}
	}
	known.outcome.Repeated = known.claim.Call != claim.Call
	return known.outcome, true, nil
}

func (s *stub) HoldKey(_ context.Context, claim eventstore.Claim) (func(), error) {
	s.once.mu.Lock()
	defer s.once.mu.Unlock()
	id := [2]string{claim.Scope, claim.Key}
	if s.once.held[id] {
		return nil, &eventstore.InProgressError{Scope: claim.Scope, Key: claim.Key}
	}
	if s.once.held == nil {
		s.once.held = map[[2]string]bool{}
	}
	s.once.held[id] = true
	s.once.holds++
	return func() {
		s.once.mu.Lock()
		defer s.once.mu.Unlock()
		delete(s.once.held, id)
	}, nil
}

// WithStreamsLocked records the streams without locking them.
func (s *stub) WithStreamsLocked(ctx context.Context, claim *eventstore.Claim, streams []eventstore.StreamID, f func(context.Context, eventstore.LockedStreams) error) error {
	s.mu.Lock()
	s.locked = append(s.locked, streams)
	s.mu.Unlock()
	if s.lock != nil {
		return s.lock(func() error { return f(ctx, s) })
	}
	return f(ctx, s)
}

// redirectingStore redirects all reads and appends to the stream target, if that is set.
type redirectingStore struct {
	*stub
	target eventstore.StreamID
}

func (s *redirectingStore) ReadStream(ctx context.Context, id eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	if s.target != (eventstore.StreamID{}) {
		id = s.target
	}
	return s.stub.ReadStream(ctx, id, r)
}

func (s *redirectingStore) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	if s.target == (eventstore.StreamID{}) {
		return s.stub.Append(ctx, writes...)
	}
	asked := writes[0].Stream
	writes[0].Stream = s.target
	result, err := s.stub.Append(ctx, writes...)
	var conflict *eventstore.ConflictError
	if errors.As(err, &conflict) {
		return result, &eventstore.ConflictError{Stream: asked, Expected: conflict.Expected, Actual: conflict.Actual}
	}
	return result, err
}
