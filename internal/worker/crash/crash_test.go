package crash

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// newProcess returns the notes of a new process. A call whose end is not called has died with it.
func newProcess(t *testing.T, db *pgxpool.Pool) Notes {
	pool, err := service.Open(db, db.Config(), service.MinConns)
	livetest.Check(t, err)
	t.Cleanup(pool.Close)
	return Notes{Pool: pool, Ref: registry.Ref{Store: "daybook", Name: "ledger", Version: 1}, Log: slog.New(slog.DiscardHandler)}
}

func begin(t *testing.T, n Notes, want error, messages ...ID) (end func()) {
	t.Helper()
	end, err := n.Begin(t.Context(), messages...)
	if !errors.Is(err, want) {
		t.Fatalf("Begin(%v): got %v, want %v", messages, err, want)
	}
	return end
}

func TestCompletedCallsClearTheirBatch(t *testing.T) {
	db := pgtest.New(t)
	begin(t, newProcess(t, db), nil, 1, 2, 3)
	n := newProcess(t, db)
	begin(t, n, ErrSplit, 3, 4)
	for id := range ID(3) {
		begin(t, n, nil, id+1)()
	}
	if left := livetest.QueryValue[int](t, db, "SELECT count(*) FROM daybook.suspects"); left != 0 {
		t.Errorf("got %d notes, want none", left)
	}
}

func TestOwnNotesAreNoDeaths(t *testing.T) {
	n := newProcess(t, pgtest.New(t))
	for range 2 * killed { // as if an outage prevented each deletion
		begin(t, n, nil, 1, 2)
	}
}

func TestDeathBeforeTheLastCallResetsTheCount(t *testing.T) {
	testscale.Long(t)
	db := pgtest.New(t)
	for range delayed {
		begin(t, newProcess(t, db), nil, 1)
	}
	n, done := newProcess(t, db), make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer close(done)
		_, _ = n.Begin(ctx, 1)
	}()
	livetest.Until(t, db, "the worker waits with a count of 1", "SELECT max(deaths) = 1 FROM daybook.suspects")
	cancel()
	<-done
	livetest.Until(t, db, "a worker that only loses its lease restores the count", "SELECT max(deaths) = 3 FROM daybook.suspects")
}

func TestMissingGrantStopsNothing(t *testing.T) {
	db := pgtest.New(t)
	role := livetest.RuntimeRole(t, db, "daybook")
	livetest.Exec(t, db, "REVOKE ALL ON daybook.suspects FROM "+livetest.QueryValue[string](t, role, "SELECT quote_ident(current_user)"))
	var log livetest.LogBuffer
	n := newProcess(t, role)
	n.Log = log.Logger()
	begin(t, n, nil, 1)()
	if got := strings.Count(log.String(), "daybook grants"); got != 1 {
		t.Errorf("the log names the remedy %d times, want once: %s", got, log.String())
	}
}
