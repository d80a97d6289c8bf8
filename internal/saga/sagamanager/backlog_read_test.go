package sagamanager

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestBacklogShowsAKeyThatIsBlockedWhileItIsRead(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	s := store.Store{Schema: "daybook", Saga: "script"}
	livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error { return s.Register(t.Context(), tx, eventstore.Position{}) }))
	block := &pgx.QueuedQuery{SQL: `
INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position)
VALUES ('saga-script', 1, 'order-acme/1', 0, 'draining', 1, 1)`}
	for _, tenants := range [][]string{nil, {"acme"}, {"globex"}} {
		livetest.Exec(t, pool, `DELETE FROM daybook.parked`)
		var b pgx.Batch
		var got store.Backlog
		s.ReadBacklog(&b, store.BacklogQuery{Types: []string{"poked"}, Tenants: tenants}, &got)
		b.QueuedQueries = slices.Insert(b.QueuedQueries, 1, block)
		livetest.Check(t, pool.SendBatch(t.Context(), &b).Close())
		if want := !slices.Contains(tenants, "globex"); got.Halted != want {
			t.Errorf("tenants %q: Halted is %t, want %t", tenants, got.Halted, want)
		}
	}
}
