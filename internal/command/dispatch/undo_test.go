package dispatch

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch/handling"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

// wantUndoStatus checks that undo handlers ran n times for the command do, and that WasCarriedOut returned want each
// time.
func (f *sagaFixture) wantUndoStatus(do flow.Command, n int, want handling.UndoStatus) {
	f.t.Helper()
	statuses := f.undoStatuses(do.ID)
	for _, u := range statuses {
		if u != want {
			f.t.Errorf("the undo of %s got status %+v, want %+v", do.Type, u, want)
		}
	}
	if len(statuses) != n {
		f.t.Errorf("the undo of %s ran %d times, want %d", do.Type, len(statuses), n)
	}
}

// An undo learns the outcome of its command, whether or not the saga's row records it.
func TestUndoLearnsOutcomeOfItsCommand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	f.run(Config{})
	for name, test := range map[string]struct {
		do     any
		before func(flow.Command)
		want   handling.UndoStatus
	}{
		"never delivered":                {add{"never", 1}, nil, handling.UndoStatus{Known: true}},
		"executed":                       {add{"done", 1}, func(c flow.Command) { f.enqueue(c); f.awaitReply(c, flow.ReplyDone) }, handling.UndoStatus{Done: true, Known: true}},
		"refused":                        {add{"refused", -1}, func(c flow.Command) { f.enqueue(c); f.awaitReply(c, flow.ReplyRefused) }, handling.UndoStatus{Known: true}},
		"executed and known to the saga": {add{"known", 1}, func(c flow.Command) { f.recordReply(c, flow.ReplyDone, "", "") }, handling.UndoStatus{Done: true, Known: true}},
		"without a key":                  {anything{"without"}, nil, handling.UndoStatus{}},
	} {
		do := f.newCommand(test.do)
		f.insertRow(do)
		if test.before != nil {
			test.before(do)
		}
		undo := f.newUndo(do, "undo "+name)
		f.insertAndEnqueue(undo)
		f.awaitReply(undo, flow.ReplyDone)
		f.wantUndoStatus(do, 1, test.want)
	}
	// The status is unknown if the command's row is gone, if its type has no handler, and outside an undo.
	gone, unknown := f.newCommand(add{"gone", 1}), f.newCommand(add{"strange", 1})
	unknown.Type = "till.strange"
	f.insertRow(unknown)
	for _, do := range []flow.Command{gone, unknown} {
		undo := f.newUndo(do, "undo "+do.Type)
		f.insertAndEnqueue(undo)
		f.awaitReply(undo, flow.ReplyDone)
		f.wantUndoStatus(do, 1, handling.UndoStatus{})
	}
	if done, known := commands.WasCarriedOut(t.Context()); done || known {
		t.Error("WasCarriedOut returned true outside an undo")
	}
}

// If the undo runs first, its command never takes effect, however often it is delivered later.
func TestUndoCancelsLateCommand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	f.run(Config{})
	open, closed := f.newCommand(add{"open", 1}), f.newCommand(add{"closed", 1})
	f.insertRow(open) // the step stays open, so only the idempotency key stops this command
	f.insertRow(closed)
	for _, do := range []flow.Command{open, closed} {
		undo := f.newUndo(do, "undo")
		f.insertAndEnqueue(undo)
		f.awaitReply(undo, flow.ReplyDone)
		f.wantUndoStatus(do, 1, handling.UndoStatus{Known: true})
	}
	f.closeSteps(closed)
	for range 2 {
		f.enqueue(open, closed)
		f.drain()
	}
	if r := f.awaitReply(closed, flow.ReplyRefused); r.Code != commands.CodeSagaOver {
		t.Errorf("got reply %+v, want CodeSagaOver", r)
	}
	f.awaitReply(open, flow.ReplyFailed)
	f.wantNumbers("open", 0)
	f.wantNumbers("closed", 0)
}

