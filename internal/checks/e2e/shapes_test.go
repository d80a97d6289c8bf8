package e2e_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// These types are versions of one event in different releases.
type (
	paidAmount struct{ Amount int64 }
	paidSum    struct {
		Sum int64 `oldcode:"ignore"`
	}
	paidNoted struct {
		Amount int64  `oldcode:"ignore"` // one test adds it
		Note   string `msgpack:",omitempty" oldcode:"ignore"`
	}
	paidAs[T any] struct{ Amount T }
)

func finePaid[E any](opts ...eventstore.TypeOption) *eventstore.Catalog {
	return eventstore.NewCatalog(eventstore.TypeOf[E]("fine.paid", opts...))
}

const renameAdvice = `eventstore.RenameField(1, "Amount", "Sum")`

var renameAmount = eventstore.RenameField(1, "Amount", "Sum")

// deployFixture is a store to which a test deploys successive releases of an application. Its constructor marks the
// test as parallel.
type deployFixture struct {
	*testing.T
	pool     *pgxpool.Pool
	store    *pgstore.Store
	log      *livetest.LogBuffer
	category string
}

func newDeployFixture(t *testing.T) deployFixture {
	t.Parallel()
	pool := pgtest.New(t)
	return deployFixture{t, pool, livetest.Store(t, pool, pgstore.Config{}), new(livetest.LogBuffer), "fine"}
}

func (f deployFixture) encode(catalog *eventstore.Catalog, events ...any) eventstore.Write {
	w := eventstore.Write{Stream: eventstore.NewStreamID(f.category, uuid.NewString()), Expected: eventstore.NoStream}
	for _, e := range events {
		data, err := catalog.Encode(e)
		livetest.Check(f, err)
		w.Events = append(w.Events, data)
	}
	return w
}

// write appends events without recording their shapes, as a program without the shape check would.
func (f deployFixture) write(catalog *eventstore.Catalog, events ...any) {
	_, err := f.store.Append(f.Context(), f.encode(catalog, events...))
	livetest.Check(f, err)
}

// copyFirstEvent inserts n copies of the first event, each in a new stream.
func (f deployFixture) copyFirstEvent(n int) {
	livetest.Exec(f, f.pool, `
INSERT INTO daybook.events (version, id, partition, stream_id, type, content_type, data)
SELECT 1, gen_random_uuid(), 0, 'fine-' || gen_random_uuid(), type, content_type, data
  FROM (SELECT * FROM daybook.events ORDER BY position LIMIT 1) e, generate_series(1, $1)`, n)
}

// checkShapes runs the check of shapes that Migrate runs, without its other checks and without installing anything.
func (f deployFixture) checkShapes(program wiring.Program, allow ...string) error {
	release := preflight.Release{Program: &program, Settings: preflight.Settings{Logger: f.log.Logger(), AllowDataLoss: allow}}
	return release.CheckAndRecord(f.Context(), f.pool, shapecheck.Budget{})
}

func (f deployFixture) check(catalog *eventstore.Catalog, allow ...string) error {
	return f.checkShapes(wiring.Program{Aggregates: []wiring.Aggregate{{Category: f.category, Events: catalog}}}, allow...)
}

// deploy expects the shape check to accept catalog, and then appends the events.
func (f deployFixture) deploy(catalog *eventstore.Catalog, events ...any) {
	f.Helper()
	livetest.Check(f, f.check(catalog))
	if len(events) > 0 {
		f.write(catalog, events...)
	}
}

func (f deployFixture) recordedShapes() string {
	return livetest.QueryValue[string](f, f.pool, "SELECT coalesce(string_agg(s::text, '' ORDER BY scope), '') FROM daybook.shapes s")
}

// wantRefused expects the shape check to reject catalog without recording it. The error must contain all parts.
func (f deployFixture) wantRefused(catalog *eventstore.Catalog, parts ...string) {
	f.Helper()
	before, err := f.recordedShapes(), f.check(catalog)
	if !errors.Is(err, daybook.ErrIncompatibleChange) || f.recordedShapes() != before {
		f.Fatalf("want a refusal that records nothing, got %v", err)
	}
	apptest.WantError(f.T, err, parts...)
}

