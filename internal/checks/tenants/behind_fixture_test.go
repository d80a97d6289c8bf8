package tenants

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/projection"
)

type behindEntry struct{ Slow, Poison bool }

var behindEvents = eventstore.NewCatalog(eventstore.TypeOf[behindEntry]("journal.entered"))

// behindFixture has a store with tenants, and the state that the handlers of its Apps share.
type behindFixture struct {
	pool  *pgxpool.Pool
	gate  chan struct{} // a slow event takes one value; closing it lets all pass
	slow  atomic.Int64  // the calls for slow events that have passed the gate
	fixed atomic.Bool   // poison events succeed
}

func newBehindFixture(t *testing.T) *behindFixture {
	return &behindFixture{pool: newDatabase(t), gate: make(chan struct{})}
}

// pass is what every handler does with an event.
func (f *behindFixture) pass(ctx context.Context, e behindEntry) error {
	if e.Poison && !f.fixed.Load() {
		return errors.New("poison")
	}
	if !e.Slow {
		return nil
	}
	select {
	case <-f.gate:
		f.slow.Add(1)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// journal lists the events in the order in which they were applied.
func (f *behindFixture) journal(version, segments int) projection.Projection {
	return projection.Projection{
		Name: "journal", Version: version, Effects: projection.FromBeginning, Events: behindEvents, Segments: segments, Tables: []string{"journal"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, `CREATE TABLE journal (n bigint GENERATED ALWAYS AS IDENTITY, tenant text NOT NULL, stream text, position bigint)`)
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[behindEntry]) error {
			if err := f.pass(ctx, e.Payload); err != nil {
				return err
			}
			projection.Queue(ctx, `INSERT INTO journal (tenant, stream, position) VALUES ($1, $2, $3)`, e.Metadata.Tenant, e.Stream.ID, e.Position.Ordinal())
			return nil
		})},
	}
}

// start runs an App until stop is called or the test ends.
func (f *behindFixture) start(t *testing.T, cfg daybook.Config, register func(*daybook.App)) (app *daybook.App, stop func()) {
	t.Helper()
	cfg.Tenants = true
	cfg.MaxConns = apptest.FewConns
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	app = daybook.New(f.pool, cfg)
	t.Cleanup(app.Close)
	register(app)
	livetest.Check(t, app.Migrate(t.Context()))
	stopRun := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	livetest.Eventually(t, "the App starts", func() bool { return app.Health(t.Context()).State != "starting" })
	return app, func() {
		stopRun()
		app.Close()
	}
}

// enter appends n events to as many streams as given, and consumers see all of them at once. Slow events get small commits,
// because other tenants wait while one is applied. Poison gets a commit for each event, which then blocks only its key.
func enter(ctx context.Context, t *testing.T, app *daybook.App, e behindEntry, n, streams int) (token eventstore.Token) {
	t.Helper()
	if !e.Slow && !e.Poison {
		return enterAtOnce(ctx, t, app.Store(), e, 0, n, streams)
	}
	size := 4
	if e.Poison {
		size = 1
	}
	holdsHead, err := appview.Of(app).Pool.Begin(ctx)
	livetest.Check(t, err)
	defer holdsHead.Rollback(ctx)
	enterAtOnce(ctx, t, app.WithTx(holdsHead), e, streams, 1, streams+1)
	for from := 0; from < n; from += size {
		token, err = token.Merge(enterAtOnce(ctx, t, app.Store(), e, from, min(size, n-from), streams))
		livetest.Check(t, err)
	}
	return token
}

// enterAtOnce appends n events to consecutive streams, beginning with the number from.
func enterAtOnce(ctx context.Context, t *testing.T, to eventstore.Appender, e behindEntry, from, n, streams int) eventstore.Token {
	t.Helper()
	writes := make([]eventstore.Write, min(streams, n))
	for i := range n {
		data, err := behindEvents.Encode(e)
		livetest.Check(t, err)
		w := &writes[i%streams]
		id := fmt.Sprint((from + i) % streams)
		if e.Poison {
			id = "bad" + id
		}
		*w = eventstore.To(eventstore.NewStreamID("journal", id).InTenant(tenancy.From(ctx)), eventstore.AnyVersion, append(w.Events, data)...)
	}
	result, err := to.Append(ctx, writes...)
	livetest.Check(t, err)
	return result.Token
}

// drip lets slow events pass one at a time until done reports true.
func (f *behindFixture) drip(t *testing.T, description string, done func() bool) {
	t.Helper()
	timeout := time.After(livetest.Timeout)
	for !done() {
		time.Sleep(time.Millisecond) // the time that the slow handler takes for an event
		select {
		case f.gate <- struct{}{}:
		case <-timeout:
			t.Fatalf("%s: timed out", description)
		default:
		}
	}
}

// waitFor starts a wait for a token, and returns a function that reports whether it has ended.
func (f *behindFixture) waitFor(ctx context.Context, t *testing.T, token eventstore.Token, p projection.Named) (ended func() bool) {
	result := make(chan error, 1)
	go func() { result <- projection.NewWaiter(f.pool, projection.WaiterConfig{}).WaitFor(ctx, token, p) }()
	return func() bool {
		select {
		case err := <-result:
			livetest.Check(t, err)
			result <- nil
			return true
		default:
			return false
		}
	}
}

// wantStale checks that a token has not been reached.
func (f *behindFixture) wantStale(ctx context.Context, t *testing.T, token eventstore.Token, p projection.Named) {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	err := projection.NewWaiter(f.pool, projection.WaiterConfig{}).WaitFor(ctx, token, p)
	if _, stale := errors.AsType[*projection.StaleError](err); !stale {
		t.Errorf("the wait of tenant %q for a token in a backlog returned %v, want a StaleError", tenancy.From(ctx), err)
	}
}

func (f *behindFixture) backlogs(t *testing.T) []progress.TenantBacklog {
	t.Helper()
	all, err := progress.TenantBacklogs(t.Context(), f.pool, "daybook", "")
	livetest.Check(t, err)
	return all
}

// wantJournal checks that the journal has each event once, and each stream in order. The events of a tenant must be in
// order too if they have the same value of the expression together.
func (f *behindFixture) wantJournal(t *testing.T, together string) {
	t.Helper()
	faults := livetest.QueryColumn[string](t, f.pool, `
SELECT format('position %s was applied %s times', position, count(j.n)) FROM daybook.events e FULL JOIN readmodels.journal j USING (position)
 GROUP BY position HAVING count(j.n) <> 1
UNION ALL
SELECT format('position %s was applied after %s or %s', position, in_stream, in_tenant) FROM (
  SELECT position, lag(position) OVER (PARTITION BY j.tenant, j.stream ORDER BY j.n) AS in_stream,
         lag(position) OVER (PARTITION BY j.tenant, `+together+` ORDER BY j.n) AS in_tenant
    FROM readmodels.journal j JOIN daybook.events e USING (position)) o
 WHERE position < greatest(in_stream, in_tenant) LIMIT 10`)
	for _, fault := range faults {
		t.Error(fault)
	}
	if left := livetest.QueryColumn[string](t, f.pool, `SELECT sequence FROM daybook.parked`); len(left) > 0 {
		t.Errorf("these keys are still blocked: %q", left)
	}
}

// healthyTogether is for wantJournal: only the events of a failed stream may be overtaken.
const healthyTogether = `CASE WHEN j.stream LIKE 'bad%' THEN j.stream END`
