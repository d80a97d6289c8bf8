package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// receiptFixture runs versions of a projection with side effects. For each placed order, the projection inserts a row
// and calls emit.
type receiptFixture struct {
	t      *testing.T
	pool   *pgxpool.Pool
	store  *pgstore.Store
	app    *daybook.App
	ops    *admin.Projections
	emit   func(ctx context.Context, tx pgx.Tx, key string) error
	placed int
}

func newReceiptFixture(t *testing.T) *receiptFixture {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	r := &receiptFixture{t: t, pool: pool, store: livetest.Store(t, pool, pgstore.Config{}), ops: admin.New(pool, "")}
	r.app = apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) })
	r.emit = r.emitInTx
	return r
}

// emitInTx writes two outbox rows and two events.
func (r *receiptFixture) emitInTx(ctx context.Context, tx pgx.Tx, key string) error {
	message := pgx.BeginFunc(ctx, tx, func(sp pgx.Tx) error {
		return outbox.Enqueue(context.Background(), sp, outbox.Message{Topic: "mail", Key: key, Type: "receipt"})
	})
	command := commands.Enqueue(ctx, tx, bus.Command{Type: "order.ship", Target: key, Key: key, ContentType: "application/json", Data: []byte("{}")})
	_, event := livetest.InTx(r.store, tx).Append(context.Background(), receiptEvent("audit", key))
	_, decision := aggregate.NewRepository(r.store, apptest.OrderType).Handle(livetest.Join(ctx, tx), key, func(o apptest.Order) ([]apptest.Event, error) {
		if o.Status == "paid" {
			return nil, errors.New("already paid")
		}
		return []apptest.Event{apptest.Paid{}}, nil
	})
	return errors.Join(message, command, event, decision)
}

func receiptEvent(category, key string) eventstore.Write {
	data, _ := apptest.Events.Encode(apptest.Paid{})
	return eventstore.To(eventstore.StreamID{Category: category, ID: key}, eventstore.NoStream, data)
}

func (r *receiptFixture) place(ids ...string) {
	for _, id := range ids {
		apptest.PlaceOrder(r.t, r.app, id)
		r.placed++
	}
}

// deploy runs a version of the projection. If broken is not nil, the handler fails on each order for which it returns
// true.
func (r *receiptFixture) deploy(version int, broken func(id string) bool) (stop func()) {
	p := projection.Projection{Name: "receipts", Version: version, Effects: projection.FromBeginning, Events: apptest.Events, Tables: []string{"receipts"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE receipts (replayed boolean)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Placed]) error {
			if broken != nil && broken(e.Stream.ID) {
				return errors.New("bug")
			}
			projection.Queue(ctx, "INSERT INTO receipts VALUES ($1)", projection.Replaying(ctx))
			return r.emit(ctx, tx, fmt.Sprintf("%s.%d", e.Stream.ID, e.Version))
		})},
	}
	livetest.Check(r.t, projector.Install(r.t.Context(), r.pool, p))
	runner, err := projector.NewRunner(r.pool, r.store.Log(), projection.Config{Attempts: 1}, p)
	livetest.Check(r.t, err)
	return livetest.Start(r.t, runner.Run)
}

func (r *receiptFixture) dumpState() string {
	return livetest.QueryValue[string](r.t, r.pool, `SELECT concat_ws(E'\n', ARRAY(SELECT v FROM daybook.projection_versions v), ARRAY(SELECT c FROM daybook.consumers c),
		ARRAY(SELECT s FROM daybook.segments s), ARRAY(SELECT (version, state, errors) FROM daybook.letters))`)
}

func (r *receiptFixture) isActive(version int) bool {
	return livetest.QueryValue[bool](r.t, r.pool, "SELECT bool_and(version > 0 AND (role = 'active') = (version = $1)) FROM daybook.projection_versions", version)
}

// wantActive waits until a version is active and has the given number of rows. It then checks that no side effect is
// missing or duplicated.
func (r *receiptFixture) wantActive(version, rows, effectsPerRow int) {
	r.t.Helper()
	livetest.Eventually(r.t, fmt.Sprintf("version %d is active with %d rows", version, rows), func() bool {
		return r.isActive(version) && livetest.QueryValue[int](r.t, r.pool, fmt.Sprintf("SELECT count(*) FROM receipts_v%d.receipts", version)) == rows
	}, r.dumpState)
	got := livetest.QueryValue[[2]int](r.t, r.pool, `SELECT ARRAY[count(*), count(DISTINCT e)] FROM (
		SELECT topic, key FROM daybook.outbox UNION ALL SELECT type, stream_id FROM daybook.events WHERE type <> 'order.placed') e`)
	if n := rows * effectsPerRow; got != [2]int{n, n} {
		r.t.Fatalf("%d effects, %d of them distinct, want %d", got[0], got[1], n)
	}
}

