package docs

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// region wrapper
type loggingStore struct {
	daybook.Store
	log *slog.Logger
}

func (s loggingStore) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	result, err := s.Store.Append(ctx, writes...)
	s.log.InfoContext(ctx, "append", "streams", len(writes), "stored", err == nil)
	return result, err
}

// AppendOnce receives the commands that have an idempotency key.
func (s loggingStore) AppendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome,
	writes ...eventstore.Write) (eventstore.Outcome, error) {
	outcome, err := s.Store.AppendOnce(ctx, claim, outcome, writes...)
	s.log.InfoContext(ctx, "append", "streams", len(writes), "stored", err == nil && !outcome.Repeated)
	return outcome, err
}

// endregion

// region declare
var _ eventstore.ObservingStore = loggingStore{}

func (s loggingStore) ObservedStore() eventstore.StreamReader { return s.Store }

// endregion

func TestWrapStore(t *testing.T) {
	t.Parallel()
	var lines livetest.LogBuffer
	logger := lines.Logger()
	pool := pgtest.New(t)

	// region app
	app := daybook.New(pool, daybook.Config{
		ObserveStore: func(store daybook.Store) daybook.Store { return loggingStore{store, logger} },
	})
	// endregion
	t.Cleanup(app.Close)

	type visited struct{}
	events := eventstore.NewCatalog(eventstore.TypeOf[visited]("page.visited"))
	pages := daybook.Aggregate(app, aggregate.Define("page", func(n int, _ visited) int { return n + 1 }, events))
	key := aggregate.WithIdempotencyKey("first", aggregate.ForRequest([]byte("home")))
	for _, opts := range [][]aggregate.HandleOption{nil, {key}, {key}} {
		_, err := pages.Handle(t.Context(), "home", func(int) ([]visited, error) { return []visited{{}}, nil }, opts...)
		livetest.Check(t, err)
	}
	if n := strings.Count(lines.String(), "stored=true"); n != 2 {
		t.Errorf("got %d stored appends, want 2:\n%s", n, &lines)
	}
}