// A command and its undo are in the same batch, in either order. The undo's status always matches the store.
func TestUndoInSameBatchAsItsCommand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	const pairs = 24
	var dos, undos, closed []flow.Command
	for n := range pairs {
		do := f.newCommand(add{fmt.Sprint("till ", n), 1})
		f.insertRow(do)
		undo := f.newUndo(do, fmt.Sprint("undo ", n))
		f.insertRow(undo)
		switch dos, undos = append(dos, do), append(undos, undo); n % 3 {
		case 0:
			f.enqueue(do, undo)
		case 1:
			f.enqueue(undo, do)
		default:
			f.closeSteps(do)
			closed = append(closed, do)
			f.enqueue(do, undo)
		}
	}
	f.run(Config{Workers: 4})
	executed := 0
	for n, do := range dos {
		f.awaitReply(undos[n], flow.ReplyDone)
		statuses := f.undoStatuses(do.ID)
		got := f.numbers(fmt.Sprint("till ", n))
		if len(statuses) != 1 || !statuses[0].Known || statuses[0].Done != (len(got) == 1) || len(got) > 1 {
			t.Errorf("till %d has %v, which does not match the undo's status %+v", n, got, statuses)
		}
		executed += len(got)
	}
	for _, do := range closed {
		if r := f.awaitReply(do, flow.ReplyRefused); r.Code != commands.CodeSagaOver {
			t.Errorf("got reply %+v, want CodeSagaOver", r)
		}
	}
	t.Logf("%d of %d took effect before their undos", executed, pairs)
}

// Another process is frozen in a command's handler while the undo runs here. If the handler has not committed, its
// commit is rejected. If it has, the undo learns that.
func TestUndoCancelsCommandInFlight(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	began, resume := make(chan struct{}, 2), make(chan struct{})
	var appended atomic.Bool
	f.onPut(func(_ context.Context, point string, c put) {
		switch {
		case c.Till == "deciding" && point == atDeciding, c.Till == "appended" && point == atAppended && !appended.Swap(true):
			began <- struct{}{}
			<-resume
		}
	})
	f.run(Config{})
	ended := make(chan error, 2)
	deciding, committed := f.newCommand(put{"deciding", 1}), f.newCommand(put{"appended", 1})
	for _, do := range []flow.Command{deciding, committed} {
		f.insertRow(do)
		go func() {
			_, err := f.bus.Dispatch(context.Background(), bus.Command{
				ID: do.ID, Type: do.Type, ContentType: do.ContentType, Data: do.Data, Target: do.Target, Scope: sagaScope(checkout),
			})
			ended <- err
		}()
		<-began
	}
	for _, do := range []flow.Command{deciding, committed} {
		f.closeSteps(do)
		undo := f.newUndo(do, "undo")
		f.insertAndEnqueue(undo)
		f.awaitReply(undo, flow.ReplyDone)
	}
	f.wantUndoStatus(deciding, 1, handling.UndoStatus{Known: true})
	f.wantUndoStatus(committed, 1, handling.UndoStatus{Done: true, Known: true})
	close(resume)
	var refused int
	for range 2 {
		if err := <-ended; errors.Is(err, aggregate.ErrExpired) {
			refused++
		} else if err != nil {
			t.Error(err)
		}
	}
	if refused != 1 {
		t.Errorf("%d commits were rejected, want 1", refused)
	}
	f.wantNumbers("deciding", 0)
	f.wantNumbers("appended", 1)
}

