package aggregate_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var errGivenUp = errors.New("the caller has given up")

// Random commands succeed, conflict or fail after they have folded events, and callers modify every state that they get.
// Each state must still be the one of its version. A subtest's name has its seed.
func TestNoTwoCommandsShareAState(t *testing.T) {
	t.Parallel()
	for _, kind := range stateKinds {
		for seed := range uint64(3) {
			t.Run(fmt.Sprintf("%s/seed=%d", kind.name, seed), func(t *testing.T) {
				t.Parallel()
				r := newClockRun(t, kind, seed, untaggedClockCatalog)
				r.play(r.load, r.command, r.duplicate, r.refusal, r.failedAppend, r.conflict, r.unitOfWork, r.stagedPair)
			})
		}
	}
}

func TestNoTwoReadsOfABoundaryShareAState(t *testing.T) {
	t.Parallel()
	for _, kind := range stateKinds {
		if kind.keeping == notKept {
			continue
		}
		for seed := range uint64(3) {
			t.Run(fmt.Sprintf("%s/seed=%d", kind.name, seed), func(t *testing.T) {
				t.Parallel()
				r := newClockRun(t, kind, seed, clockCatalog)
				r.write(40) // enough for the boundary to be cached
				r.play(r.command, r.readBoundary, r.readBoundary)
				if r.store.resumed == 0 {
					t.Error("no read started from a cached state, so the test proves nothing")
				}
			})
		}
	}
}

// clockStore is a memory store whose appends can fail, and whose boundaries can be cached.
type clockStore struct {
	stored ability.Set // before the test has changed it
	ability.Fake
	*memory.Store
	failure error
	head    int64
	resumed int // the reads of a boundary that started from a cached state
}

func (s *clockStore) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	if s.failure != nil {
		return eventstore.AppendResult{}, s.failure
	}
	return s.Store.Append(ctx, writes...)
}

func (s *clockStore) taggedHead(context.Context, string) (tagging.Head, error) {
	return tagging.Head{Position: s.head, Stamp: 1}, nil
}

func (s *clockStore) readTagged(ctx context.Context, q tagging.Query, each func(eventstore.RecordedEvent) error) error {
	if q.Known.Through > 0 {
		s.resumed++
	}
	return s.stored.ReadTagged(ctx, q, func(e eventstore.RecordedEvent) error {
		if e.Position.Ordinal() < q.Known.Through {
			return nil
		}
		return each(e)
	})
}

const clockID = "a"

// clockRun is a sequence of random steps on one clock.
type clockRun struct {
	t        *testing.T
	kind     stateKind
	random   *rand.Rand
	store    *clockStore
	catalog  *eventstore.Catalog
	clocks   clocks
	other    clocks // another process
	boundary func(*aggregate.Work, string) (any, error)
	version  eventstore.Version // of the stored stream
}

func newClockRun(t *testing.T, kind stateKind, seed uint64, catalog *eventstore.Catalog) *clockRun {
	store := &clockStore{Store: memory.New(memory.Config{})}
	set := ability.Of(store)
	store.stored = *set
	set.TaggedHead, set.ReadTagged = store.taggedHead, store.readTagged
	opts := append(kind.options(store.Snapshots()), aggregate.WithRetry(new(sleeps).retry()))
	return &clockRun{
		t: t, kind: kind, random: rand.New(rand.NewPCG(seed, 0)), store: store, catalog: catalog,
		clocks:   kind.newClocks(store, catalog, opts...),
		other:    kind.newClocks(store, catalog, aggregate.WithoutLanes()),
		boundary: kind.newBoundary(),
	}
}

// play runs the steps in several random orders, so each one runs under every seed.
func (r *clockRun) play(steps ...func()) {
	defer drain(r.t, r.clocks.snapshots)
	for round := 0; round < 6 && !r.t.Failed(); round++ {
		for _, i := range r.random.Perm(len(steps)) {
			steps[i]()
		}
		r.load()
		r.loadFromSnapshot()
	}
}

func (r *clockRun) flip() bool { return r.random.IntN(2) == 0 }

func (r *clockRun) events() []any { return slices.Repeat([]any{ticked{clockID}}, 1+r.random.IntN(3)) }

