package laws

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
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
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/checks/catchup"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/projection"
)

// Law 3, for the folds of payloads, and for the scan that reads only what the folds need.
func TestFoldsOfPayloadsEqualTheirModel(t *testing.T) {
	checkExactly(t, max(testscale.N(200), 6), func(r *rapid.T) {
		program := payloadDrawProgram(r)
		if !t.Run("program", program.run) {
			r.Fatalf("the law fails for %+v", program.Views)
		}
	})
}

// payloadBatches records which views wait for newer code, and the first failure that the program does not explain. A bulk
// that fails for no reason would otherwise only cost time.
type payloadBatches struct {
	eventstore.NopObserver
	poisoned []string
	waiting  sync.Map
	failure  atomic.Pointer[eventstore.BatchObservation]
}

func (o *payloadBatches) ObserveBatch(b eventstore.BatchObservation) {
	switch {
	case errors.Is(b.Err, eventstore.ErrNewerVersion):
		o.waiting.Store(b.Consumer, true)
	case b.Err != nil && !errors.Is(b.Err, context.Canceled) && !slices.Contains(o.poisoned, b.Consumer):
		o.failure.CompareAndSwap(nil, &b)
	}
}

// payloadNoReader replaces the waiter of readers, which would wait for the active version. That one never runs here.
type payloadNoReader struct{}

func (payloadNoReader) WaitFor(context.Context, eventstore.Token, ...projection.Named) error {
	return nil
}

func (p payloadProgram) run(t *testing.T) {
	pool, keyset := pgtest.New(t), filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	app := daybook.New(pool, daybook.Config{Tenants: p.Tenants, MaxConns: 8, Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}})
	t.Cleanup(app.Close)
	livetest.Check(t, app.Migrate(t.Context()))
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	var poisonous atomic.Bool
	livetest.Check(t, projector.Install(t.Context(), pool, p.definitions(1, &poisonous)...))
	if p.Tenants {
		apptest.AddTenant(t, app, "acme")
		apptest.AddTenant(t, app, "zeta")
	}
	pause, end := p.store(t, store, pool)
	views, batches := p.definitions(2, &poisonous), &payloadBatches{}
	livetest.Check(t, projector.Install(t.Context(), pool, views...))
	for _, v := range p.Views {
		livetest.Exec(t, pool, "INSERT INTO daybook.discards SELECT $1, 2, id, stream_id, version, tenant FROM daybook.events WHERE position = $2", v.Name, v.Discard)
		if v.PoisonAt != 0 {
			batches.poisoned = append(batches.poisoned, v.Name)
		}
	}
	newRunner := func(source consumer.Source) projector.Runner {
		runner, err := projector.NewRunner(pool, source, projection.Config{
			BatchSize: p.BatchSize, Observer: batches, Attempts: 1000, RetryBase: 50 * time.Millisecond, RetryCap: 200 * time.Millisecond,
			Classify: func(error) eventstore.FailureKind { return eventstore.Transient },
		}, views...)
		livetest.Check(t, err)
		return runner
	}

	var named []projection.Named
	for _, v := range views {
		named = append(named, v)
	}
	untilPause := newRunner(catchup.Prefix(livetest.Engine(store).Log(), pause))
	livetest.Check(t, catchup.To(t.Context(), pool, untilPause.Run, payloadNoReader{}, pause, named))
	for _, v := range p.Views {
		p.compare(t, pool, v, p.Pause)
	}

	// The pause has declared the versions complete, and a complete version takes no part in a scan.
	livetest.Exec(t, pool, "UPDATE daybook.projection_versions SET target = $1 WHERE version = 2", end)
	poisonous.Store(true)
	stop := livetest.Start(t, newRunner(livetest.Engine(store).Log()).Run)
	for _, v := range p.Views {
		livetest.Eventually(t, v.Name+" reaches the end, or waits for newer code", func() bool {
			_, waits := batches.waiting.Load(v.Name)
			at := payloadFloor(t, pool, v)
			return at >= end || waits && at >= p.Renamed-1 || batches.failure.Load() != nil
		})
	}
	poisonous.Store(false)
	livetest.Until(t, pool, "the failed events are applied", "SELECT NOT EXISTS (SELECT FROM daybook.parked)")
	stop()
	if b := batches.failure.Load(); b != nil {
		t.Fatalf("a batch of %s has failed: %v", b.Consumer, b.Err)
	}
	for _, v := range p.Views {
		through := end
		if p.Renamed != 0 && v.Factor == 2 {
			through = p.Renamed - 1
		}
		if at := payloadFloor(t, pool, v); at != through {
			t.Fatalf("%+v is at position %d, want %d", v, at, through)
		}
		p.compare(t, pool, v, through)
	}
}

