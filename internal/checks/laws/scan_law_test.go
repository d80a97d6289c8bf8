package laws

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// Law 3, for views that share one scan of the log, and for the repetition of a bulk that has failed.
func TestViewsThatAreBuiltTogetherEqualTheirModel(t *testing.T) {
	checkExactly(t, max(testscale.N(100), 3), func(r *rapid.T) {
		program := scanDrawProgram(r)
		if !t.Run("program", program.run) {
			r.Fatalf("the law fails for %+v", program.Views)
		}
	})
}

// Law 3, for views that fold shared pages in ordinary batches, and for views that join a scan which holds pages without
// their types.
func TestViewsThatAreBuiltStaggeredEqualTheirModel(t *testing.T) {
	check(t, 100, func(r *rapid.T) {
		program := scanDrawProgram(r)
		program.stagger()
		if !t.Run("program", program.run) {
			r.Fatalf("the law fails for %+v", program.Views)
		}
	})
}

// scanCommits records where the commits of each view end.
type scanCommits struct {
	eventstore.Observer
	mu   sync.Mutex
	ends map[string][]int64
}

func (o *scanCommits) ObserveBatch(b eventstore.BatchObservation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if b.Err == nil {
		o.ends[b.Consumer] = append(o.ends[b.Consumer], b.Through.Ordinal())
	}
}

func (p scanProgram) run(t *testing.T) {
	pool := pgtest.New(t)
	app := daybook.New(pool, daybook.Config{Tenants: p.Tenants, MaxConns: apptest.FewConns})
	t.Cleanup(app.Close)
	livetest.Check(t, app.Migrate(t.Context()))
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	var healed atomic.Bool
	start := p.newStart(t.Context())
	livetest.Check(t, projector.Install(t.Context(), pool, p.definitions(1, start, &healed)...))
	if p.Tenants {
		apptest.AddTenant(t, app, "acme")
		apptest.AddTenant(t, app, "zeta")
	}
	end := p.store(t, store)
	views := p.definitions(2, start, &healed)
	livetest.Check(t, projector.Install(t.Context(), pool, views...))
	for _, v := range p.Views {
		livetest.Exec(t, pool, "ALTER TABLE readmodels."+v.Name+"_v2 ADD CHECK (events >= 0)")
		if v.Unique {
			livetest.Exec(t, pool, "CREATE UNIQUE INDEX ON readmodels."+v.Name+"_v2 (key, digest, events)")
		}
	}
	if p.Staggered {
		livetest.Exec(t, pool, "UPDATE daybook.segments SET owner = 'dead/1/a', expires_at = now() - interval '1 second' WHERE version = 2")
	}

	commits := &scanCommits{Observer: start, ends: map[string][]int64{}}
	runner, err := projector.NewRunner(pool, livetest.Engine(store).Log(), projection.Config{
		BatchSize: p.BatchSize, Observer: commits, Attempts: 1000, RetryBase: 50 * time.Millisecond, RetryCap: 200 * time.Millisecond,
		Classify: func(error) eventstore.FailureKind { return eventstore.Transient },
	}, views...)
	livetest.Check(t, err)
	stop := livetest.Start(t, runner.Run)
	livetest.Until(t, pool, "the views reach the end", "SELECT min(floor) >= $1 FROM daybook.segments WHERE version = 2", end)
	healed.Store(true)
	livetest.Until(t, pool, "the failed events are applied", "SELECT NOT EXISTS (SELECT FROM daybook.parked)")
	stop()
	for _, v := range p.Views {
		p.compare(t, pool, v)
		if v.Unique {
			p.wantWhole(t, v, commits.ends[v.Name])
		}
	}
}

// store appends the events, and returns the position of the last.
func (p scanProgram) store(t *testing.T, store eventstore.Store) (end int64) {
	for _, events := range p.Appends {
		var encoded []eventstore.EventData
		for _, e := range events {
			data, err := e.encode()
			livetest.Check(t, err)
			encoded = append(encoded, data)
		}
		ctx := t.Context()
		last := events[len(events)-1]
		if p.Tenants {
			ctx = daybook.WithTenant(ctx, last.Tenant)
		}
		stream := eventstore.NewStreamID("thing", last.Stream).InTenant(last.Tenant)
		result, err := store.Append(ctx, eventstore.To(stream, eventstore.AnyVersion, encoded...))
		livetest.Check(t, err)
		if end = result.Token.Marks()[0].Position.Ordinal(); end != int64(last.N) {
			t.Fatalf("event %d is at position %d", last.N, end)
		}
	}
	return end
}

// definitions returns one version of the views.
func (p scanProgram) definitions(version int, start *scanStart, healed *atomic.Bool) (views []projection.Definition) {
	for _, v := range p.Views {
		pass, slow := start.gate(v), sync.OnceFunc(outlastBulk)
		views = append(views, v.view(version, func(r scanRow, position int) scanRow {
			pass(position)
			if v.Segments > 1 && position > 100 && p.BatchSize%2 == 0 { // its feed continues with the scan after that bulk
				slow()
			}
			if position == v.PoisonAt && !healed.Load() {
				if v.Poison == scanPanics {
					panic("poison")
				}
				r.Events = -1000
			}
			return r
		}))
	}
	return views
}

func (p scanProgram) compare(t *testing.T, pool *pgxpool.Pool, v scanSpec) {
	rows, _ := pool.Query(t.Context(), "SELECT coalesce(to_jsonb(r) ->> 'tenant', ''), key, digest, events FROM readmodels."+v.Name+"_v2 r")
	got := map[[2]string]scanRow{}
	for rows.Next() {
		var key [2]string
		var row scanRow
		livetest.Check(t, rows.Scan(&key[0], &key[1], &row.Digest, &row.Events))
		got[key] = row
	}
	livetest.Check(t, rows.Err())
	if want := p.model(v); !maps.Equal(want, got) {
		t.Errorf("%+v differs: -model +view:\n%.1500s", v, cmp.Diff(want, got))
	}
}

// wantWhole checks that no commit of v has ended between two events of an append that v folds.
func (p scanProgram) wantWhole(t *testing.T, v scanSpec, ends []int64) {
	for _, events := range p.Appends {
		folded := scanProgram{Appends: [][]scanEvent{events}}.foldedBy(v)
		splits := func(end int64) bool { return int64(folded[0].N) <= end && end < int64(folded[len(folded)-1].N) }
		if len(folded) > 0 && slices.ContainsFunc(ends, splits) {
			t.Errorf("%+v has committed a part of the events %d to %d; its commits end at %v", v, folded[0].N, folded[len(folded)-1].N, ends)
		}
	}
}