func fineTotal[E any](catalog *eventstore.Catalog, amount func(E) int64) projection.View[string, paidSum] {
	return projection.View[string, paidSum]{Name: "fine_total", Version: 1, Events: catalog, Folds: []projection.Fold[string, paidSum]{
		projection.On(func(projection.Event[E]) string { return "all" },
			func(total paidSum, e projection.Event[E]) paidSum { return paidSum{total.Sum + amount(e.Payload)} }),
	}}
}

func TestAppRefusesARenamedFieldUntilItIsDeclared(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	f.write(finePaid[paidAmount](), paidAmount{290_000}, paidAmount{6_000}, paidAmount{803})
	fines := func(pool *pgxpool.Pool, catalog *eventstore.Catalog, views ...projection.Definition) *daybook.App {
		return apptest.New(t, pool, func(app *daybook.App) {
			daybook.Aggregate(app, aggregate.Define("fine", func(_, e paidSum) paidSum { return e }, catalog))
			app.Project(views...)
		})
	}
	total := fineTotal(finePaid[paidSum](), func(p paidSum) int64 { return p.Sum })
	runtime := livetest.RuntimeRole(t, f.pool, "daybook")
	apptest.WantError(t, fines(f.pool, total.Events, total).Migrate(t.Context()), "fine.paid", renameAdvice, "`msgpack:\"Amount\"`")
	apptest.WantError(t, fines(runtime, total.Events).Run(t.Context(), func(context.Context) error { return nil }), renameAdvice)
	if f.recordedShapes() != "" || livetest.QueryValue[int](t, f.pool, "SELECT count(*) FROM daybook.consumers") > 0 {
		t.Fatal("the refused release recorded or installed something")
	}

	total.Events = finePaid[paidSum](renameAmount)
	if _, err := fines(runtime, total.Events).Open(t.Context()); err != nil || !strings.Contains(f.recordedShapes(), "Amount") {
		t.Fatalf("the runtime role recorded %q: %v", f.recordedShapes(), err)
	}
	livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, fines(f.pool, total.Events, total))))
	if got, err := total.Get(t.Context(), f.pool, "all"); err != nil || got.Sum != 296_803 {
		t.Errorf("the total is %d (error %v), want 296803", got.Sum, err)
	}
}

func TestShapesAllowRollingDeploysAndRollbacks(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	old := finePaid[paidAs[int32]]()
	f.deploy(old, paidAs[int32]{1})
	wider := eventstore.Join(finePaid[paidNoted](), apptest.Events)
	f.deploy(wider, paidNoted{1 << 40, "late"}, apptest.Shipped{})
	f.deploy(old, paidAs[int32]{2})
	apptest.WantError(t, errors.New(f.log.String()), "WARN", "Note", "order.shipped")
	f.wantRefused(finePaid[paidAmount](), `eventstore.DropField(1, "Note")`, `eventstore.Retired("order.shipped")`)

	f.deploy(eventstore.NewCatalog(
		eventstore.TypeOf[paidSum]("fine.paid", renameAmount, eventstore.DropField(1, "Note")), eventstore.Retired("order.shipped")), paidSum{3})
	f.deploy(wider)
	f.deploy(old)
	f.wantRefused(finePaid[paidSum](), renameAdvice, "stored in version 2")
}

func TestShapesOfUnstoredTypesMayChange(t *testing.T) {
	f := newDeployFixture(t)
	f.deploy(eventstore.Join(finePaid[paidAs[string]](), apptest.Events))
	f.deploy(finePaid[paidSum]())
	f.deploy(finePaid[paidNoted](), paidNoted{Amount: 1})
	f.deploy(finePaid[paidAmount]())
	f.wantRefused(finePaid[paidSum](), renameAdvice) // this shape was accepted earlier only because no events were stored
}

