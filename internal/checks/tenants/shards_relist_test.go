package tenants

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The directory is on s1. After its backup, the tenant "late" is added to s2, "nomad" moves from s2 to s3, and "acme" is
// added to s2 and moves to s1. The subtests run in order.
func TestRestoredDirectoryFollowsTheShards(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	first := newDatabase(t)
	s2 := newDatabase(t)
	s3 := newDatabase(t)
	open := func(t *testing.T, s1, s2 *pgxpool.Pool) *daybook.Shards {
		s := daybook.NewShards(shardsPools{"s1": s1, "s2": s2, "s3": s3}, moveConfig(t), shardsOrders)
		t.Cleanup(s.Close)
		return s
	}
	run := func(t *testing.T, s1 *pgxpool.Pool) *daybook.Shards {
		s := open(t, s1, s2)
		livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
		return s
	}
	s := open(t, first, s2)
	livetest.Check(t, errors.Join(s.Migrate(ctx), s.Add(ctx, "nomad", "s2")))
	s.Close()
	backup := restoreCopy(t, s2, first)
	s = run(t, first)
	for _, tenant := range []string{"late", "nomad", "acme"} {
		livetest.Check(t, errors.Join(s.Add(ctx, tenant, "s2"), shardsPlace(ctx, s, tenant, "1")))
	}
	livetest.Check(t, errors.Join(s.Move(ctx, "nomad", "s3"), s.Move(ctx, "acme", "s1")))
	s.Close()
	restored := func(t *testing.T) *pgxpool.Pool {
		pool := restoreCopy(t, s2, backup)
		_, err := pgstore.SetEpoch(ctx, pool, "", pgstore.EpochNew)
		livetest.Check(t, err)
		return pool
	}

	t.Run("a lost tenant is not added again without its history", func(t *testing.T) {
		s1 := restored(t)
		s := open(t, s1, s2)
		for _, shard := range []string{"s1", "s3"} {
			apptest.WantError(t, s.Add(ctx, "acme", shard), `has left shard "s2"`, "tenant add acme --force")
		}
		restoreWantProblem(t, "is on no shard since it left shard s2.", shardsPools{"s1": s1, "s2": s2, "s3": s3})
	})
	t.Run("a tenant is not added twice while its shard is down", func(t *testing.T) {
		s1 := restored(t)
		s := run(t, s1)
		livetest.Until(t, s1, "the directory lists it again", `SELECT EXISTS (SELECT FROM daybook.placements WHERE tenant = 'late')`)
		s.Close()
		var down restoreSwitch
		s = open(t, s1, down.pool(t, s2))
		down.set(nil)
		apptest.WantError(t, s.Add(ctx, "late", "s3"), `is placed on shard "s2"`)
	})
	t.Run("repeating a forgotten move keeps the tenant's events", func(t *testing.T) {
		s1 := restored(t)
		livetest.Check(t, run(t, s1).Move(ctx, "nomad", "s3"))
		listed := livetest.QueryValue[string](t, s1, `SELECT shard FROM daybook.placements WHERE tenant = 'nomad'`)
		events := livetest.QueryValue[int](t, s3, `SELECT count(*) FROM daybook.events WHERE tenant = 'nomad'`)
		if listed != "s3" || events != 1 {
			t.Errorf("the directory names %s, and s3 has %d events, want s3 and 1", listed, events)
		}
	})
	t.Run("a move starts where the tenant is", func(t *testing.T) {
		s1 := restored(t)
		cluster := &placement.Cluster{Pools: shardsPools{"s1": s1, "s2": s2, "s3": s3}, Schema: "daybook"}
		_, err := cluster.RequestMove(ctx, placement.Request{Tenant: "nobody", To: "s1"})
		wantIs(t, err, eventstore.ErrUnknownTenant)
		for tenant, from := range map[string]string{"late": "s2", "nomad": "s3"} {
			m, err := cluster.RequestMove(ctx, placement.Request{Tenant: tenant, To: "s1"})
			if err != nil || m.From != from {
				t.Fatalf("the move of %s starts on %q (error %v), want %s", tenant, m.From, err, from)
			}
		}
		var down restoreSwitch
		blind := open(t, s1, down.pool(t, s2))
		down.set(nil)
		wantIs(t, blind.Add(ctx, "late", "s1"), eventstore.ErrUnavailable) // the target must not start an empty copy

		run(t, s1)
		livetest.Until(t, s1, "both tenants arrive with their events", `
SELECT count(*) = 2 FROM daybook.placements p WHERE p.result = 'moved' AND EXISTS (SELECT FROM daybook.events e WHERE e.tenant = p.tenant)`)
	})
}