// receive checks a state that the caller owns, and then modifies it.
func (r *clockRun) receive(what string, state any, got, want eventstore.Version) {
	r.t.Helper()
	if got != want {
		r.t.Fatalf("%s: got version %d, want %d", what, got, want)
	}
	r.kind.check(r.t, what, state, want)
	r.kind.spoil(state)
}

// deciding returns a decision that expects the stored state.
func (r *clockRun) deciding(events []any, err error) func(any) ([]any, error) {
	return func(state any) ([]any, error) {
		r.kind.check(r.t, "the state of a decision", state, r.version)
		return events, err
	}
}

// spoiling makes a decision modify its state, which it must not do. Only its own result may then be wrong.
func (r *clockRun) spoiling(decide func(any) ([]any, error)) func(any) ([]any, error) {
	return func(state any) ([]any, error) {
		defer r.kind.spoil(state)
		return decide(state)
	}
}

// write appends n events as another process.
func (r *clockRun) write(n int) {
	_, err := r.other.handle(r.t.Context(), clockID, r.deciding(slices.Repeat([]any{ticked{clockID}}, n), nil))
	livetest.Check(r.t, err)
	r.version += eventstore.Version(n)
}

func (r *clockRun) load() {
	for range 2 { // the first may fill the cache, and the second uses it
		state, version, err := r.clocks.load(r.t.Context(), clockID)
		livetest.Check(r.t, err)
		r.receive("a load", state, version, r.version)
	}
}

func (r *clockRun) loadFromSnapshot() {
	drain(r.t, r.clocks.snapshots)
	restarted := r.kind.newClocks(r.store, r.catalog, r.kind.options(r.store.Snapshots())...)
	state, version, err := restarted.load(r.t.Context(), clockID)
	livetest.Check(r.t, err)
	r.receive("a load after a restart", state, version, r.version)
}

func (r *clockRun) command() {
	events := r.events()
	decide := r.deciding(events, nil)
	spoils := r.flip()
	if spoils {
		decide = r.spoiling(decide)
	}
	result, err := r.clocks.handle(r.t.Context(), clockID, decide)
	livetest.Check(r.t, err)
	r.version += eventstore.Version(len(events))
	if !spoils {
		r.receive("the result of a command", result.State, result.Version, r.version)
	}
}

// duplicate sends a command twice. The duplicate gets the state after the original call, even if it has folded
// its events into a later one.
func (r *clockRun) duplicate() {
	events := r.events()
	key := aggregate.WithIdempotencyKey(strconv.Itoa(int(r.version)), aggregate.ForRequest(nil))
	result, err := r.clocks.handle(r.t.Context(), clockID, r.deciding(events, nil), key)
	livetest.Check(r.t, err)
	r.version += eventstore.Version(len(events))
	original := r.version
	r.receive("the result of a command with a key", result.State, result.Version, original)
	if r.flip() {
		r.write(1)
	}
	result, err = r.clocks.handle(r.t.Context(), clockID, r.spoiling(r.deciding(events, nil)), key)
	livetest.Check(r.t, err)
	r.receive("the result of a duplicate", result.State, result.Version, original)
}

func (r *clockRun) refusal() {
	result, err := r.clocks.handle(r.t.Context(), clockID, r.deciding(nil, errGivenUp))
	r.wantGivenUp(err)
	r.receive("the result of a refusal", result.State, result.Version, r.version)
}

func (r *clockRun) wantGivenUp(err error) {
	r.t.Helper()
	if !errors.Is(err, errGivenUp) {
		r.t.Fatalf("got %v, want errGivenUp", err)
	}
}

// failedAppend loses two commands. The first folds another process's event and caches the result. The second starts from
// that cached state.
func (r *clockRun) failedAppend() {
	r.write(1)
	r.store.failure = errGivenUp
	for range 2 {
		_, err := r.clocks.handle(r.t.Context(), clockID, r.spoiling(r.deciding(r.events(), nil)))
		r.wantGivenUp(err)
	}
	r.store.failure = nil
}

// conflict lets another process append during the first decision. The command is then merged or decided again.
func (r *clockRun) conflict() {
	events := r.events()
	if r.flip() {
		events[0] = tocked{clockID}
	}
	first := true
	result, err := r.clocks.handle(r.t.Context(), clockID, func(state any) ([]any, error) {
		r.kind.check(r.t, "the state of a decision in a conflict", state, r.version)
		if first {
			first = false
			r.kind.spoil(state)
			r.write(1)
		}
		return events, nil
	})
	livetest.Check(r.t, err)
	r.version += eventstore.Version(len(events))
	r.receive("the result after a conflict", result.State, result.Version, r.version)
}

