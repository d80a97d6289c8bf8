package dispatch

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/commands"
)

// Until the command finishes, the error explains why there is no operation, and includes the ID once.
func TestEnqueueInTxHasNoOperationUntilFinished(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	c, err := f.bus.Encode(add{"a", 1}, bus.WithID(uuid.New()))
	if err != nil {
		t.Fatal(err)
	}
	f.inTx(func(tx pgx.Tx) error { return commands.Enqueue(t.Context(), tx, c) })
	_, err = f.queue.Operation(t.Context(), "", c.ID)
	var none *bus.NoOperationError
	if !errors.As(err, &none) || none.ID != c.ID {
		t.Fatalf("got %v before the command finished, want a NoOperationError", err)
	}
	if text := err.Error(); strings.Count(text, c.ID.String()) != 1 || !strings.Contains(text, "has no operation until it finishes") {
		t.Errorf("got error %q, want the ID once and an explanation", text)
	}
	f.run(Config{})
	livetest.Eventually(t, "the operation is done", func() bool {
		o, err := f.queue.Operation(t.Context(), "", c.ID)
		return err == nil && o.State == bus.OperationDone
	})
}
