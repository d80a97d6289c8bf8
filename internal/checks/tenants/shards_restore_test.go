package tenants

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/mover"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/ops/transfer"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// restoreCopy returns a copy of a database that nobody uses, as a restore to another database would leave it.
func restoreCopy(t *testing.T, admin, from *pgxpool.Pool) *pgxpool.Pool {
	t.Helper()
	cfg := from.Config()
	name := fmt.Sprintf("%s_%d", cfg.ConnConfig.Database, livetest.QueryValue[int64](t, admin, `SELECT txid_current()`))
	from.Reset()
	livetest.Exec(t, admin, "CREATE DATABASE "+name+" TEMPLATE "+cfg.ConnConfig.Database)
	t.Cleanup(func() { _, _ = admin.Exec(context.Background(), "DROP DATABASE "+name+" WITH (FORCE)") })
	livetest.Exec(t, admin, "ALTER DATABASE "+name+" SET daybook.test_cache_ms = 50")
	cfg.ConnConfig.Database = name
	return livetest.Connect(t, cfg)
}

// restoreSilently makes a copy look like a restore from a disk snapshot, which the store cannot notice.
func restoreSilently(t *testing.T, pool *pgxpool.Pool) {
	livetest.Exec(t, pool, `SET LOCAL session_replication_role = replica;
UPDATE daybook.store SET database_oid = (SELECT oid FROM pg_database WHERE datname = current_database())`)
}

// restoreSwitch leads a pool to one of several databases. Without one, the pool's server seems to be down.
type restoreSwitch struct {
	to    atomic.Pointer[pgxpool.Pool]
	conns sync.Map
}

func (s *restoreSwitch) pool(t *testing.T, first *pgxpool.Pool) *pgxpool.Pool {
	s.to.Store(first)
	cfg := first.Config()
	dial := cfg.ConnConfig.DialFunc
	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		if to := s.to.Load(); to != nil {
			c.Database = to.Config().ConnConfig.Database
		}
		return nil
	}
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if s.to.Load() == nil {
			return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
		}
		conn, err := dial(ctx, network, address)
		if err == nil {
			s.conns.Store(conn, true)
		}
		return conn, err
	}
	return livetest.Connect(t, cfg)
}

func (s *restoreSwitch) set(to *pgxpool.Pool) {
	s.to.Store(to)
	for conn := range s.conns.Range {
		_ = conn.(net.Conn).Close()
	}
}

func restoreWantProblem(t *testing.T, want string, pools shardsPools) {
	t.Helper()
	var readings []overview.Reading
	for pool := range maps.Values(pools) {
		r, err := overview.Read(t.Context(), pool, "")
		livetest.Check(t, err)
		readings = append(readings, r)
	}
	if got := fmt.Sprint(overview.Merge(readings...).Problems); strings.Contains(got, "Tenant acme "+want) != (want != "") {
		t.Errorf("got the problems %s, want %q for acme", got, want)
	}
}

func restoreWantState(t *testing.T, pool *pgxpool.Pool, want string) {
	t.Helper()
	livetest.Until(t, pool, "acme is "+want, `SELECT trim(state || ' ' || fence) = $1 FROM daybook.tenants WHERE name = 'acme'`, want)
}

