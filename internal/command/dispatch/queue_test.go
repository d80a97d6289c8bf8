package dispatch

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/dispatch/handling"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

// A command that is enqueued twice, by ID or by key, is stored once. A different command with the same ID or key is
// rejected.
func TestEnqueueIsIdempotent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	own := uuid.New()
	for name, opts := range map[string][]bus.SendOption{
		"by id":           {bus.WithID(own)},
		"by key":          {bus.WithKey("k")},
		"by key in scope": {bus.WithKey("k"), bus.InScope("s")},
	} {
		first := f.send(add{"a", 1}, opts...)
		again := f.send(add{"a", 1}, opts...)
		if first != again {
			t.Errorf("%s: got IDs %s and %s, want the same", name, first, again)
		}
		var reused *eventstore.ReusedKeyError
		for _, other := range []any{add{"a", 2}, put{"a", 1}} {
			if _, err := f.trySend(other, opts...); !errors.As(err, &reused) {
				t.Errorf("%s: a different command got %v, want a ReusedKeyError", name, err)
			}
		}
	}
	if got := f.send(add{"a", 1}, bus.WithKey("k"), bus.InScope("s")); got != keydetail.OperationID("s", "k") {
		t.Errorf("the operation of a key has id %s, want %s", got, keydetail.OperationID("s", "k"))
	}
	if n := queryValue[int](f, "SELECT count(*) FROM daybook.outbox"); n != 3 {
		t.Errorf("%d commands are stored, want 3", n)
	}
	if n := queryValue[int](f, "SELECT count(*) FROM daybook.operations WHERE state = 'accepted'"); n != 3 {
		t.Errorf("%d operations are stored, want 3", n)
	}
	f.run(Config{})
	f.awaitState(keydetail.OperationID("", "k"), bus.OperationDone)
	if again := f.send(add{"a", 1}, bus.WithKey("k")); again != keydetail.OperationID("", "k") {
		t.Errorf("enqueuing the finished command again returned the different ID %s", again)
	}
}

func TestConcurrentEnqueueStoresOneCommand(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.run(Config{})
	c, err := f.bus.Encode(add{"a", 1}, bus.WithKey("storm"))
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for range 30 {
		all.Go(func() {
			if id, err := f.queue.Enqueue(context.Background(), c); err != nil || id != keydetail.OperationID("", "storm") {
				t.Errorf("got %s, %v; want the key's operation ID", id, err)
			}
		})
	}
	all.Wait()
	f.awaitState(keydetail.OperationID("", "storm"), bus.OperationDone)
	f.wantNumbers("a", 1)
}

// An invalid command is rejected, stores nothing, and leaves the transaction usable.
func TestEnqueueRejectsInvalidCommands(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for name, change := range map[string]func(*bus.Command){
		"no type":          func(c *bus.Command) { c.Type = "" },
		"no data":          func(c *bus.Command) { c.Data, c.Payload = nil, add{} },
		"long key":         func(c *bus.Command) { c.Key = fmt.Sprintf("%300d", 1) },
		"long scope":       func(c *bus.Command) { c.Scope = fmt.Sprintf("%300d", 1) },
		"long target":      func(c *bus.Command) { c.Target = fmt.Sprintf("%600d", 1) },
		"bad reply topic":  func(c *bus.Command) { c.ReplyTo = "a\nb" },
		"replies commands": func(c *bus.Command) { c.ReplyTo = commands.Topic },
		"own header":       func(c *bus.Command) { c.Metadata.Headers = map[string]string{wire.HeaderReplyTo: "x"} },
		"late deadline":    func(c *bus.Command) { c.Deadline = time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC) },
		"unknown class":    func(c *bus.Command) { c.Class = admission.Class(77) },
	} {
		c, err := f.bus.Encode(add{"a", 1})
		if err != nil {
			t.Fatal(err)
		}
		change(&c)
		if _, err := f.queue.Enqueue(t.Context(), c); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%s: got %v, want ErrInvalid", name, err)
		}
		tx, err := f.pool.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := commands.Enqueue(t.Context(), tx, c); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%s in a transaction: got %v, want ErrInvalid", name, err)
		}
		if err := tx.Commit(t.Context()); err != nil {
			t.Errorf("%s: the transaction is broken: %v", name, err)
		}
	}
	if n := queryValue[int](f, "SELECT (SELECT count(*) FROM daybook.outbox) + (SELECT count(*) FROM daybook.operations)"); n != 0 {
		t.Errorf("%d rows were stored, want 0", n)
	}
	if _, err := NewQueue(nil, QueueConfig{}); err == nil {
		t.Error("NewQueue accepted a nil pool")
	}
}

// An operation is visible only in its own scope.
func TestOperationsAreScoped(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: "acme", Actor: "ann"})
	c, err := f.bus.Prepare(ctx, add{"a", 1})
	if err != nil {
		t.Fatal(err)
	}
	id, err := f.queue.Enqueue(ctx, c)
	if err != nil {
		t.Fatal(err)
	}
	o, err := f.queue.Operation(t.Context(), "acme/ann", id)
	if err != nil || o.State != bus.OperationAccepted || o.Type != addType.Name() || o.Revision != 1 || o.AcceptedAt.IsZero() || !o.FinishedAt.IsZero() {
		t.Errorf("got %+v, %v; want a newly accepted operation", o, err)
	}
	for _, scope := range []string{"", "acme/bob", "acme"} {
		var none *bus.NoOperationError
		if _, err := f.queue.Operation(t.Context(), scope, id); !errors.As(err, &none) || none.ID != id {
			t.Errorf("Operation in scope %q: got %v, want a NoOperationError", scope, err)
		}
		for _, err := range f.queue.Watch(t.Context(), scope, id) {
			if !errors.Is(err, bus.ErrNoOperation) {
				t.Errorf("Watch in scope %q: got %v, want ErrNoOperation", scope, err)
			}
		}
	}
	f.run(Config{})
	var last bus.Operation
	for o, err := range f.queue.Watch(t.Context(), "acme/ann", id) {
		if err != nil {
			t.Fatal(err)
		}
		last = o
	}
	if last.State != bus.OperationDone {
		t.Errorf("got %+v, want state done", last)
	}
	for e, err := range f.store.ReadStream(t.Context(), tillType.Stream("a"), eventstore.Range{}) {
		if err != nil || e.Metadata.Tenant != "acme" || e.Metadata.Actor != "ann" || e.Metadata.CausationID != id.String() {
			t.Errorf("got event metadata %+v, %v; want the command's tenant, actor and ID", e.Metadata, err)
		}
	}
}

