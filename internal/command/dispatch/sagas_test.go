package dispatch

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

// A saga's commands use their IDs as idempotency keys, and the saga receives their results.
func TestSagaReceivesReplies(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	errService := errors.New("the service did not answer")
	var got bus.Command
	f.onAnything(func(ctx context.Context, c anything) (bus.Reply, error) {
		if c.Text == "fail" {
			return bus.Reply{}, errService
		}
		got, _ = bus.CommandFrom(ctx)
		return bus.Reply{}, nil
	})
	f.run(Config{Attempts: 2})
	done, refused, failed := f.newCommand(add{"a", 1}), f.newCommand(add{"a", -1}), f.newCommand(anything{"fail"})
	f.insertAndEnqueue(done, refused, failed)
	if r := f.awaitReply(done, flow.ReplyDone); r.At.IsZero() {
		t.Errorf("got reply %+v, want one with a time", r)
	}
	if r := f.awaitReply(refused, flow.ReplyRefused); r.Code != "negative" || r.Reason != errNegative.Error() {
		t.Errorf("got reply %+v, want the refusal of a negative number", r)
	}
	if r := f.awaitReply(failed, flow.ReplyFailed); r.Code != commands.CodeExhausted || !strings.Contains(r.Reason, errService.Error()) {
		t.Errorf("got reply %+v, want CodeExhausted with the handler's error", r)
	}
	undo := f.newUndo(done, "undo")
	f.insertAndEnqueue(undo)
	f.awaitReply(undo, flow.ReplyDone)
	if got.ID != undo.ID || got.Undoes != done.ID || got.Key != undo.ID.String() || got.Scope != "saga:checkout" || got.Metadata.CorrelationID != "order 7" {
		t.Errorf("the handler got %+v", got)
	}
	// A command that is enqueued again gets no second reply.
	f.enqueue(done)
	f.drain()
	if replies := f.sagaReplies(); len(replies) != 4 {
		t.Errorf("got replies %+v, want 4", replies)
	}
	for e, err := range f.store.ReadStream(t.Context(), tillType.Stream("a"), eventstore.Range{}) {
		if err != nil || e.Metadata.CausationID != done.ID.String() || e.Metadata.CorrelationID != "order 7" || e.Metadata.Tenant != "acme" {
			t.Errorf("got event metadata %+v, %v; want that of the saga's command", e.Metadata, err)
		}
	}
	f.wantNumbers("a", 1)
}

// A command does not run if its step is over, its saga was removed, or the saga already has its result.
func TestFinishedSagaCommandDoesNotRun(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	stored := func(state flow.ReplyState, closed bool) func(flow.Command) {
		return func(c flow.Command) {
			f.insertRow(c)
			f.recordReply(c, state, "code", "reason")
			if closed {
				f.closeSteps(c)
			}
		}
	}
	tests := []struct {
		name    string
		prepare func(flow.Command)
		state   flow.ReplyState
		code    string
	}{
		{"closed", func(c flow.Command) { f.insertRow(c); f.closeSteps(c) }, flow.ReplyRefused, commands.CodeSagaOver},
		{"removed", func(flow.Command) {}, flow.ReplyRefused, commands.CodeSagaOver},
		{"done, closed", stored(flow.ReplyDone, true), flow.ReplyRefused, commands.CodeSagaOver},
		{"failed, closed", stored(flow.ReplyFailed, true), flow.ReplyRefused, commands.CodeSagaOver},
		{"done", stored(flow.ReplyDone, false), flow.ReplyDone, "code"},
		{"refused", stored(flow.ReplyRefused, false), flow.ReplyRefused, "code"},
		{"expired", stored(flow.ReplyExpired, false), flow.ReplyExpired, "code"},
		{"failed", stored(flow.ReplyFailed, false), flow.ReplyFailed, "code"},
	}
	var all, undos []flow.Command
	for n, test := range tests {
		c := f.newCommand(add{"a", int64(n + 1)})
		test.prepare(c)
		u := f.newUndo(f.newCommand(add{"a", 99}), "undo")
		test.prepare(u)
		all, undos = append(all, c), append(undos, u)
	}
	f.enqueue(append(all, undos...)...)
	f.run(Config{})
	for n, test := range tests {
		for _, c := range []flow.Command{all[n], undos[n]} {
			if r := f.awaitReply(c, test.state); r.Code != test.code || r.Reason == "" {
				t.Errorf("%s: got reply %+v, want code %q and a reason", test.name, r, test.code)
			}
		}
	}
	if got := f.numbers("a"); len(got) != 0 || len(f.statuses) != 0 {
		t.Errorf("handlers ran: got numbers %v and undos %v, want none", got, f.statuses)
	}
}

