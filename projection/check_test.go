package projection

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

type statementCounter struct{ atomic.Int64 }

func (c *statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.Add(1)
	return ctx
}

func (*statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestManyViewsTakeFewStatements(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var statements statementCounter
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) { c.ConnConfig.Tracer = &statements }))
	views := make([]Definition, 120)
	for i := range views {
		v := counts(fmt.Sprint("view", i))
		v.Inline = i == 7
		views[i] = v
	}
	for _, step := range []struct {
		name string
		run  func(context.Context, *pgxpool.Pool, ...Definition) error
		most int64
	}{{"install", Install, 5*120 + 25}, {"install again", Install, 14}, {"check", Check, 2}} {
		statements.Store(0)
		began := time.Now()
		if err := step.run(t.Context(), pool, views...); err != nil || statements.Load() > step.most {
			t.Fatalf("%s: %d statements, want at most %d; error %v", step.name, statements.Load(), step.most, err)
		}
		t.Log(step.name, time.Since(began))
	}

	livetest.Exec(t, pool, "DROP TABLE readmodels.view9_v1 CASCADE")
	views[3], views[7] = counts("unknown"), counts("view7")
	faults := strings.Split(fmt.Sprint(Check(t.Context(), pool, views...)), "\n")
	want := []string{`"unknown" version 1 is not installed (it is not registered`, `"view7" version 1 is installed as (inline`, `"view9" version 1 is not installed (table`}
	if !slices.EqualFunc(faults, want, strings.Contains) {
		t.Errorf("got %q, want %q", faults, want)
	}
}

func TestLagReportsSlowestSegment(t *testing.T) {
	t.Parallel()
	w, v := newFixture(t), counts("split")
	w.append("a", added{1}, added{1}, added{1})
	if err := registry.Register(t.Context(), w.pool, registry.Ref(v.ConsumerRef()), registry.Spec{Kind: registry.Projection, Segments: 2}); err != nil {
		t.Fatal(err)
	}
	w.exec("UPDATE daybook.segments SET floor = 3 - 2 * (segment - 1), owner = 'w' || (segment - 1), expires_at = 'infinity'")
	c := w.progressOf(v)
	if s := c.Slowest(); s.Newest-s.Checkpoint != 2 || !slices.Equal(c.Workers(), []string{"w0", "w1"}) {
		t.Errorf("got %+v, want a lag of 2 and the owners w0, w1", c)
	}
}
