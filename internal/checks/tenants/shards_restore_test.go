package tenants

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The statements give each side of a move the rows that a backup from before the move has.
func TestRestoreAcrossAMove(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, source, target := t.Context(), pgtest.New(t), pgtest.New(t)
	s := shardsNew(t, shardsPools{"s1": source, "s2": target}, shardsOrders)
	livetest.Check(t, errors.Join(s.Migrate(ctx), s.Add(ctx, "acme", "s1"), shardsPlace(ctx, s, "acme", "1")))
	livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
	wantProblem := func(want string, pools ...*pgxpool.Pool) {
		t.Helper()
		var readings []overview.Reading
		for _, pool := range pools {
			r, err := overview.Read(ctx, pool, "")
			livetest.Check(t, err)
			readings = append(readings, r)
		}
		if got := fmt.Sprint(overview.Merge(readings...).Problems); strings.Contains(got, "Tenant acme "+want) != (want != "") {
			t.Errorf("got the problems %s, want %q for acme", got, want)
		}
	}
	livetest.Check(t, s.Move(ctx, "acme", "s2"))
	wantProblem("", source, target)
	wantProblem("", source)

	livetest.Exec(t, source, `UPDATE daybook.tenants SET state = 'active'; DELETE FROM daybook.tenant_moves; UPDATE daybook.placements SET shard = 's1', mover = 0`)
	wantProblem("is on shard s2, but shard s1 has an older copy", source, target)
	for range 20 { // either shard may answer first
		if app, err := s.Locate(ctx, "acme"); err != nil || app.Shard() != "s2" {
			t.Fatalf("the tenant is not on s2 (error %v)", err)
		}
	}
	livetest.Check(t, s.Move(ctx, "acme", "s2"))
	wantProblem("", source, target)
	if got := livetest.QueryValue[string](t, source, `SELECT shard FROM daybook.placements`); got != "s2" {
		t.Errorf("the directory names %s, want s2", got)
	}

	livetest.Exec(t, target, `DELETE FROM daybook.tenants`)
	wantProblem("is on no shard", source, target)
}
