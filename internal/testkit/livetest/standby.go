package livetest

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// LoseStandby makes a [Server] require a synchronous standby that is absent, and returns when commits wait. restore, or
// the end of the test, ends the waits.
func LoseStandby(t testing.TB, admin *pgxpool.Pool) (restore func()) {
	t.Helper()
	setStandbys := func(names string) {
		Exec(t, admin, "ALTER SYSTEM SET synchronous_standby_names = '"+names+"'")
		Exec(t, admin, "SELECT pg_reload_conf()")
	}
	setStandbys("absent")
	Eventually(t, "commits wait", func() bool {
		ended := make(chan error, 1)
		go func() { ended <- pgsql.AwaitStandbys(t.Context(), admin) }()
		Eventually(t, "the commit returns", func() bool {
			CancelStandbyWaits(t, admin)
			return len(ended) > 0
		})
		return errors.Is(<-ended, eventstore.ErrUnconfirmed)
	})
	restore = func() { setStandbys("") }
	t.Cleanup(restore)
	return restore
}

// CancelStandbyWaits cancels the wait of every commit that waits for a synchronous standby.
func CancelStandbyWaits(t testing.TB, admin *pgxpool.Pool) {
	t.Helper()
	Exec(t, admin, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
}
