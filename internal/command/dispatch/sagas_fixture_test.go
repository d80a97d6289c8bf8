package dispatch

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/handling"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/commands"
)

// checkout is the name of the saga in these tests. No manager runs; the tests write the saga's rows themselves.
const checkout = "checkout"

type sagaFixture struct {
	*fixture
	sender *SagaSender

	mu       sync.Mutex
	statuses map[uuid.UUID][]handling.UndoStatus // results of WasCarriedOut, by the ID of the undone command
}

// newSagaFixture returns a fixture in which commands of type anything serve as undos. Their handler records the results
// of WasCarriedOut.
func newSagaFixture(t testing.TB) *sagaFixture {
	t.Helper()
	f := &sagaFixture{fixture: newFixture(t), statuses: map[uuid.UUID][]handling.UndoStatus{}}
	f.sender = ForSagas(f.bus, f.store.Outbox())
	f.onAnything(func(ctx context.Context, _ anything) (bus.Reply, error) {
		f.recordUndoStatus(ctx)
		return bus.Reply{}, nil
	})
	return f
}

func (f *sagaFixture) recordUndoStatus(ctx context.Context) {
	c, _ := bus.CommandFrom(ctx)
	done, known := commands.WasCarriedOut(ctx)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.statuses[c.Undoes] = append(f.statuses[c.Undoes], handling.UndoStatus{Done: done, Known: known})
}

func (f *sagaFixture) undoStatuses(do uuid.UUID) []handling.UndoStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]handling.UndoStatus(nil), f.statuses[do]...)
}

// newCommand returns the forward command of a saga step.
func (f *sagaFixture) newCommand(payload any) flow.Command {
	f.t.Helper()
	c, err := f.sender.Prepare(context.Background(), "", payload)
	if err != nil {
		f.t.Fatal(err)
	}
	c.ID, c.Step, c.Direction, c.Intent = uuid.New(), "step", flow.Do, 1
	return c
}

func (f *sagaFixture) newUndo(do flow.Command, text string) flow.Command {
	f.t.Helper()
	c := f.newCommand(anything{text})
	c.Direction, c.Undoes = flow.Undo, do.ID
	return c
}

const insertRowSQL = `
INSERT INTO daybook.saga_commands (command, saga, key, run, step, direction, intent, undoes, type, target, content_type, data)
VALUES ($1::text::uuid, $2, 'key', 1, $3, $4, $5, nullif($6::text, '')::uuid, $7, $8, $9, $10) ON CONFLICT DO NOTHING`

// insertRow stores the command's row in saga_commands, as a manager does.
func (f *sagaFixture) insertRow(c flow.Command) {
	f.t.Helper()
	undoes := ""
	if c.Undoes != uuid.Nil {
		undoes = c.Undoes.String()
	}
	f.exec(insertRowSQL, c.ID.String(), checkout, c.Step, string(c.Direction), c.Intent, undoes, c.Type, c.Target, c.ContentType, c.Data)
}

// enqueue puts commands into the outbox, in one transaction.
func (f *sagaFixture) enqueue(commands ...flow.Command) {
	f.t.Helper()
	meta := make([]eventstore.Metadata, len(commands))
	for i := range meta {
		meta[i] = eventstore.Metadata{Tenant: "acme", CorrelationID: "order 7", CausationID: "an event"}
	}
	f.inTx(func(tx pgx.Tx) error { return f.sender.Enqueue(context.Background(), tx, checkout, meta, commands) })
	f.store.Wake()
}

// closeSteps marks the steps of commands as over.
func (f *sagaFixture) closeSteps(commands ...flow.Command) {
	f.t.Helper()
	for _, c := range commands {
		f.exec("UPDATE daybook.saga_commands SET closed = true WHERE command = $1::text::uuid", c.ID.String())
	}
}

// recordReply stores a command's result in its row, as a manager does when it receives the reply.
func (f *sagaFixture) recordReply(c flow.Command, state flow.ReplyState, code, reason string) {
	f.t.Helper()
	f.exec("UPDATE daybook.saga_commands SET state = $2, code = $3, reason = $4, replied_at = clock_timestamp() WHERE command = $1::text::uuid",
		c.ID.String(), string(state), code, reason)
}

func (f *sagaFixture) insertAndEnqueue(commands ...flow.Command) {
	f.t.Helper()
	for _, c := range commands {
		f.insertRow(c)
	}
	f.enqueue(commands...)
}

// awaitReply waits for the saga's reply to c and checks its state.
func (f *sagaFixture) awaitReply(c flow.Command, want flow.ReplyState) (found flow.Reply) {
	f.t.Helper()
	livetest.Eventually(f.t, "the reply is stored", func() bool {
		for _, r := range f.sagaReplies() {
			if r.Command == c.ID {
				found = r
				return true
			}
		}
		return false
	})
	if found.State != want {
		f.t.Errorf("%s %s finished as %q (%s: %s), want %q", c.Type, c.ID, found.State, found.Code, found.Reason, want)
	}
	return found
}

// sagaReplies returns the replies that the saga has been sent so far.
func (f *sagaFixture) sagaReplies() (replies []flow.Reply) {
	f.t.Helper()
	source, decode, err := f.sender.Replies(checkout)
	if err != nil {
		f.t.Fatal(err)
	}
	for after := (eventstore.Position{}); ; {
		page, err := source.ReadPage(context.Background(), after, eventstore.Filter{}, 100)
		if err != nil {
			f.t.Fatal(err)
		}
		for _, e := range page.Events {
			r, err := decode(e)
			if err != nil {
				f.t.Fatal(err)
			}
			replies = append(replies, r)
		}
		if page.Through == after {
			return replies
		}
		after = page.Through
	}
}

// expireKeys rotates the outcome tables until no idempotency key is left, and deletes all operations.
func (f *sagaFixture) expireKeys() {
	f.t.Helper()
	livetest.Eventually(f.t, "all outcomes have expired", func() bool {
		f.exec(`SELECT daybook.turn_outcomes('1 hour', (SELECT since + interval '2 hours' FROM daybook.outcome_turn))`)
		return queryValue[int](f.fixture, "SELECT count(*) FROM daybook.outcomes") == 0
	})
	f.exec("DELETE FROM daybook.operations")
}

// drain waits until the dispatcher's checkpoint has passed all enqueued commands.
func (f *sagaFixture) drain() {
	f.t.Helper()
	last := f.send(add{"settled", time.Now().UnixNano()})
	f.awaitState(last, bus.OperationDone)
	f.awaitCheckpoint()
}