func payloadFloor(t *testing.T, pool *pgxpool.Pool, v payloadSpec) int {
	return livetest.QueryValue[int](t, pool, "SELECT floor FROM daybook.segments WHERE consumer = $1 AND version = 2", v.Name)
}

// store appends the events, and notes their times. It returns the token of the pause, and the last position.
func (p payloadProgram) store(t *testing.T, store eventstore.Store, pool *pgxpool.Pool) (pause eventstore.Token, end int) {
	for _, events := range p.Appends {
		var encoded []eventstore.EventData
		for _, e := range events {
			data, err := e.encode()
			livetest.Check(t, err)
			encoded = append(encoded, data)
		}
		ctx, last := t.Context(), events[len(events)-1]
		if p.Tenants {
			ctx = daybook.WithTenant(ctx, last.Tenant)
		}
		result, err := store.Append(ctx, eventstore.To(eventstore.NewStreamID(last.Category, last.Stream).InTenant(last.Tenant), eventstore.AnyVersion, encoded...))
		livetest.Check(t, err)
		if end = int(result.Token.Marks()[0].Position.Ordinal()); end != last.N {
			t.Fatalf("event %d is at position %d", last.N, end)
		}
		if end == p.Pause {
			pause = result.Token
		}
	}
	times := livetest.QueryColumn[time.Time](t, pool, "SELECT recorded_at FROM daybook.events ORDER BY position")
	for _, events := range p.Appends {
		for i := range events {
			events[i].At = times[events[i].N-1]
		}
	}
	return pause, end
}

// outlastBulk takes longer than a bulk of few rows may be filled.
func outlastBulk() { time.Sleep(2100 * time.Millisecond) }

func (p payloadProgram) definitions(version int, poisonous *atomic.Bool) (views []projection.Definition) {
	for _, v := range p.Views {
		slow := sync.OnceFunc(outlastBulk)
		view := v.view(version, func(value int) {
			if value == v.SlowAt {
				slow()
			}
			if value == v.PoisonAt && poisonous.Load() {
				panic("poison")
			}
		})
		view.ManualSwitch = version > 1
		views = append(views, view)
	}
	return views
}

func (p payloadProgram) compare(t *testing.T, pool *pgxpool.Pool, v payloadSpec, through int) {
	rows, _ := pool.Query(t.Context(), "SELECT coalesce(to_jsonb(r) ->> 'tenant', ''), key, digest, events FROM readmodels."+v.Name+"_v2 r")
	got, want := map[[2]string]scanRow{}, map[[2]string]scanRow{}
	for rows.Next() {
		var key [2]string
		var row scanRow
		livetest.Check(t, rows.Scan(&key[0], &key[1], &row.Digest, &row.Events))
		got[key] = row
	}
	livetest.Check(t, rows.Err())
	for key, row := range p.model(v, through) {
		want[key] = scanRow{row.Digest, row.Events}
	}
	if !maps.Equal(want, got) {
		t.Fatalf("%+v differs at position %d: -model +view:\n%.1500s", v, through, cmp.Diff(want, got))
	}
}
