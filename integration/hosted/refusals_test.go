package hosted

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

var diagnostics = strings.Fields(`pg_stat_activity pg_stat_get_activity pg_blocking_pids pg_prepared_xacts pg_stat_progress_vacuum
	pg_stat_progress_create_index pg_settings pg_stat_get_wal_senders pg_replication_slots pg_current_wal_lsn pg_last_wal_receive_lsn
	pg_last_wal_replay_lsn pg_last_xact_replay_timestamp pg_stat_get_bgwriter_stat_reset_time pg_relation_filenode
	pg_stat_get_live_tuples pg_stat_get_last_analyze_time pg_stat_get_xact_tuples_inserted pg_stat_get_xact_tuples_updated pg_stat_get_xact_tuples_deleted`)

func receipts(version int, setup string) projection.Projection {
	return projection.Projection{Name: "receipts", Version: version, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, setup)
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[apptest.Placed]) error {
			projection.Queue(ctx, "INSERT INTO receipts VALUES ($1)", e.Stream.ID)
			return nil
		})},
	}
}

func TestRefusedDiagnosticsStopNoWork(t *testing.T) {
	t.Parallel()
	for i, code := range []string{"42501", "0A000", "42883"} {
		t.Run(code, func(t *testing.T) {
			if i > 0 {
				testscale.Long(t)
			}
			t.Parallel()
			h := newHost(t, map[string]string{"daybook.test_cache_ms": "100"})
			for _, name := range diagnostics {
				livetest.Refuse(t, h.admin, name, code)
			}
			h.run("migrate")
			app, pool := h.newApp(0, "deletion-unchecked:receipts", "deletion-unchecked:saga-checkout")
			apptest.RegisterShop(app)
			app.Project(receipts(1, "CREATE TABLE receipts (id text)"))
			apptest.Start(t, app)
			livetest.Refuse(t, h.admin, "pg_relation_size", code) // only installations need it
			livetest.Exec(t, pool, "SELECT daybook.sequence_behind(), daybook.tag_stamp('a', '')")
			for _, id := range []string{"1", "2"} {
				apptest.PlaceOrder(t, app, id)
			}
			livetest.Check(t, apptest.WaitIdle(t, app))
			h.run("projection rebuild order_status --reason test")
			h.run("projection rebuild order_status --reason test --stream order-1")
			apptest.WantStatus(t, pool, apptest.OrderStatus, "1", "shipped")
			h.wantOK(diagnostics...)
			h.run("check")
			_, err := app.Findings(t.Context())
			livetest.Check(t, err)
			if n := strings.Count(h.log.String(), "pg_stat_activity"); n != 1 {
				t.Errorf("the log names the refusal %d times:\n%s", n, &h.log)
			}
			err = projector.Install(t.Context(), pool, receipts(2, "DELETE FROM receipts WHERE id = '1'"))
			apptest.WantError(t, err, "cannot be checked", "declare Tables")
			h.wantDeletionToAwaitTransaction(app, pool)

			livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
				livetest.Exec(t, tx, "LOCK daybook.streams IN SHARE MODE")
				h.await("status", fmt.Sprintf("daybook.streams is locked against writes by process %d", tx.Conn().PgConn().PID()))
				return nil
			}))
			app.Close()

			h.exec("UPDATE daybook.store SET timeline = 7") // as after a failover
			livetest.Exec(t, pool, "SELECT daybook.start_timeline()")
		})
	}
}

func (h *host) wantDeletionToAwaitTransaction(app *daybook.App, pool *pgxpool.Pool) {
	ctx, cancel := context.WithTimeout(h.t.Context(), livetest.Timeout)
	defer cancel()
	tx, err := pool.Begin(ctx)
	livetest.Check(h.t, err)
	defer tx.Rollback(ctx)
	deleted := make(chan error, 1)
	go func() {
		_, err := app.DeleteStream(ctx, apptest.OrderType.Stream("2"), "test", "test")
		deleted <- err
	}()
	livetest.Until(h.t, h.admin, "the deletion waits for a transaction that has no lock yet",
		"SELECT bool_or(starts_with(id, $1)) FROM daybook.erasures, unnest(transactions) id", fmt.Sprint(tx.Conn().PgConn().PID(), " "))
	livetest.Check(h.t, tx.Rollback(ctx))
	livetest.Check(h.t, <-deleted)
}

func TestEachDiagnosticCanBeRevokedAtRunTime(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	app, _ := h.startShop(apptest.FewConns)
	for _, name := range diagnostics {
		restore := livetest.Refuse(t, h.admin, name, "42501")
		apptest.PlaceOrder(t, app, name)
		livetest.Check(t, apptest.WaitIdle(t, app))
		h.wantOK(name)
		if health := app.Health(t.Context()); !health.Ready {
			t.Errorf("without %s: %s", name, health.Reason)
		}
		restore()
	}
}
