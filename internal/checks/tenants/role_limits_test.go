package tenants

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/ops/transfer"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

// roleLimit is the value of every timeout. It leaves time for short statements on a slow machine.
const roleLimit = "2s"

// limitedStore is a store with the tenant acme, whose App connects with timeouts and a strict default isolation level.
type limitedStore struct {
	t           *testing.T
	owner, pool *pgxpool.Pool // only pool has the limits
	app         *daybook.App
	acme        context.Context
}

func limitedPool(t *testing.T, owner *pgxpool.Pool) *pgxpool.Pool {
	cfg := owner.Config()
	for _, name := range livetest.QueryColumn[string](t, owner, `SELECT name FROM pg_settings
		WHERE name IN ('statement_timeout', 'transaction_timeout', 'lock_timeout', 'idle_in_transaction_session_timeout')`) {
		cfg.ConnConfig.RuntimeParams[name] = roleLimit
	}
	cfg.ConnConfig.RuntimeParams["default_transaction_isolation"] = "serializable"
	pool := livetest.Connect(t, cfg)
	t.Cleanup(func() {
		for _, conn := range pool.AcquireAllIdle(context.Background()) {
			var changed []string
			err := conn.QueryRow(context.Background(), `SELECT array_agg(name) FROM pg_settings WHERE source = 'session'`).Scan(&changed)
			conn.Release()
			if err != nil || len(changed) > 0 {
				t.Errorf("a connection of the application has the changed settings %v, %v", changed, err)
			}
		}
	})
	return pool
}

func registerTotals(app *daybook.App) {
	registerMeters(app)
	app.Project(meterTotals(1))
}

func newLimitedStore(t *testing.T) *limitedStore {
	s := &limitedStore{t: t, owner: pgtest.New(t), acme: daybook.WithTenant(t.Context(), "acme")}
	s.pool = limitedPool(t, s.owner)
	cfg := moveConfig(t)
	cfg.Tenants = true
	newApp := func(pool *pgxpool.Pool) *daybook.App {
		app := daybook.New(pool, cfg)
		t.Cleanup(app.Close)
		registerTotals(app)
		return app
	}
	setup := newApp(s.owner)
	livetest.Check(t, setup.Migrate(t.Context()))
	livetest.Check(t, setup.Tenants().Add(t.Context(), "acme"))
	viewsSend(t, s.acme, setup, "m", meterRead{meterStart, 1})
	setup.Close()
	s.app = newApp(s.pool)
	return s
}

func (s *limitedStore) store() *pgstore.Store {
	return livetest.Store(s.t, s.pool, pgstore.Config{})
}

func (s *limitedStore) files() transfer.Database {
	return transfer.Database{Pool: s.pool, Store: s.store(), Schema: "daybook", Progress: func(string, int64, int64) {}}
}

func (s *limitedStore) startWorkers() {
	apptest.Start(s.t, s.app)
	livetest.Check(s.t, apptest.WaitIdle(s.t, s.app))
}

// blocked calls f while another transaction has run sql. That transaction commits once it has delayed a statement for
// longer than roleLimit.
func blocked(t *testing.T, owner *pgxpool.Pool, sql string, f func() error) error {
	tx, err := owner.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	livetest.Check(t, err)
	defer tx.Rollback(context.Background())
	livetest.Exec(t, tx, sql)
	result := make(chan error, 1)
	go func() { result <- f() }()
	livetest.Eventually(t, "a statement waits for longer than the limit", func() bool {
		return len(result) > 0 || livetest.QueryValue[bool](t, owner, `SELECT EXISTS (SELECT FROM pg_stat_activity
			WHERE $1::int = ANY (pg_blocking_pids(pid)) AND query_start < now() - 1.1 * $2::text::interval)`, int32(tx.Conn().PgConn().PID()), roleLimit)
	})
	if len(result) > 0 {
		return errors.Join(errors.New("the operation ended while it was blocked"), <-result)
	}
	livetest.Check(t, tx.Commit(t.Context()))
	return <-result
}

