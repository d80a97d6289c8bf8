package lease

import (
	"context"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// A batched renewal skips a locked row. That must not be mistaken for a lost lease.
func TestRenewWaitsForLockedRow(t *testing.T) {
	t.Parallel()
	db := pgtest.New(t)
	claim := registry.Lease{Ref: registry.Ref{Store: "daybook", Name: "locked", Version: 1}, Owner: "test", Duration: time.Minute}
	livetest.Check(t, registry.Register(t.Context(), db, claim.Ref, registry.Spec{Kind: "projection", Segments: 1}))
	_, err := claim.Take(t.Context(), db)
	livetest.Check(t, err)
	pool, err := service.Open(db, db.Config(), service.MinConns)
	livetest.Check(t, err)
	defer pool.Close()

	tx, err := db.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(context.Background()) }()
	_, err = tx.Exec(t.Context(), "SELECT FROM daybook.segments FOR UPDATE")
	livetest.Check(t, err)

	term, renewed := &Term{lease: claim, Pool: pool}, make(chan error, 1)
	go func() { renewed <- term.renew(t.Context(), time.Hour) }()
	livetest.Eventually(t, "the renewal waits", func() bool {
		return livetest.QueryValue[bool](t, db, "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'")
	})
	livetest.Check(t, tx.Rollback(t.Context()))
	livetest.Check(t, <-renewed)
}
