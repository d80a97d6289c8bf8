package e2e_test

import (
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestForgetReachesGroupedAppends(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, ctx := newPrivacyFixture(t), t.Context()
	app := fx.start(fx.newApp())
	store, err := app.Open(ctx)
	livetest.Check(t, err)
	count := func(from string, args ...any) (n int) {
		livetest.Check(t, fx.pool.QueryRow(ctx, "SELECT count(*) FROM "+from, args...).Scan(&n))
		return n
	}
	livetest.Exec(t, fx.pool, `ALTER TABLE daybook.events ADD grouped boolean DEFAULT current_setting('daybook.group_heads', true) <> ''`)

	// Once four appends are blocked, the store sends the next append through a group commit.
	write := eventstore.To(eventstore.NewStreamID("busy", "1"), eventstore.AnyVersion, eventstore.EventData{Type: "busy"})
	tx, err := fx.pool.Begin(ctx)
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(ctx) }()
	_, err = livetest.InTx(livetest.Engine(store), tx).Append(ctx, write)
	livetest.Check(t, err)
	var blocked errgroup.Group
	for range 4 {
		blocked.Go(func() error { _, err := store.Append(ctx, write); return err })
	}
	livetest.Eventually(t, "four blocked appends", func() bool {
		return count(`pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' AND query LIKE '%streams%'`) >= 4
	})
	_, err = app.Send(fx.longContext(), "of-ann", Enrol{"ann", emailOf("ann")})
	livetest.Check(t, err)
	livetest.Check(t, tx.Rollback(ctx))
	livetest.Check(t, blocked.Wait())

	if n := count(`daybook.events WHERE grouped AND position($1::bytea IN data) = 0`, []byte(emailOf("ann"))); n != 1 {
		t.Errorf("%d encrypted events were stored by a group commit, want 1", n)
	}
	if status := fx.forget(app, "ann"); status.Events != 1 {
		t.Errorf("the erasure found %d events, want 1", status.Events)
	}
}