func TestHandlerEffectsOnceWithBothVersionsRunning(t *testing.T) {
	r := newReceiptFixture(t)
	writeUntilActive := func(version int) {
		livetest.Eventually(t, "the version is active", func() bool {
			r.place(strconv.Itoa(r.placed))
			return r.isActive(version)
		}, r.dumpState)
		r.place("after")
		r.wantActive(version, r.placed, 4)
	}
	r.place("history")
	r.deploy(1, nil)
	r.wantActive(1, 1, 4)
	r.deploy(2, nil)
	writeUntilActive(2)
	livetest.Check(t, r.ops.Rollback(t.Context(), "receipts"))
	writeUntilActive(1)
	livetest.Check(t, r.ops.Rebuild(t.Context(), "receipts"))
	writeUntilActive(1)
}

func TestHandlerEffectsOnceWithTheOldWorkerGone(t *testing.T) {
	r := newReceiptFixture(t)
	for i, version := range []int{1, 2, 1} {
		r.place("a", "b") // while no version runs
		stop := r.deploy(version, nil)
		if i == 2 {
			livetest.Check(t, r.ops.Rollback(t.Context(), "receipts"))
		}
		r.wantActive(version, r.placed, 4)
		stop()
		if got := livetest.QueryValue[int](t, r.pool, "SELECT count(*) FROM readmodels.receipts WHERE replayed"); got != min(i, 1)*2 {
			t.Errorf("deployment %d has replayed %d events, want only those of the other version", i+1, got)
		}
	}
}

func TestHandlerEffectsOnceWithAParkedEvent(t *testing.T) {
	r := newReceiptFixture(t)
	r.place("a", "bad", "bad", "b")
	r.deploy(1, func(id string) bool { return id == "bad" })
	r.wantActive(1, 2, 4)
	var fixed atomic.Bool
	r.deploy(2, func(id string) bool { return id == "worse" && !fixed.Load() })
	r.wantActive(2, 4, 4)

	r.place("worse", "worse", "c")
	r.wantActive(2, 5, 4)
	fixed.Store(true)
	livetest.Check(t, r.ops.Rebuild(t.Context(), "receipts"))
	r.wantActive(2, 7, 4)
	if open := livetest.QueryValue[int](t, r.pool, "SELECT count(*) FROM daybook.letters WHERE abs(version) = 2 AND closed_at IS NULL"); open != 0 {
		t.Errorf("%d dead letters stay open after the rebuild:\n%s", open, r.dumpState())
	}
}

func TestHandlerEffectsOnceAfterRollbackFromAParkedEvent(t *testing.T) {
	r := newReceiptFixture(t)
	r.deploy(1, nil)
	r.deploy(2, func(id string) bool { return id == "bad" })
	r.wantActive(2, 0, 4)
	r.place("bad", "bad", "a")
	r.wantActive(2, 1, 4)
	livetest.Check(t, r.ops.Rollback(t.Context(), "receipts"))
	r.wantActive(1, 3, 4)
}

func TestHandlerEffectsOutsideTheTransactionAreNotReplayed(t *testing.T) {
	r := newReceiptFixture(t)
	r.emit = func(ctx context.Context, _ pgx.Tx, key string) error {
		_, sent := r.app.Send(ctx, key, apptest.Pay{})
		_, enqueued := r.app.Enqueue(ctx, key, apptest.Ship{})
		_, handled := aggregate.NewRepository(r.store, apptest.OrderType).Handle(ctx, key, apptest.Ship{}.Decide)
		_, appended := r.store.Append(ctx, receiptEvent("plain", key))
		claim := eventstore.Claim{Key: uuid.NewString(), Call: uuid.New()}
		_, keyed := r.store.AppendOnce(ctx, claim, eventstore.Outcome{Kind: eventstore.OutcomeDone}, receiptEvent("keyed", key))
		locked := r.store.WithStreamsLocked(ctx, nil, nil, func(ctx context.Context, s eventstore.LockedStreams) error {
			_, err := s.Append(ctx, receiptEvent("locked", key))
			return err
		})
		return errors.Join(sent, enqueued, handled, appended, keyed, locked, pgx.BeginFunc(ctx, r.pool, func(own pgx.Tx) error {
			return outbox.Enqueue(ctx, own, outbox.Message{Topic: "mail", Key: key, Type: "receipt"})
		}))
	}
	for version := 1; version <= 2; version++ {
		r.place("a")
		stop := r.deploy(version, nil)
		r.wantActive(version, r.placed, 7)
		stop()
	}
}