// A saga outlives the store's idempotency keys. When its commands are delivered again, neither the executed nor the
// undone ones run.
func TestSagaCommandsRunOnceAfterKeysExpire(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	f.run(Config{})
	done := f.newCommand(add{"done", 1})
	f.insertAndEnqueue(done)
	f.awaitReply(done, flow.ReplyDone)
	f.recordReply(done, flow.ReplyDone, "", "")

	undoneLater := f.newCommand(add{"undone", 1})
	f.insertAndEnqueue(undoneLater)
	f.awaitReply(undoneLater, flow.ReplyDone)
	undo := f.newUndo(undoneLater, "undo")
	f.closeSteps(undoneLater)
	f.insertAndEnqueue(undo)
	f.awaitReply(undo, flow.ReplyDone)

	never := f.newCommand(add{"never", 1})
	first := f.newUndo(never, "first")
	f.insertRow(never)
	f.closeSteps(never)
	f.insertAndEnqueue(first)
	f.awaitReply(first, flow.ReplyDone)

	parked := f.newCommand(anything{"parked"}) // fails, and is redriven after its step is over
	f.onAnything(func(context.Context, anything) (bus.Reply, error) { return bus.Reply{}, errors.New("not now") })
	f.insertAndEnqueue(parked)
	f.awaitReply(parked, flow.ReplyFailed)
	f.recordReply(parked, flow.ReplyFailed, commands.CodeExhausted, "not now")
	f.closeSteps(parked)
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		t.Error("the handler ran after its step was over")
		return bus.Reply{}, nil
	})

	f.expireKeys()
	before := len(f.sagaReplies())
	f.enqueue(done, undoneLater, never, parked)
	f.drain()
	f.wantNumbers("done", 1)
	f.wantNumbers("undone", 1)
	f.wantNumbers("never", 0)
	replies := map[uuid.UUID]flow.Reply{}
	for _, r := range f.sagaReplies()[before:] {
		replies[r.Command] = r
	}
	for _, c := range []flow.Command{undoneLater, never, parked} {
		if r := replies[c.ID]; r.State != flow.ReplyRefused || r.Code != commands.CodeSagaOver {
			t.Errorf("%s got reply %+v, want a refusal with CodeSagaOver", c.ID, r)
		}
	}
	if r := replies[done.ID]; r.State != flow.ReplyDone {
		t.Errorf("the executed command got reply %+v, want done", r)
	}
}

func TestOnlySagaCommandsReadSagaRows(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	f.run(Config{})
	f.drain()
	sagaCommand := f.newCommand(add{"a", 2})
	f.insertRow(sagaCommand)
	f.exec("ALTER TABLE daybook.saga_commands RENAME TO away") // any read of the table now fails
	f.awaitState(f.send(add{"a", 1}), bus.OperationDone)
	f.enqueue(sagaCommand)
	f.exec("ALTER TABLE daybook.away RENAME TO saga_commands")
	f.awaitReply(sagaCommand, flow.ReplyDone)
	f.wantNumbers("a", 2)
}

