package aggregate_test

import (
	"context"
	"errors"
	"iter"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/snapshot"
)

// translatingStore hides the stored IDs of events.
type translatingStore struct{ *postgres.Store }

func (s translatingStore) ReadStream(ctx context.Context, id eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for e, err := range s.Store.ReadStream(ctx, id, r) {
			e.ID = uuid.NewSHA1(e.ID, nil)
			if !yield(e, err) {
				return
			}
		}
	}
}

func TestCommandsWorkBehindAWrapperThatTranslatesIDs(t *testing.T) {
	t.Parallel()
	var log livetest.LogBuffer
	store := translatingStore{livetest.Store(t, pgtest.New(t), postgres.Config{MaxConns: 4, Logger: log.Logger()})}
	for id, c := range map[string]struct {
		repository []aggregate.Option
		command    []aggregate.HandleOption
	}{
		"plain":      {},
		"cached":     {repository: []aggregate.Option{aggregate.WithCache(1 << 20)}},
		"snapshots":  {repository: []aggregate.Option{aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(100))}},
		"no_retries": {command: []aggregate.HandleOption{aggregate.WithRetry(aggregate.Retry{Retries: -1})}},
		"exclusive":  {command: []aggregate.HandleOption{aggregate.Exclusive()}},
	} {
		shelves := aggregate.NewRepository(store, shelfType, c.repository...)
		var callers sync.WaitGroup
		for _, stream := range []string{id, id + "_other"} {
			callers.Go(func() {
				for n := range 3 {
					got, err := shelves.Handle(t.Context(), stream, stock("pen"), c.command...)
					if err != nil || int(got.Version) != n+1 || n == 2 && got.Attempts != 1 {
						t.Errorf("%s, command %d: got version %d after %d attempts, and %v", stream, n+1, got.Version, got.Attempts, err)
					}
				}
			})
		}
		callers.Wait()
	}
	first, second := aggregate.NewRepository(store, shelfType), aggregate.NewRepository(store, shelfType)
	_, err := aggregate.Transact(t.Context(), store, func(w *aggregate.Work) error {
		return errors.Join(first.In(w, "plain").Decide(stock("ink")), second.In(w, "cached").Decide(stock("ink")))
	}, aggregate.WithIdempotencyKey("both", aggregate.ForRequest(nil)), aggregate.WithRetry(aggregate.Retry{Retries: -1}))
	livetest.Check(t, err)
	if n := strings.Count(log.String(), "check for lost events"); n != 1 {
		t.Errorf("the log reports the check %d times, want once:\n%s", n, log.String())
	}
}