// During the deployment both releases would run, and each would read the other's field as zero.
func TestShapesRefuseAnUnstoredRenameBesideARunningProcess(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	old := finePaid[paidAmount]()
	f.deploy(old)
	total := fineTotal(old, func(p paidAmount) int64 { return p.Amount })
	livetest.Check(t, projector.Install(t.Context(), f.pool, total))
	runner, err := projector.NewRunner(f.pool, f.store.Log(), projection.Config{}, total)
	livetest.Check(t, err)
	stop := livetest.Start(t, runner.Run)
	livetest.Until(t, f.pool, "the old release runs", "SELECT bool_or(owner <> '') FROM daybook.segments")
	f.wantRefused(finePaid[paidSum](), "a running process", renameAdvice, "stop all processes")
	f.deploy(finePaid[paidNoted]())
	stop()
	f.deploy(finePaid[paidSum]())
}

func TestShapesCatchChangedTypes(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	f.deploy(finePaid[paidAmount](), paidAmount{1})
	f.wantRefused(finePaid[paidAs[int32]](), "from int64 to int32", "eventstore.Upcast(1, ")
	settled := func(opts ...eventstore.TypeOption) *eventstore.Catalog {
		return eventstore.NewCatalog(eventstore.TypeOf[paidAmount]("fine.settled", opts...))
	}
	f.wantRefused(settled(), `eventstore.RenamedFrom("fine.paid") to the TypeOf of "fine.settled"`)
	f.deploy(settled(eventstore.RenamedFrom("fine.paid")))
	f.wantRefused(settled(), "RenamedFrom")

	for category, value := range map[string]string{"ids": uuid.NewString(), "words": "ten"} {
		f.category = category
		f.write(finePaid[paidAs[string]](), paidAs[string]{value})
		f.deploy(finePaid[paidAs[string]]())
		if err := f.check(finePaid[paidAs[uuid.UUID]]()); (err == nil) != (category == "ids") {
			t.Errorf("reading %s as UUIDs: %v", category, err)
		}
	}
}

func TestShapesFindARareUnrecordedField(t *testing.T) {
	f := newDeployFixture(t)
	f.write(finePaid[paidNoted](), paidNoted{Amount: 1})
	f.copyFirstEvent(1500)
	f.write(finePaid[paidNoted](), paidNoted{1, "rare"})
	f.copyFirstEvent(1500)
	f.wantRefused(finePaid[paidAmount](), `DropField(1, "Note")`)
	livetest.Check(t, f.check(finePaid[paidAmount](), "fine.paid"))
	f.wantRefused(finePaid[paidAmount](), `DropField(1, "Note")`)
}

func TestShapesDoNotPassOverMissingHistory(t *testing.T) {
	f := newDeployFixture(t)
	f.write(finePaid[paidNoted](), paidNoted{1, "hidden"})
	next := livetest.QueryValue[int64](t, f.pool, `SELECT setval('daybook.log_position', min(next_position)) FROM daybook.ranges`)
	f.write(finePaid[paidAmount](), paidAmount{2})
	livetest.Exec(t, f.pool, `ALTER TABLE daybook.events DETACH PARTITION daybook.events_1`)
	f.deploy(finePaid[paidNoted]())
	f.deploy(finePaid[paidAmount]()) // no event that can be read has the field
	f.deploy(finePaid[paidAmount]())
	livetest.Exec(t, f.pool, fmt.Sprintf(`ALTER TABLE daybook.events ATTACH PARTITION daybook.events_1 FOR VALUES FROM (1) TO (%d)`, next))
	f.wantRefused(finePaid[paidAmount](), `DropField(1, "Note")`)
	f.deploy(finePaid[paidAmount](eventstore.DropField(1, "Note")))
	if shapes := f.recordedShapes(); strings.Contains(shapes, "unread") {
		t.Errorf("every start would read the events again: %s", shapes)
	}
}

func TestShapesCoverAnAppendInFlight(t *testing.T) {
	f := newDeployFixture(t)
	tx, err := f.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	_, err = livetest.InTx(f.store, tx).Append(t.Context(), f.encode(finePaid[paidNoted](), paidNoted{1, "slow"}))
	livetest.Check(t, err)
	f.write(finePaid[paidAmount](), paidAmount{2})
	f.deploy(finePaid[paidNoted]())
	livetest.Check(t, tx.Commit(t.Context()))
	f.wantRefused(finePaid[paidAmount](), "Note")
}

// rowCounter counts the rows that queries return.
type rowCounter struct{ atomic.Int64 }