// A dispatcher stops after it has settled the original command, and another reruns the undo. The undo gets the same
// status.
func TestRestartedUndoGetsSameStatus(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	never, done := f.newCommand(add{"never", 1}), f.newCommand(add{"done", 1})
	f.insertRow(never)
	f.insertAndEnqueue(done)
	stop := f.start(f.dispatcher(nil, Config{Workers: 2}))
	f.awaitReply(done, flow.ReplyDone)
	both := make(chan struct{}, 2)
	f.onAnything(func(ctx context.Context, _ anything) (bus.Reply, error) {
		f.recordUndoStatus(ctx)
		both <- struct{}{}
		<-ctx.Done()
		return bus.Reply{}, ctx.Err()
	})
	undos := []flow.Command{f.newUndo(never, "never"), f.newUndo(done, "done")}
	f.insertAndEnqueue(undos...)
	<-both
	<-both
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	var failed atomic.Int32
	f.onAnything(func(ctx context.Context, _ anything) (bus.Reply, error) {
		f.recordUndoStatus(ctx)
		if failed.Add(1) <= 2 {
			return bus.Reply{}, errors.New("not yet")
		}
		return bus.Reply{}, nil
	})
	f.run(Config{})
	for _, undo := range undos {
		f.awaitReply(undo, flow.ReplyDone)
	}
	statuses := append(f.undoStatuses(never.ID), f.undoStatuses(done.ID)...)
	if len(statuses) != 6 {
		t.Errorf("got statuses %v, want 6", statuses)
	}
	f.wantUndoStatus(never, len(f.undoStatuses(never.ID)), handling.UndoStatus{Known: true})
	f.wantUndoStatus(done, len(f.undoStatuses(done.ID)), handling.UndoStatus{Done: true, Known: true})
	f.wantNumbers("never", 0)
	f.wantNumbers("done", 1)
}

// If the store cannot record the cancellation of a command, its undo fails without running. A later undo succeeds.
func TestUndoFailsIfCommandCannotBeSettled(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	broken := errors.New("the disk is full")
	store := &failingStore{Store: f.store, err: broken}
	f.bus = buses.New(buses.Config{}, bus.Idempotent(store))
	bus.HandleAggregate(f.bus, addType, f.tills, func(c add) string { return c.Till }, add.Decide)
	bus.Handle(f.bus, anythingType, func(ctx context.Context, c anything) (bus.Reply, error) { return f.handle(ctx, c) })
	f.run(Config{Attempts: 2})
	do := f.newCommand(add{"a", 1})
	f.insertRow(do)
	undo := f.newUndo(do, "undo")
	f.insertAndEnqueue(undo)
	if r := f.awaitReply(undo, flow.ReplyFailed); r.Code != commands.CodeExhausted {
		t.Errorf("got reply %+v, want CodeExhausted", r)
	}
	f.wantUndoStatus(do, 0, handling.UndoStatus{})
	store.recovered.Store(true)
	another := f.newUndo(do, "undo")
	f.insertAndEnqueue(another)
	f.awaitReply(another, flow.ReplyDone)
	f.wantUndoStatus(do, 1, handling.UndoStatus{Known: true})
	f.enqueue(do)
	f.drain()
	f.wantNumbers("a", 0)
}

// failingStore fails every AppendOnce until recovered is set.
type failingStore struct {
	ability.Fake
	ability.Store
	err       error
	recovered atomic.Bool
}

func (u *failingStore) AppendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes ...eventstore.Write) (eventstore.Outcome, error) {
	if !u.recovered.Load() {
		return eventstore.Outcome{}, u.err
	}
	return u.Store.AppendOnce(ctx, claim, outcome, writes...)
}

// If earlier commands have used up the target's time, an undo fails without running.
func TestUndoBehindHungCommandFails(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	v, err := (&commitPlan{Dispatcher: f.dispatcher(nil, Config{})}).runSagaCommand(t.Context(), &entry{
		command:  bus.Command{ID: f.newCommand(anything{"x"}).ID, Type: anythingType.Name(), Payload: anything{"x"}, Undoes: f.newCommand(add{"a", 1}).ID},
		fromSaga: true, sagaRow: &sagaRow{state: "sent"},
	}, timeBudget{timeout: -time.Second})
	if err != nil || v.code != commands.CodeTargetHung || len(f.statuses) != 0 {
		t.Errorf("got %+v, %v and undos %v; want CodeTargetHung and no undo", v, err, f.statuses)
	}
}