// A watcher sees every state, the handler's progress and the result.
func TestWatch(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	step := make(chan struct{})
	f.onAnything(func(ctx context.Context, _ anything) (bus.Reply, error) {
		<-step
		for n := range 3 {
			commands.Progress(ctx, float64(n+1)/4, fmt.Sprintf("step %d", n+1))
			<-step
		}
		return bus.Reply{}, nil
	})
	id := f.send(anything{"watched"})
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	var seen []string
	revision := int64(0)
	for o, err := range f.queue.Watch(ctx, "", id) {
		if err != nil {
			t.Fatal(err)
		}
		if o.Revision <= revision {
			t.Errorf("revision %d comes after %d", o.Revision, revision)
		}
		revision = o.Revision
		seen = append(seen, fmt.Sprintf("%s %v %s", o.State, o.Progress, o.Note))
		switch o.State {
		case bus.OperationAccepted:
			f.run(Config{})
		case bus.OperationRunning:
			if o.StartedAt.IsZero() {
				t.Error("the running operation has no StartedAt")
			}
			step <- struct{}{}
		}
	}
	want := "[accepted 0  running 0  running 0.25 step 1 running 0.5 step 2 running 0.75 step 3 done 1 step 3]"
	if got := fmt.Sprint(seen); got != want {
		t.Errorf("got\n%s, want\n%s", got, want)
	}
	if watchers.NextChange(id) != nil {
		t.Error("the watcher is still registered")
	}
}

// A watcher finds the result by polling if the dispatcher runs in another process. Watch stops when its context ends.
func TestWatchPolls(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	id := f.send(add{"a", 1})
	other := f.spawn(t, "", "10s 10")
	f.awaitState(id, bus.OperationDone)
	other.Kill()
	other.Wait()
	waiting := f.send(add{"a", 2})
	states, last := 0, error(nil)
	var timeout time.Duration
	livetest.Eventually(t, "a watch reads the state before its deadline", func() bool {
		timeout += 200 * time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		for _, err := range f.queue.Watch(ctx, "", waiting) {
			if err == nil {
				states++
			}
			last = err
		}
		return states > 0
	})
	if states != 1 || !errors.Is(last, context.DeadlineExceeded) {
		t.Errorf("got %d states and then %v, want 1 and DeadlineExceeded", states, last)
	}
}

// Results and replies are committed while another command of the same batch is still running.
func TestSlowCommandDelaysNoOtherResult(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	release := make(chan struct{})
	f.onPut(func(_ context.Context, point string, c put) {
		if point == atDeciding && c.Till == "slow" {
			<-release
		}
	})
	slow := f.send(put{"slow", 1}, bus.ReplyTo("replies"))
	quick := f.send(put{"quick", 1}, bus.ReplyTo("replies"))
	refused := f.send(put{"refused", -1}, bus.ReplyTo("replies"))
	f.run(Config{})
	f.awaitState(quick, bus.OperationDone)
	f.awaitState(refused, bus.OperationRefused)
	if n := len(f.replies("replies")); n != 2 {
		t.Errorf("got %d replies, want 2", n)
	}
	close(release)
	f.awaitState(slow, bus.OperationDone)
	if n := len(f.replies("replies")); n != 3 {
		t.Errorf("got %d replies, want 3", n)
	}
}

// Progress does nothing without a dispatcher. It clamps the fraction and sanitizes the note.
func TestProgressBounds(t *testing.T) {
	commands.Progress(t.Context(), 1, "no dispatcher")
	var p handling.Progress
	ctx := handling.With(t.Context(), handling.Command{Progress: &p})
	commands.Progress(ctx, 7, "a\x00b")
	if f, note, changed := p.Take(); f != 1 || note != "a\uFFFDb" || !changed {
		t.Errorf("got %v, %q, %v; want 1, a sanitized note and true", f, note, changed)
	}
	if _, _, changed := p.Take(); changed {
		t.Error("take reported the same change twice")
	}
}

func TestKeyReusedForAnotherAddressIsRejected(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	type note struct{ N int64 }
	bus.HandleAddressed(f.bus, bus.TypeOf[note]("till.note"), f.tills, func(n note, _ till) ([]event, error) { return []event{added(n)}, nil })
	f.run(Config{})
	for range 2 {
		f.awaitState(f.send(note{1}, bus.To("a-b"), bus.WithKey("k")), bus.OperationDone)
	}
	if _, err := f.trySend(note{1}, bus.To("b"), bus.WithKey("k")); !errors.Is(err, eventstore.ErrReusedKey) {
		t.Errorf("got %v, want ErrReusedKey", err)
	}
	f.wantNumbers("a-b", 1)
}
