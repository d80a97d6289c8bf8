package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestMain(m *testing.M) {
	livetest.RunChild(runWorker)
	os.Exit(m.Run())
}

type noted struct{ N int }

var (
	orderEvents     = eventstore.NewCatalog(eventstore.TypeOf[noted]("order.noted"))
	errInvalidOrder = errors.New("the order is invalid")
)

// ordersProjection records the events that it applies, in order. It fails on the events listed in readmodels.failing.
func ordersProjection() projection.Projection {
	return projection.Projection{
		Name: "orders", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: orderEvents,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, `CREATE TABLE readmodels.noted (n bigserial PRIMARY KEY, stream text, version bigint);
				CREATE TABLE readmodels.failing (stream text, version bigint)`)
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[noted]) error {
			var bad bool
			const failingSQL = `SELECT EXISTS (SELECT FROM readmodels.failing WHERE stream = $1 AND version = $2)`
			if err := tx.QueryRow(ctx, failingSQL, e.Stream.String(), int64(e.Version)).Scan(&bad); err != nil {
				return err
			}
			if bad {
				return errInvalidOrder
			}
			_, err := tx.Exec(ctx, `INSERT INTO readmodels.noted (stream, version) VALUES ($1, $2)`, e.Stream.String(), int64(e.Version))
			return err
		})},
	}
}

// runWorker runs the projection in a child process, so that a test can kill it.
func runWorker(ctx context.Context, c livetest.Worker) error {
	runner, err := projector.NewRunner(c.Pool, c.Store.Log(), projection.Config{
		OnFailure: projection.Park,
		Lease:     time.Second, BatchSize: 20,
		Classify: func(err error) eventstore.FailureKind {
			if errors.Is(err, errInvalidOrder) {
				return eventstore.Permanent
			}
			return eventstore.Transient
		},
	}, ordersProjection())
	if err != nil {
		return err
	}
	return runner.Run(ctx)
}

// shop is a store whose orders projection runs in a child process.
type shop struct {
	*deadLetterFixture
	store  *pgstore.Store
	worker *livetest.Process
}

func newShop(t *testing.T) *shop {
	pool := pgtest.New(t)
	if err := projector.Install(t.Context(), pool, ordersProjection()); err != nil {
		t.Fatal(err)
	}
	store := livetest.Store(t, pool, pgstore.Config{})
	s := &shop{deadLetterFixture: &deadLetterFixture{t: t, pool: pool, url: pgtest.URL(pool)}, store: store}
	t.Cleanup(s.kill)
	return s
}

func (s *shop) start() {
	s.t.Helper()
	s.worker = livetest.Spawn(s.t, livetest.Child{DB: s.pool})
}

// kill ends the worker process with SIGKILL.
func (s *shop) kill() {
	if s.worker != nil {
		s.worker.Kill()
		s.worker.Wait()
		s.worker = nil
	}
}

func (s *shop) append(order, n int) {
	s.t.Helper()
	var events []eventstore.EventData
	for i := range n {
		e, err := orderEvents.Encode(noted{i})
		if err != nil {
			s.t.Fatal(err)
		}
		events = append(events, e)
	}
	if _, err := s.store.Append(s.t.Context(), eventstore.To(eventstore.NewStreamID("order", fmt.Sprint(order)), eventstore.AnyVersion, events...)); err != nil {
		s.t.Fatal(err)
	}
}

// failAt makes the projection fail on one event of an order.
func (s *shop) failAt(order, version int) {
	s.exec(`INSERT INTO readmodels.failing VALUES ('order-' || $1::int, $2)`, order, version)
}

func (s *shop) fix(order int) {
	s.exec(`DELETE FROM readmodels.failing WHERE stream = 'order-' || $1::int`, order)
}

// until waits until a query returns true.
func (s *shop) until(description, sql string, args ...any) {
	s.t.Helper()
	livetest.Until(s.t, s.pool, description, sql, args...)
}