func (*rowCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (c *rowCounter) TraceQueryEnd(_ context.Context, _ *pgx.Conn, data pgx.TraceQueryEndData) {
	c.Add(data.CommandTag.RowsAffected())
}

func TestShapesCheckDoesNotGrowWithTheLog(t *testing.T) {
	f := newDeployFixture(t)
	f.deploy(finePaid[paidAmount](), paidAmount{1})
	f.copyFirstEvent(4000)
	cfg, rows := f.pool.Config(), new(rowCounter)
	cfg.ConnConfig.Tracer = rows
	f.pool = livetest.Connect(t, cfg)
	for i, catalog := range []*eventstore.Catalog{finePaid[paidAmount](), finePaid[paidNoted](), finePaid[paidSum](renameAmount, eventstore.DropField(1, "Note"))} {
		f.deploy(catalog)
		if n := rows.Swap(0); n < 1000 || n > 1050 {
			t.Errorf("release %d read %d rows, want about 1000", i, n)
		}
	}
}

func TestShapesOfConcurrentStartsAreAllRecorded(t *testing.T) {
	f := newDeployFixture(t)
	f.write(finePaid[paidAmount](), paidAmount{1})
	var starts errgroup.Group
	for range 2 {
		starts.Go(func() error { return f.check(finePaid[paidAmount]()) })
		starts.Go(func() error { return f.check(finePaid[paidNoted]()) })
	}
	livetest.Check(t, starts.Wait())
	if n := livetest.QueryValue[int](t, f.pool, "SELECT jsonb_array_length(record->'accepted') FROM daybook.shapes"); n != 2 {
		t.Errorf("%d releases are recorded, want 2", n)
	}
}

func checkReader[E any](f deployFixture, opts ...eventstore.TypeOption) error {
	view := fineTotal(finePaid[E](opts...), func(E) int64 { return 0 })
	return f.checkShapes(wiring.Program{Async: []projection.Definition{view}})
}

func TestShapesOfOtherApplicationsAreIndependent(t *testing.T) {
	testscale.Long(t)
	type (
		paid    struct{ Amount, Fee int64 }
		renamed struct{ Sum, Fee int64 }
		fee     struct{ Fee int64 }
	)
	f := newDeployFixture(t)
	f.deploy(finePaid[paid](), paid{1, 2})
	apptest.WantError(t, checkReader[renamed](f), renameAdvice)
	livetest.Check(t, cmp.Or(checkReader[paid](f), checkReader[fee](f), checkReader[paidAmount](f), checkReader[paidNoted](f)))
	apptest.WantError(t, checkReader[paidSum](f), renameAdvice)
	apptest.WantError(t, checkReader[paidAs[string]](f), "from int64 to string")
	f.wantRefused(finePaid[paidAmount](), "Fee")

	other := f
	other.category = "finer"
	other.deploy(eventstore.Join(finePaid[paidSum](), apptest.Events), paidSum{1}, apptest.Shipped{})
	f.deploy(finePaid[paid](eventstore.EncodedAs(eventstore.JSON)))
}

func withRefundSaga[S any](steps ...eventstore.TypeOption) func(*daybook.App) {
	return apptest.WithSagas(saga.Define(saga.Process[S]{
		Name: "refund", Version: 1, Events: apptest.Events, StateUpcasters: steps,
		Start: saga.StartOn(func(saga.Event[apptest.Placed]) (state S) { return state }),
		Steps: []saga.Step[S]{{Name: "pay", Do: saga.Send(func(S) (string, apptest.Pay) { return "1", apptest.Pay{} }), NothingToUndo: "test"}},
	}))
}

func TestShapesOfUnfinishedSagas(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	migrate := func(register func(*daybook.App)) error { return apptest.New(t, f.pool, register).Migrate(t.Context()) }
	livetest.Check(t, migrate(withRefundSaga[paidAmount]()))
	livetest.Exec(t, f.pool, `
INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by)
VALUES ('refund', '1', 1, 1, 'process', 'running', '{}', 'application/msgpack', $1, gen_random_uuid())`,
		f.encode(finePaid[paidAmount](), paidAmount{500}).Events[0].Data)
	apptest.WantError(t, migrate(withRefundSaga[paidSum]()), "refund", renameAdvice, "StateUpcasters")
	livetest.Check(t, migrate(withRefundSaga[paidSum](renameAmount)))
	livetest.Exec(t, f.pool, "UPDATE daybook.sagas SET state = 'completed', ended_at = now()")
	livetest.Check(t, migrate(withRefundSaga[paidSum]()))
}

func newAppWithCommand[C any](f deployFixture, name string, opts ...bus.TypeOption) *daybook.App {
	return apptest.New(f.T, f.pool, func(app *daybook.App) {
		daybook.Handle(app, name, func(context.Context, string, C) (bus.Reply, error) { return bus.Reply{}, nil }, append(opts, bus.WithoutKey())...)
	})
}

func TestShapesOfQueuedCommands(t *testing.T) {
	testscale.Long(t)
	f, ctx := newDeployFixture(t), t.Context()
	old := newAppWithCommand[paidAmount](f, "fine.pay")
	livetest.Check(t, old.Migrate(ctx))
	_, err := old.Enqueue(ctx, "1", paidAmount{500})
	livetest.Check(t, err)
	livetest.Check(t, newAppWithCommand[apptest.Ship](f, "other.application").Migrate(ctx))
	apptest.WantError(t, newAppWithCommand[paidSum](f, "fine.pay").Migrate(ctx), "bus.Upcasters("+renameAdvice+")")
	apptest.WantError(t, newAppWithCommand[paidAmount](f, "fine.settle").Migrate(ctx), `"fine.pay" is stored, but no longer registered`)
	livetest.Check(t, newAppWithCommand[paidSum](f, "fine.pay", bus.Upcasters(renameAmount)).Migrate(ctx))
	livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, old)))
	livetest.Check(t, newAppWithCommand[paidSum](f, "fine.pay").Migrate(ctx))
}