// The tenant acme moves from s1 to s2 after the backup of s1, and the tenant stay does not. The subtests run in order.
func TestRestoreAcrossAMove(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	source := newDatabase(t)
	target := newDatabase(t)
	open := func(t *testing.T, s1, s2 *pgxpool.Pool) *daybook.Shards {
		s := daybook.NewShards(shardsPools{"s1": s1, "s2": s2}, moveConfig(t), shardsOrders)
		t.Cleanup(s.Close)
		return s
	}
	run := func(t *testing.T, s *daybook.Shards) {
		livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
	}
	s := open(t, source, target)
	livetest.Check(t, errors.Join(s.Migrate(ctx), s.Add(ctx, "acme", "s1"), s.Add(ctx, "stay", "s1"), shardsPlace(ctx, s, "acme", "1")))
	s.Close()
	backup := restoreCopy(t, target, source)
	s = open(t, source, target)
	run(t, s)
	livetest.Check(t, s.Move(ctx, "acme", "s2"))
	livetest.Check(t, shardsPlace(ctx, s, "acme", "2"))
	restoreWantProblem(t, "", shardsPools{"s1": source, "s2": target})
	restoreWantProblem(t, "", shardsPools{"s1": source})
	s.Close()
	restored := func(t *testing.T, sql string) *pgxpool.Pool {
		pool := restoreCopy(t, target, backup)
		livetest.Exec(t, pool, sql)
		_, err := pgstore.SetEpoch(ctx, pool, "", pgstore.EpochNew)
		livetest.Check(t, err)
		return pool
	}

	t.Run("a restored shard serves nobody until the others answer", func(t *testing.T) {
		s1 := restored(t, "SELECT")
		var s2 restoreSwitch
		s := open(t, s1, s2.pool(t, target))
		s2.set(nil)
		run(t, s)
		for _, tenant := range []string{"acme", "stay"} {
			wantIs(t, shardsPlace(ctx, s, tenant, "3"), eventstore.ErrUnavailable)
			_, err := s.Apps()["s1"].Send(daybook.WithTenant(ctx, tenant), "3", apptest.Place{Cents: 1})
			wantIs(t, err, eventstore.ErrTenantMoved)
		}
		restoreWantProblem(t, "has been held", shardsPools{"s1": s1})
		s2.set(target)
		livetest.Eventually(t, "the tenant that stayed is served", func() bool { return shardsPlace(ctx, s, "stay", "3") == nil })
		restoreWantState(t, s1, "leaving outdated")
		livetest.Check(t, shardsPlace(ctx, s, "acme", "3"))
		restoreWantProblem(t, "is on shard s2, but shard s1 has an older copy", shardsPools{"s1": s1, "s2": target})

		livetest.Check(t, s.Move(ctx, "acme", "s2"))
		restoreWantProblem(t, "", shardsPools{"s1": s1, "s2": target})
		const leftSQL = `SELECT shard || ' ' || (SELECT count(*) FROM daybook.events WHERE tenant = 'acme') FROM daybook.placements WHERE tenant = 'acme'`
		if got := livetest.QueryValue[string](t, s1, leftSQL); got != "s2 0" {
			t.Errorf("got the placement and the events %q on s1, want s2 and none", got)
		}
	})
	t.Run("a copy from the pause is not reopened", func(t *testing.T) {
		s1 := restored(t, `
UPDATE daybook.tenants SET state = 'leaving' WHERE name = 'acme';
INSERT INTO daybook.tenant_moves (tenant, pause_ends) VALUES ('acme', now())`)
		for _, want := range []string{"leaving held", "leaving outdated"} {
			livetest.Exec(t, s1, `UPDATE daybook.tenants SET state = 'active' WHERE name = 'acme'`)
			restoreWantState(t, s1, want)
			_, err := s1.Exec(ctx, `UPDATE daybook.tenant_moves SET mover = 1`)
			apptest.WantError(t, err, "is fenced")
			shardsWantOn(t, open(t, s1, target), "acme", target)
		}
		s := open(t, s1, target)
		run(t, s)
		livetest.Check(t, s.Move(ctx, "acme", "s2"))
		restoreWantProblem(t, "", shardsPools{"s1": s1, "s2": target})
	})
	t.Run("a process does not fall back to an older copy", func(t *testing.T) {
		old := restoreCopy(t, target, backup)
		restoreSilently(t, old)
		var s1, s2 restoreSwitch
		s := open(t, s1.pool(t, source), s2.pool(t, target))
		livetest.Check(t, shardsPlace(ctx, s, "acme", "4"))
		s1.set(old)
		s2.set(nil)
		livetest.Eventually(t, "the older copy is held", func() bool {
			wantIs(t, shardsPlace(ctx, s, "acme", "5"), eventstore.ErrUnavailable)
			return livetest.QueryValue[bool](t, old, `SELECT fence = 'held' FROM daybook.tenants WHERE name = 'acme'`)
		})
		livetest.Check(t, shardsPlace(ctx, s, "stay", "5"))
	})
	t.Run("a copy with newer writes is kept", func(t *testing.T) {
		s1 := restoreCopy(t, target, backup)
		restoreSilently(t, s1)
		var s2 restoreSwitch
		unaware := open(t, s1, s2.pool(t, target))
		s2.set(nil)
		livetest.Check(t, shardsPlace(ctx, unaware, "acme", "2")) // s2 has another event at this version
		command, err := unaware.Enqueue(daybook.WithTenant(ctx, "acme"), "7", apptest.Place{Cents: 1})
		livetest.Check(t, err)

		s := open(t, s1, target)
		shardsWantOn(t, s, "acme", target)
		restoreWantState(t, s1, "leaving outdated")
		if shardsPlace(ctx, unaware, "acme", "8") == nil {
			t.Error("the older copy took a write")
		}
		apptest.WantError(t, s.Move(ctx, "acme", "s2"), `(events of stream "order-acme/2", the queued command `+command.String()+")",
			"daybook --shard s1 tenant export acme FILE", "--discard-writes")
		var saved bytes.Buffer
		_, err = transfer.Database{
			Pool: s1, Store: livetest.Store(t, s1, pgstore.Config{}), Schema: "daybook", Tenant: "acme", Progress: func(string, int64, int64) {},
		}.Export(ctx, &saved)
		if err != nil || !strings.Contains(saved.String(), "order-acme/2") {
			t.Errorf("the export lacks the newer write (error %v):\n%s", err, &saved)
		}
		cluster := &placement.Cluster{Pools: shardsPools{"s1": s1, "s2": target}, Schema: "daybook"}
		wantIs(t, mover.Evict(ctx, cluster, "acme", "s2", true), mover.ErrKept)
		livetest.Check(t, mover.Evict(ctx, cluster, "acme", "s1", true))
		restoreWantState(t, s1, "left")
	})
	t.Run("the target of a move is restored", func(t *testing.T) {
		arriving := func(copied string) *pgxpool.Pool {
			pool := restoreCopy(t, source, target)
			livetest.Exec(t, pool, `UPDATE daybook.tenants SET state = 'arriving'; UPDATE daybook.tenant_moves SET copied = `+copied)
			_, err := pgstore.SetEpoch(ctx, pool, "", pgstore.EpochNew)
			livetest.Check(t, err)
			return pool
		}
		complete := arriving("copied")
		shardsWantOn(t, open(t, source, complete), "acme", complete)

		partial := arriving("0")
		s := open(t, source, partial)
		wantIs(t, shardsPlace(ctx, s, "acme", "9"), eventstore.ErrUnavailable)
		for _, shard := range []string{"s1", "s2"} {
			if s.Move(ctx, "acme", shard) == nil {
				t.Errorf("the move of an incomplete copy to %s succeeded", shard)
			}
		}
		restoreWantState(t, partial, "arriving held")
		restoreWantProblem(t, "has only an incomplete copy, on shard s2", shardsPools{"s1": source, "s2": partial})

		// The source is recovered to a time before the move. It lacks events of the target, so no move may continue there.
		s1 := restored(t, "SELECT")
		shardsWantOn(t, open(t, s1, partial), "acme", s1)
		restoreWantState(t, partial, "arriving "+string(tenantsql.Outdated))

		livetest.Exec(t, complete, `DELETE FROM daybook.tenants`)
		restoreWantProblem(t, "is on no shard", shardsPools{"s1": source, "s2": complete})
		apptest.WantError(t, open(t, source, complete).Add(ctx, "acme", "s2"), `has left shard "s1"`)
	})
}