// runAndWait runs a command that waits for a plan, and returns its output and exit code. Exit code 1 fails the test.
func (s *shop) runAndWait(args ...string) (string, int) {
	s.t.Helper()
	out, _, err := runInteractive(s.t.Context(), "", s.argv(args...)...)
	if err != nil && exitCode(err) == 1 {
		s.t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return out, exitCode(err)
}

// appliedVersions returns the versions of an order in the order in which they were applied.
func (s *shop) appliedVersions(order int) string {
	s.t.Helper()
	var text string
	const q = `SELECT coalesce(string_agg(version::text, ' ' ORDER BY n), '') FROM readmodels.noted WHERE stream = 'order-' || $1::int`
	if err := s.pool.QueryRow(s.t.Context(), q, order).Scan(&text); err != nil {
		s.t.Fatal(err)
	}
	return text
}

// deadLetterID returns the ID of an order's parked dead letter.
func (s *shop) deadLetterID(order int) string {
	s.t.Helper()
	var id uuid.UUID
	const q = `SELECT letter FROM daybook.letters WHERE sequence = 'order-' || $1::int AND state = 'parked'`
	if err := s.pool.QueryRow(s.t.Context(), q, order).Scan(&id); err != nil {
		s.t.Fatal(err)
	}
	return id.String()
}

func (s *shop) checkpoint() (text string) {
	s.t.Helper()
	const q = `SELECT string_agg(floor::text, ',') || coalesce((SELECT string_agg(applied::text, ',' ORDER BY partition) FROM daybook.checkpoints), '') FROM daybook.segments`
	if err := s.pool.QueryRow(s.t.Context(), q).Scan(&text); err != nil {
		s.t.Fatal(err)
	}
	return text
}

const parkedCountSQL = `SELECT count(*) = $1 FROM daybook.parked WHERE state = 'parked'`

// Ten orders fail. A canary and then a failure each stop a redrive, and the worker is killed during the third. In the
// end every stream has been applied in order, and the redrives have not moved the checkpoint.
func TestRedriveEndToEnd(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newShop(t)
	const all, bad = 30, 10
	for i := range bad {
		s.failAt(i, 1)
	}
	for i := range all {
		s.append(i, 3)
	}
	s.start()
	s.until("the failing orders are parked", parkedCountSQL, bad)
	s.until("the other orders are applied", `SELECT count(*) = $1 FROM readmodels.noted`, (all-bad)*3)
	s.until("the later events of the failing orders are queued", `SELECT sum(queued) = $1 FROM daybook.parked`, bad*2)
	before := s.checkpoint()
	groups := strings.Fields(lastLine(s.run("groups")))
	if len(groups) < 4 || groups[1] != "orders" || groups[3] != fmt.Sprint(bad) {
		t.Fatalf("got group %q, want one with all dead letters of orders", groups)
	}

	// The canary fails, so no other dead letter is retried.
	for i := 1; i < bad; i++ {
		s.fix(i)
	}
	out, code := s.runAndWait("redrive", "--group", groups[0], "--canary", "1", "--max-failures", "0", "--yes", "--wait")
	if code != exitPlanFailed || !strings.Contains(out, "stopped: 0 of 10 succeeded, 1 failed, 9 left") || !strings.Contains(out, "the order is invalid") {
		t.Fatalf("got exit code %d, want a plan that its canary stopped:\n%s", code, out)
	}
	s.until("only the canary was retried, once", `SELECT array_agg(attempts ORDER BY position) = ARRAY[2,1,1,1,1,1,1,1,1,1] FROM daybook.letters`)

	// A failure stops the plan. The dead letters before it are applied, together with their queued events.
	s.fix(0)
	s.failAt(5, 1)
	out, code = s.runAndWait("redrive", "--consumer", "orders", "--yes", "--wait")
	if code != exitPlanFailed || !strings.Contains(out, "stopped: 5 of 10 succeeded, 1 failed, 4 left") {
		t.Fatalf("got exit code %d, want a plan that stopped after five successes:\n%s", code, out)
	}
	s.until("five keys are unblocked", `SELECT count(*) = 5 FROM daybook.parked`)

	// The worker is killed while a plan runs, and the next worker continues the plan.
	s.fix(5)
	id := strings.TrimSuffix(strings.Fields(s.run("redrive", "--consumer", "orders", "--yes", "--rate", "2"))[1], ":")
	s.until("the plan has started", `SELECT succeeded > 0 FROM daybook.redrives WHERE redrive = $1::uuid`, id)
	s.kill()
	wantContains(t, s.run("plans", id), "running: ")
	s.start()
	if out, code := s.runAndWait("plans", id, "--wait"); code != 0 || !strings.Contains(out, "done: 5 of 5 succeeded, 0 failed") {
		t.Fatalf("got exit code %d, want the plan to finish after the kill:\n%s", code, out)
	}
	s.until("all keys are unblocked", `SELECT count(*) = 0 FROM daybook.parked`)
	for i := range all {
		if got := s.appliedVersions(i); got != "1 2 3" {
			t.Errorf("order %d: applied versions %q, want 1 2 3", i, got)
		}
	}
	if after := s.checkpoint(); after != before {
		t.Errorf("redrives moved the checkpoint from %s to %s", before, after)
	}
}

// After a discard, the queued events are applied in order. An undo is possible only until a later event is applied.
func TestDiscardAndUndoWithWorker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newShop(t)
	s.failAt(1, 2)
	s.failAt(2, 2)
	s.append(1, 4)
	s.append(2, 2)
	s.start()
	s.until("both orders are parked", parkedCountSQL, 2)
	s.until("the later events are queued", `SELECT sum(queued) = 2 FROM daybook.parked`)
	one, two := s.deadLetterID(1), s.deadLetterID(2)
	s.run("discard", one, "--reason", "never mind")
	s.until("order 1 is unblocked", `SELECT count(*) = 1 FROM daybook.parked`)
	if got := s.appliedVersions(1); got != "1 3 4" {
		t.Errorf("applied versions %q, want 1 3 4", got)
	}
	s.wantError(exitRefused, "has taken effect since", "undo", one)

	s.run("discard", two, "--reason", "a slip")
	s.until("order 2 is unblocked", `SELECT count(*) = 0 FROM daybook.parked`)
	s.run("undo", two, "--reason", "that was a slip")
	s.append(2, 2)
	s.until("new events queue behind the restored dead letter", `SELECT count(*) = 1 FROM daybook.parked WHERE state = 'parked' AND queued = 2`)
	s.fix(2)
	if out, code := s.runAndWait("redrive", two, "--wait"); code != 0 {
		t.Errorf("redrive: got exit code %d, want 0:\n%s", code, out)
	}
	s.until("order 2 is unblocked again", `SELECT count(*) = 0 FROM daybook.parked`)
	if got := s.appliedVersions(2); got != "1 2 3 4" {
		t.Errorf("applied versions %q, want 1 2 3 4", got)
	}
	wantContains(t, s.run("show", two), "applied", "discard by "+whoami()+": a slip", "undo by "+whoami()+": that was a slip", "redrive by "+whoami())
}