// slowed calls f while a kind of write, such as "INSERT ON events", takes longer than roleLimit. The first one that
// commits ends the delay, so a retry does not help.
func slowed(t *testing.T, owner *pgxpool.Pool, write string, f func() error) error {
	livetest.Exec(t, owner, fmt.Sprintf(`
CREATE TABLE public.delays ();
CREATE FUNCTION public.delay() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM public.delays) THEN
    INSERT INTO public.delays SELECT FROM pg_sleep_for(1.1 * interval '%s');
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER delay AFTER %s FOR EACH ROW EXECUTE FUNCTION public.delay()`, roleLimit, write))
	if err := f(); err != nil {
		return err
	}
	if !livetest.QueryValue[bool](t, owner, "SELECT EXISTS (SELECT FROM public.delays)") {
		return fmt.Errorf("the operation had no %s", write)
	}
	return nil
}

func TestMaintenanceIgnoresTheRolesLimits(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, operation := range map[string]func(context.Context, *limitedStore) error{
		"check": func(ctx context.Context, s *limitedStore) error {
			store := s.store()
			return blocked(s.t, s.owner, "LOCK daybook.streams", func() error {
				_, err := store.Check(ctx, 1)
				return err
			})
		},
		"index": func(ctx context.Context, s *limitedStore) error {
			return blocked(s.t, s.owner, "SELECT FROM daybook.store", func() error { return postgres.IndexEvents(ctx, s.pool, "") })
		},
		"clean the outbox": func(ctx context.Context, s *limitedStore) error {
			outbox := s.store().Outbox()
			return blocked(s.t, s.owner, "LOCK daybook.subscribers", func() error {
				_, err := outbox.Clean(ctx, time.Hour)
				return err
			})
		},
		"check the shapes": func(ctx context.Context, s *limitedStore) error {
			return blocked(s.t, s.owner, "LOCK daybook.shapes", func() error { return s.app.Migrate(ctx) })
		},
		"suspend": func(ctx context.Context, s *limitedStore) error {
			return blocked(s.t, s.owner, "UPDATE daybook.tenants SET reason = 'other'", func() error {
				return s.app.Tenants().Suspend(ctx, "acme", "ann", "unpaid")
			})
		},
		"export": func(ctx context.Context, s *limitedStore) error {
			files := s.files()
			return blocked(s.t, s.owner, "LOCK daybook.streams", func() error {
				_, err := files.Export(ctx, io.Discard)
				return err
			})
		},
		"import": func(ctx context.Context, s *limitedStore) error {
			var file bytes.Buffer
			_, err := s.files().Export(ctx, &file)
			livetest.Check(s.t, err)
			owner := pgtest.New(s.t)
			target := (&limitedStore{t: s.t, pool: limitedPool(s.t, owner)}).files()
			return slowed(s.t, owner, "INSERT ON daybook.events", func() error {
				_, err := target.Import(ctx, &file, transfer.ImportOptions{})
				return err
			})
		},
		"rebuild": func(ctx context.Context, s *limitedStore) error {
			s.startWorkers()
			ops := admin.New(s.pool, "").As("ann", "test")
			return slowed(s.t, s.owner, "INSERT ON daybook.projection_versions", func() error {
				if err := ops.Rebuild(ctx, "totals"); err != nil {
					return err
				}
				return ops.Wait(ctx, "totals", nil)
			})
		},
		"apply events": func(ctx context.Context, s *limitedStore) error {
			return slowed(s.t, s.owner, "INSERT ON readmodels.totals_v1", func() error {
				s.startWorkers()
				return nil
			})
		},
		"forget": func(ctx context.Context, s *limitedStore) error {
			s.startWorkers()
			return slowed(s.t, s.owner, "UPDATE ON daybook.erasures", func() error {
				_, err := s.app.Forget(daybook.WithTenant(ctx, "acme"), "bob", "ann", "request")
				return err
			})
		},
		"delete a tenant": func(ctx context.Context, s *limitedStore) error {
			s.startWorkers()
			livetest.Check(s.t, s.app.Tenants().Suspend(ctx, "acme", "ann", "left"))
			return slowed(s.t, s.owner, "DELETE ON daybook.events", func() error {
				_, err := s.app.Tenants().Delete(ctx, "acme", "ann", "left")
				return err
			})
		},
		"move a tenant": func(ctx context.Context, s *limitedStore) error {
			target := pgtest.New(s.t)
			pools := shardsPools{"s1": s.pool, "s2": limitedPool(s.t, target)}
			shards, _ := moveStart(s.t, pools, moveConfig(s.t), registerTotals)
			return slowed(s.t, target, "INSERT ON daybook.events", func() error { return shards.Move(ctx, "acme", "s2") })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
			defer cancel()
			livetest.Check(t, operation(ctx, newLimitedStore(t)))
		})
	}
}