func TestShapesCheckReportsIgnoredJSONTags(t *testing.T) {
	type tagged struct {
		Amount int64 `json:"amount"`
	}
	f := newDeployFixture(t)
	migrate := func(catalog *eventstore.Catalog) (logged string) {
		var log livetest.LogBuffer
		app := daybook.New(f.pool, daybook.Config{Logger: log.Logger(), MaxConns: apptest.FewConns})
		defer app.Close()
		daybook.Aggregate(app, aggregate.Define("fine", func(n int, _ tagged) int { return n }, catalog))
		livetest.Check(t, app.Migrate(t.Context()))
		return log.String()
	}
	apptest.WantError(t, errors.New(migrate(finePaid[tagged]())), "events=[fine.paid]", "MsgpackJSONTags")
	f.write(finePaid[tagged](), tagged{1})
	if logged := migrate(finePaid[tagged](eventstore.EncodedAs(eventstore.MsgpackJSONTags))); strings.Contains(logged, "MsgpackJSONTags") {
		t.Errorf("a finding was logged although the remedy was applied:\n%s", logged)
	}
}

func TestShapesOfEncryptedFieldsNeedNoKeys(t *testing.T) {
	type private[T any] struct {
		Payer string `privacy:"subject"`
		Email string `privacy:"personal"`
		Parts []T    `privacy:"personal"`
	}
	f, keyset := newDeployFixture(t), filepath.Join(t.TempDir(), "keyset")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	keys, err := privacy.Open(t.Context(), f.pool, privacy.Config{KMS: privacy.LocalKeyset(keyset)})
	livetest.Check(t, err)
	f.write(finePaid[private[paidAmount]](), private[paidAmount]{"marker", "marker@example.com", []paidAmount{{1}}})
	keys.Close()

	f.wantRefused(finePaid[paidAmount](), `DropField(1, "Email")`)
	f.deploy(finePaid[private[paidAmount]]())
	f.wantRefused(finePaid[private[paidSum]](), `RenameField(1, "Parts.Amount", "Sum")`)
	f.deploy(finePaid[private[paidNoted]]())
	if recorded := f.recordedShapes(); strings.Contains(recorded, "marker") {
		t.Errorf("a value was recorded: %s", recorded)
	}
}
