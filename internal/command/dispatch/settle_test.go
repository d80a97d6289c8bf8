package dispatch

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch/handling"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

// invalidAdd is the command till.add in a program whose validation always rejects it.
type invalidAdd struct {
	Till string
	N    int64
}

var errStrict = errors.New("rejected by this program")

func (invalidAdd) Validate() error { return errStrict }

// incapableBuses returns buses that cannot execute till.add, by the code that each produces.
func (f *sagaFixture) incapableBuses() map[string]*bus.Bus {
	quiet := buses.Config{Logger: slog.New(slog.DiscardHandler)}
	strict := buses.New(quiet, bus.Validate(), bus.Idempotent(f.store))
	bus.Handle(strict, bus.TypeOf[invalidAdd](addType.Name()), func(context.Context, invalidAdd) (bus.Reply, error) {
		f.t.Error("the handler ran for an invalid command")
		return bus.Reply{}, nil
	})
	forbidding := buses.New(quiet, bus.Authorize(func(context.Context, *bus.Command) error { return errStrict }), bus.Idempotent(f.store))
	bus.HandleAggregate(forbidding, addType, f.tills, func(c add) string { return c.Till }, add.Decide)
	return map[string]*bus.Bus{commands.CodeUnknownType: buses.New(quiet, bus.Idempotent(f.store)), commands.CodeInvalid: strict, commands.CodeForbidden: forbidding}
}

func toBusCommand(c flow.Command) bus.Command {
	return bus.Command{ID: c.ID, Type: c.Type, Data: c.Data, ContentType: c.ContentType, Target: c.Target, Scope: sagaScope(checkout)}
}

// A dispatcher executed commands and died before it stored their results. Its successor cannot execute them, but
// reports their stored outcomes. A command that had not run is cancelled.
func TestIncapableSuccessorReportsStoredOutcomes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, code := range []string{commands.CodeUnknownType, commands.CodeInvalid, commands.CodeForbidden} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			f := newSagaFixture(t)
			incapable := f.incapableBuses()[code]
			done, refused, never := f.newCommand(add{"done", 1}), f.newCommand(add{"refused", -1}), f.newCommand(add{"never", 1})
			if _, err := f.bus.Dispatch(t.Context(), toBusCommand(done)); err != nil {
				t.Fatal(err)
			}
			if _, err := f.bus.Dispatch(t.Context(), toBusCommand(refused)); !errors.Is(err, errNegative) {
				t.Fatal(err)
			}
			queued, err := f.bus.Encode(add{"queued", 1}, bus.WithKey("k"))
			if err != nil {
				t.Fatal(err)
			}
			id, err := f.queue.Enqueue(t.Context(), queued)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := f.bus.Dispatch(t.Context(), queued); err != nil {
				t.Fatal(err)
			}
			f.insertAndEnqueue(done, refused, never)
			capable := f.bus
			f.bus = incapable
			f.run(Config{})
			f.awaitReply(done, flow.ReplyDone)
			if r := f.awaitReply(refused, flow.ReplyRefused); r.Code != "negative" || r.Reason != errNegative.Error() {
				t.Errorf("got reply %+v, want the stored refusal", r)
			}
			want := flow.ReplyFailed
			if code == commands.CodeForbidden {
				want = flow.ReplyRefused
			}
			if r := f.awaitReply(never, want); r.Code != code {
				t.Errorf("got reply %+v, want code %q", r, code)
			}
			if o := f.awaitState(id, bus.OperationDone); o.Stream != tillType.Stream("queued") || o.Version != 1 || len(o.Result) > 0 || o.Token.IsZero() {
				t.Errorf("got operation %+v, want the stream at version 1, a token and no result", o)
			}
			if _, err := capable.Dispatch(t.Context(), toBusCommand(never)); !errors.Is(err, aggregate.ErrExpired) {
				t.Errorf("rerun of the cancelled command: got %v, want ErrExpired", err)
			}
			f.wantNumbers("done", 1)
			f.wantNumbers("never", 0)
			f.wantNumbers("queued", 1)
		})
	}
}

// A process is frozen in a handler when a dispatcher without that handler takes over. The frozen handler's commit is
// rejected.
func TestIncapableSuccessorCancelsCommandInFlight(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	began, resume, ended := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	f.onPut(func(_ context.Context, point string, _ put) {
		if point == atDeciding {
			close(began)
			<-resume
		}
	})
	c := f.newCommand(put{"a", 1})
	go func(b *bus.Bus) {
		_, err := b.Dispatch(context.Background(), toBusCommand(c))
		ended <- err
	}(f.bus)
	<-began
	f.bus = f.incapableBuses()[commands.CodeUnknownType]
	f.insertAndEnqueue(c)
	f.run(Config{})
	f.awaitReply(c, flow.ReplyFailed)
	close(resume)
	if err := <-ended; !errors.Is(err, aggregate.ErrExpired) {
		t.Errorf("the frozen handler got %v, want ErrExpired", err)
	}
	f.wantNumbers("a", 0)
}

// An undo settles its command even if this process does not know the command's type.
func TestUndoSettlesUnknownCommandType(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	capable := f.bus
	done, never := f.newCommand(add{"done", 1}), f.newCommand(add{"never", 1})
	f.insertRow(done)
	f.insertRow(never)
	if _, err := capable.Dispatch(t.Context(), toBusCommand(done)); err != nil {
		t.Fatal(err)
	}
	f.bus = f.incapableBuses()[commands.CodeUnknownType]
	bus.Handle(f.bus, anythingType, func(ctx context.Context, c anything) (bus.Reply, error) { return f.handle(ctx, c) })
	f.run(Config{})
	undoDone, undoNever := f.newUndo(done, "undo done"), f.newUndo(never, "undo never")
	f.insertAndEnqueue(undoDone, undoNever)
	f.awaitReply(undoDone, flow.ReplyDone)
	f.awaitReply(undoNever, flow.ReplyDone)
	f.wantUndoStatus(done, 1, handling.UndoStatus{Done: true, Known: true})
	f.wantUndoStatus(never, 1, handling.UndoStatus{}) // unknown, because the type might be declared WithoutKey
	if _, err := capable.Dispatch(t.Context(), toBusCommand(never)); !errors.Is(err, aggregate.ErrExpired) {
		t.Errorf("rerun of the undone command: got %v, want ErrExpired", err)
	}
	f.wantNumbers("never", 0)
}

// An undo does not run while the store cannot settle its command.
func TestUndoFailsIfUnknownTypeCannotBeSettled(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	store := &failingStore{Store: f.store, err: errors.New("the disk is full")}
	f.bus = buses.New(buses.Config{}, bus.Idempotent(store))
	bus.Handle(f.bus, anythingType, func(ctx context.Context, c anything) (bus.Reply, error) { return f.handle(ctx, c) })
	f.run(Config{Attempts: 2})
	do := f.newCommand(add{"a", 1})
	f.insertRow(do)
	undo := f.newUndo(do, "undo")
	f.insertAndEnqueue(undo)
	if r := f.awaitReply(undo, flow.ReplyFailed); !strings.Contains(r.Reason, "the disk is full") {
		t.Errorf("got reply %+v, want the store's error", r)
	}
	f.wantUndoStatus(do, 0, handling.UndoStatus{})
}