func TestSagaRowsAreReadByIndex(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	f.exec(`INSERT INTO daybook.saga_commands (command, saga, key, run, step, direction, intent, type, content_type, data)
		SELECT gen_random_uuid(), 's', i::text, 1, 'a', 'do', 1, 't', 'x', '' FROM generate_series(1, 20000) i`)
	f.exec("ANALYZE daybook.saga_commands")
	ids := []string{uuid.NewString(), uuid.NewString()}
	plan := livetest.QueryColumn[string](t, f.pool, "EXPLAIN "+pgsql.Expand(sagaRowsSQL, "daybook"), ids, ids)
	if text := strings.Join(plan, "\n"); strings.Contains(text, "Seq Scan on saga_commands") || !strings.Contains(text, "saga_commands_pkey") {
		t.Errorf("the plan is\n%s", text)
	}
}

// The sender addresses commands, ignores the deadline and metadata of its context, and rejects invalid input.
func TestSagaSender(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	type note struct{ A int }
	bus.HandleAddressed(f.bus, bus.TypeOf[note]("till.note"), f.tills, func(n note, _ till) ([]event, error) { return []event{added{int64(n.A)}}, nil })
	ctx, cancel := context.WithTimeout(eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: "other"}), time.Minute)
	defer cancel()
	c, err := f.sender.Prepare(ctx, "a-b", note{1})
	if err != nil || c.Target != "till-a-b" || c.Type != "till.note" || len(c.Data) == 0 || c.ContentType != eventstore.Msgpack.ContentType() {
		t.Fatalf("prepared %+v, %v", c, err)
	}
	if _, err := f.sender.Prepare(ctx, "", note{1}); !errors.Is(err, bus.ErrInvalidCommand) {
		t.Errorf("command without an address: got %v, want ErrInvalidCommand", err)
	}
	if _, err := f.sender.Prepare(ctx, "", struct{}{}); !errors.Is(err, bus.ErrUnknownCommand) {
		t.Errorf("unknown command: got %v, want ErrUnknownCommand", err)
	}
	f.run(Config{})
	c.ID = uuid.New()
	f.insertAndEnqueue(c)
	f.awaitReply(c, flow.ReplyDone)
	f.wantNumbers("a-b", 1)
	if f.sender.Schema() != "daybook" {
		t.Errorf("got schema %q, want daybook", f.sender.Schema())
	}
	f.inTx(func(tx pgx.Tx) error {
		for _, err := range []error{
			f.sender.Enqueue(ctx, tx, checkout, nil, []flow.Command{c}),
			f.sender.Enqueue(ctx, tx, strings.Repeat("x", 300), make([]eventstore.Metadata, 1), []flow.Command{c}),
			f.sender.Enqueue(ctx, tx, checkout, []eventstore.Metadata{{Headers: map[string]string{wire.HeaderSaga: "x"}}}, []flow.Command{c}),
		} {
			if !errors.Is(err, eventstore.ErrInvalid) {
				t.Errorf("got %v, want ErrInvalid", err)
			}
		}
		return f.sender.Enqueue(ctx, tx, checkout, nil, nil)
	})
	if _, _, err := f.sender.Replies(strings.Repeat("x", 300)); err == nil {
		t.Error("Replies accepted a saga name that is too long")
	}
	for _, e := range []eventstore.RecordedEvent{
		{}, {EventData: eventstore.EventData{Type: wire.ReplyType, Metadata: eventstore.Metadata{CausationID: uuid.NewString()}, Data: replyData(t, "odd")}},
	} {
		if _, err := flowReply(e); err == nil {
			t.Errorf("%+v was decoded as a reply, want an error", e)
		}
	}
}

func replyData(t *testing.T, state bus.OperationState) []byte {
	data, err := eventstore.Msgpack.Marshal(commands.Reply{State: state})
	if err != nil {
		t.Fatal(err)
	}
	return data
}
