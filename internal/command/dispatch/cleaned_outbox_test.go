package dispatch

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// awaitCleaned waits until only the table of waiting commands has a command. A dispatcher must be cleaning.
func (f *fixture) awaitCleaned(id uuid.UUID) {
	f.t.Helper()
	f.awaitState(f.send(add{"later", 1}), bus.OperationDone) // the last row of the outbox stays
	livetest.Eventually(f.t, "the outbox is cleaned", func() bool {
		return queryValue[bool](f, `SELECT EXISTS (SELECT FROM daybook.queued_commands WHERE id = $1) AND NOT EXISTS (SELECT FROM daybook.outbox WHERE id = $1)`, id)
	})
}

func TestFailedCommandIsKeptAfterTheOutboxWasCleaned(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var ahead atomic.Int64
	f.run(Config{CleanEvery: 10 * time.Millisecond, Clock: func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }})
	id, _ := f.sendWaiting()
	f.awaitCleaned(id)
	f.onAnything(func(context.Context, anything) (bus.Reply, error) { panic("a bug") })
	ahead.Store(int64(2 * time.Hour))
	f.awaitState(id, bus.OperationFailed)

	var got atomic.Value
	f.onAnything(func(_ context.Context, c anything) (bus.Reply, error) {
		got.Store(c.Text)
		return bus.Reply{}, nil
	})
	_, err := f.admin().Retry(t.Context(), id, "ada", "fixed")
	livetest.Check(t, err)
	f.awaitState(id, bus.OperationDone)
	if got.Load() != "x" {
		t.Errorf("the retry had the text %v, want x", got.Load())
	}
}

func TestOperationOutlivesTheWaitingCopyOfItsCommand(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.run(Config{CleanEvery: 10 * time.Millisecond})
	id, _ := f.sendWaiting()
	f.awaitCleaned(id)
	f.exec(`UPDATE daybook.operations SET state = 'done', finished_at = now() - interval '30 days'`) // an earlier copy has succeeded
	livetest.Eventually(t, "the other operation is removed", func() bool {
		return queryValue[bool](f, `SELECT NOT EXISTS (SELECT FROM daybook.operations WHERE id <> $1)`, id)
	})
	if !queryValue[bool](f, `SELECT EXISTS (SELECT FROM daybook.operations)`) {
		t.Error("the operation was removed, so the copy would run")
	}
}
