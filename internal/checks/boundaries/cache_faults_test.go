package boundaries

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A boundary is a package variable, so the personal values that it has met may be those of another store.
func TestCachedBoundaryNeedsNoKeysWithoutPersonalValues(t *testing.T) {
	t.Parallel()
	type invited struct {
		Guest string `privacy:"subject"`
		Name  string `privacy:"personal"`
	}
	catalog := eventstore.NewCatalog(booked,
		eventstore.TypeOf[invited]("invited", eventstore.Tagged("room", func(invited) string { return "a" })))
	b := aggregate.NewBoundary("room", count, catalog)

	other := memory.New(memory.Config{})
	event, err := catalog.Encode(invited{"ann", "Ann"})
	livetest.Check(t, err)
	_, err = other.Append(t.Context(), eventstore.To(things.Stream("ann"), eventstore.NoStream, event))
	livetest.Check(t, err)
	readBoundary(t, other, b, "a")

	pool, s := newPostgres(t)
	markReady(t, pool, catalog)
	fill(t, s, "first", "a", long)
	for range 3 {
		if n := readBoundary(t, s, b, "a"); n != long {
			t.Fatalf("got %d events, want %d", n, long)
		}
	}
}

// The roles of earlier releases have no rights on tag_removals.
func TestRemovalsNeedNoGrantAndDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	restricted := livetest.RuntimeRole(t, pool, "daybook")
	livetest.Exec(t, pool, `REVOKE ALL ON daybook.tag_removals FROM `+livetest.QueryValue[string](t, restricted, `SELECT quote_ident(current_user)`))
	for _, id := range []string{"earlier", "slow", "fast", "kept"} {
		fill(t, s, id, "a", long)
	}
	untag(t, restricted, "earlier")
	l := newGuestList()
	slow := begin(t, pool)
	livetest.Exec(t, slow, `DELETE FROM daybook.event_tags WHERE stream_id = 'thing-slow'`)
	l.warm(t, s, "a")

	untag(t, restricted, "fast")
	l.wantCurrent(t, s, "a")
	l.warm(t, s, "a")
	livetest.Check(t, slow.Commit(t.Context()))
	l.wantCurrent(t, s, "a")
}

// The standby has the newest cached event, but lacks an earlier one that committed later.
func TestCachedBoundaryEndsWithAPromotion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, primary := livetest.Server(t)
	markReady(t, primary, events)
	standby, err := server.Standby(t.Context(), pgserver.Options{})
	livetest.Check(t, err)
	t.Cleanup(func() { livetest.Check(t, standby.Close()) })
	cfg := primary.Config()
	to, err := pgx.ParseConfig(standby.URL())
	livetest.Check(t, err)
	cfg.ConnConfig = to
	replica := livetest.Connect(t, cfg)

	var promoted atomic.Bool
	cfg = primary.Config()
	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		if promoted.Load() {
			*c = *to.Copy()
		}
		return nil
	}
	pool := livetest.Connect(t, cfg)
	s := livetest.Store(t, pool, pgstore.Config{})
	l := newGuestList()
	late := begin(t, pool)
	fill(t, livetest.InTx(s, late), "lost", "a", 1)
	fill(t, s, "kept", "a", long)
	livetest.Until(t, replica, "the standby has the later events", `SELECT count(*) = $1 FROM daybook.events`, long)
	livetest.Exec(t, replica, `SELECT pg_promote()`)
	livetest.Check(t, late.Commit(t.Context()))
	l.warm(t, s, "a")

	promoted.Store(true)
	livetest.Check(t, server.Close())
	var list []string
	livetest.Eventually(t, "the boundary reads the promoted server", func() bool {
		_, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) (err error) {
			list, err = l.Read(w, "a")
			return err
		})
		return err == nil
	})
	if len(list) != long {
		t.Errorf("got %d guests, want the %d of the promoted server", len(list), long)
	}
}
