package pgstore_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

type poolerDeposited struct{ Cents int64 }

// Projections can be installed, run, awaited and read through a transaction pooler. A worker keeps no session state
// between transactions, not even its lease.
func TestProjectionsBehindATransactionPooler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	catalog := eventstore.NewCatalog(eventstore.TypeOf[poolerDeposited]("account.deposited"))
	view := projection.View[string, int64]{
		Name: "pooled_balances", Version: 1, Events: catalog,
		Folds: []projection.Fold[string, int64]{
			projection.On(projection.ByStream, func(sum int64, e projection.Event[poolerDeposited]) int64 { return sum + e.Payload.Cents }),
		},
	}
	pool := poolBehindPooler(t, pgtest.New(t), 6, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec })
	store := livetest.Store(t, pool, pgstore.Config{TransactionPooler: true})
	if err := projector.Install(t.Context(), pool, view); err != nil {
		t.Fatal(err)
	}
	// The lease is short, so that it is renewed several times on different backends.
	runner, err := projector.NewRunner(pool, store.Log(), projection.Config{Lease: 300 * time.Millisecond, BatchSize: 3}, view)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- runner.Run(ctx) }()

	const appends = 60
	var token eventstore.Token
	for i := range appends {
		data, err := catalog.Encode(poolerDeposited{Cents: 1})
		if err != nil {
			t.Fatal(err)
		}
		stream := eventstore.NewStreamID("account", []string{"a", "b"}[i%2])
		r, err := store.Append(t.Context(), eventstore.To(stream, eventstore.AnyVersion, data))
		if err != nil {
			t.Fatal(err)
		}
		if token, err = token.Merge(r.Token); err != nil {
			t.Fatal(err)
		}
		if i%10 == 0 { // Check read-your-writes.
			if _, err := view.Get(t.Context(), pool, stream.ID, projection.AtLeast(r.Token), projection.Within(30*time.Second)); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, id := range []string{"a", "b"} {
		sum, err := view.Get(t.Context(), pool, id, projection.AtLeast(token), projection.Within(30*time.Second))
		if err != nil || sum != appends/2 {
			t.Errorf("balance of %q: %d (%v), want %d", id, sum, err, appends/2)
		}
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