// unitOfWork decides twice, and then commits or gives up.
func (r *clockRun) unitOfWork() {
	commits := r.flip()
	want := r.version
	_, err := aggregate.Transact(r.t.Context(), r.store, func(w *aggregate.Work) error {
		if r.flip() {
			livetest.Check(r.t, r.clocks.preload(w, clockID))
		}
		for range 2 {
			events := r.events()
			livetest.Check(r.t, r.clocks.decide(w, clockID, events))
			want += eventstore.Version(len(events))
		}
		state, version, err := r.clocks.state(w, clockID)
		livetest.Check(r.t, err)
		r.receive("the state of a member", state, version, want)
		if !commits {
			return errGivenUp
		}
		return nil
	})
	if !commits {
		r.wantGivenUp(err)
		return
	}
	livetest.Check(r.t, err)
	r.version = want
}

// stagedPair stages a command as a saga does. A second command builds on it, and is not stored.
func (r *clockRun) stagedPair() {
	ctx := r.t.Context()
	accepts := func(any) bool { return true }
	events := r.events()
	want := r.version + eventstore.Version(len(events))
	first := &stage.Command{Accepts: accepts, Previous: func(eventstore.StreamID) any { return nil }}
	first.Append = func(writes []eventstore.Write, states []any, _ any) (eventstore.AppendResult, error) {
		second := &stage.Command{Accepts: accepts, Previous: func(eventstore.StreamID) any { return states[0] }}
		second.Append = func([]eventstore.Write, []any, any) (eventstore.AppendResult, error) {
			return eventstore.AppendResult{}, stage.ErrDeferred
		}
		_, err := r.clocks.handle(stage.Activate(ctx, second), clockID, func(state any) ([]any, error) {
			r.receive("the state after a staged command", state, want, want)
			return events, nil
		})
		if !errors.Is(err, stage.ErrDeferred) {
			r.t.Errorf("the second staged command: got %v, want ErrDeferred", err)
		}
		return r.store.Append(ctx, writes...)
	}
	result, err := r.clocks.handle(stage.Activate(ctx, first), clockID, r.deciding(events, nil))
	livetest.Check(r.t, err)
	r.version = want
	r.receive("the result of a staged command", result.State, result.Version, want)
}

// readBoundary reads stored events, and then also decided ones that are never stored. The safe head may lag, so that
// the fold goes on after the state was cached.
func (r *clockRun) readBoundary() {
	behind := r.version - eventstore.Version(r.random.IntN(3))
	for e, err := range r.store.ReadStream(r.t.Context(), eventstore.NewStreamID(r.kind.name, clockID), eventstore.Range{From: behind, To: behind}) {
		livetest.Check(r.t, err)
		r.store.head = e.Position.Ordinal()
	}
	_, err := aggregate.Transact(r.t.Context(), r.store, func(w *aggregate.Work) error {
		want := r.version
		for range 2 {
			state, err := r.boundary(w, clockID)
			livetest.Check(r.t, err)
			r.receive("the state of a boundary", state, want, want)
			events := r.events()
			livetest.Check(r.t, r.clocks.decide(w, clockID, events))
			want += eventstore.Version(len(events))
		}
		return errGivenUp
	})
	r.wantGivenUp(err)
}

// An attempt leaves copies of its states for the next one, which may use the stream through another repository.
func TestRetryIgnoresAStateOfAnotherType(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	shelves := newShelves(store, aggregate.WithoutLanes())
	counts := aggregate.NewRepository(store, aggregate.Define("shelf", func(n int, _ event) int { return n + 1 }, shelfCatalog))
	must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", stock("pen")))
	first := true
	var counted int
	_, err := aggregate.Transact(t.Context(), store, func(w *aggregate.Work) (err error) {
		if !first {
			counted, err = counts.In(w, "a").State()
			return err
		}
		first = false
		err = shelves.In(w, "a").Decide(stock("ink"))
		must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", stock("pen")))
		return err
	})
	if err != nil || counted != 2 {
		t.Errorf("got %d, %v, want the 2 stored events", counted, err)
	}
}
