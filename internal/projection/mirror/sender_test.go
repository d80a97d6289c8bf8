package mirror_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestNewMirrorGetsThePresentRowsAndThenTheirChanges(t *testing.T) {
	s := newShop(t)
	s.app = s.build(books(1))
	s.check(s.app.Migrate(s.ctx))
	s.insert(1000, "'no event has this title'")

	m := s.start(books(1))
	s.check(m.WaitFor(s.ctx, s.pool, s.write(`it's "a" \ 本`, "Tides")))
	s.wantEqual(books(1), 1001)
	s.check(m.WaitFor(s.ctx, s.pool, s.send(`it's "a" \ 本`, Withdraw{})))
	s.wantEqual(books(1), 1000)

	s.index.Clear()
	s.check(m.Resend(s.ctx, s.pool))
	s.converge(books(1), 1000)
}

func TestOutageCostsOneMarkPerKeyAndIsReported(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	m := s.start(books(1))
	s.converge(books(1), 0)
	s.index.Fail(errDown)
	var token eventstore.Token
	for i := range 60 {
		token = s.write(strconv.Itoa(i%20), "Tides")
		s.check(projection.NewWaiter(s.pool, projection.WaiterConfig{}).WaitFor(s.ctx, token, books(1)))
	}
	if n := s.marks(); n != 20 {
		t.Errorf("20 keys have %d marks", n)
	}
	if p := s.problem("warning", "20 rows", errDown.Error()); strings.Contains(p.Summary+p.Remedy+s.log.String(), errDown.Error()) {
		t.Errorf("the error, which may quote a row, is outside the detail: %+v", p)
	}
	if h := s.app.Health(s.ctx); !h.Ready || h.State != "degraded" || !strings.Contains(h.Reason, errDown.Error()) {
		t.Errorf("the health is %+v", h)
	}
	apptest.WantPending(t, s.app, errDown.Error())
	s.wantStale(m, token)

	s.index.Fail(nil)
	s.check(m.WaitFor(s.ctx, s.pool, token))
	s.converge(books(1), 20)
	livetest.Eventually(t, "the App is healthy", func() bool { return s.app.Health(s.ctx).State == "running" })
}

func (s *shop) wantStale(m *projection.Mirror, token eventstore.Token) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, 500*time.Millisecond)
	defer cancel()
	if err := m.WaitFor(ctx, s.pool, token); !errors.As(err, new(*projection.StaleError)) || !errors.Is(err, context.DeadlineExceeded) {
		s.Errorf("the wait for an unsent write returned %v", err)
	}
}

func rejectBadTitles(_ context.Context, changes batch) error {
	for _, c := range changes {
		switch c.State.Title {
		case "bad":
			return errors.New("invalid document")
		case "panic":
			panic("a title that no log may quote")
		}
	}
	return nil
}

func TestRejectedRowIsNamedAndDelaysNoOther(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	s.index.Before(rejectBadTitles)
	m := s.start(books(1))
	bad := s.write("culprit", "bad")
	var good eventstore.Token
	for i := range 5 {
		good = s.write(strconv.Itoa(i), "Tides")
		s.check(m.WaitFor(s.ctx, s.pool, good))
		if n := len(s.index.Rows("")); n != i+1 {
			t.Fatalf("the target has %d of %d good rows", n, i+1)
		}
	}
	both, err := good.Merge(bad)
	s.check(err)
	s.wantStale(m, bad)
	s.wantStale(m, both)
	if p := s.problem("failed to send row", "culprit", "invalid document"); strings.Contains(p.Summary, "culprit") {
		t.Errorf("the summary quotes the key: %s", p.Summary)
	}
	s.check(m.WaitFor(s.ctx, s.pool, s.write("culprit", "corrected")))
	s.wantEqual(books(1), 6)
}

// Trying each of them alone would take an hour.
func TestThousandsOfRejectedRowsDelayNoWait(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	s.index.Before(rejectBadTitles)
	m := s.start(books(1))
	s.converge(books(1), 0)
	s.insert(4000, "'bad'")
	for i := range 3 {
		s.check(m.WaitFor(s.ctx, s.pool, s.write(strconv.Itoa(i), "Tides")))
		if n := len(s.index.Rows("")); n != i+1 {
			t.Fatalf("the target has %d of %d good rows", n, i+1)
		}
	}
	livetest.Exec(t, s.pool, "INSERT INTO readmodels.books_v1 SELECT 'good' || n, '', 'Tides', 1 FROM generate_series(1, 5000) n")
	livetest.Eventually(t, "later rows pass them in batches", func() bool { return len(s.index.Rows("")) == 5003 })
}

func TestCopyPassesRowsThatFail(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	s.check(s.build(books(1)).Migrate(s.ctx))
	s.insert(1500, "CASE WHEN n = 1 THEN 'panic' WHEN n BETWEEN 700 AND 729 THEN 'bad' ELSE 'Tides' END")
	s.index.Before(rejectBadTitles)
	s.start(books(1))
	livetest.Eventually(t, "the good rows arrive", func() bool { return len(s.index.Rows("")) == 1469 })
	if log := s.log.String(); strings.Contains(log, "no log may quote") || !strings.Contains(log, "rejectBadTitles") {
		t.Error("the log must have the panic's stack, and not its value")
	}
	s.index.Before(nil)
	s.converge(books(1), 1500)
}

func TestLargeRowsMakeSmallBatches(t *testing.T) {
	s := newShop(t)
	s.check(s.build(books(1)).Migrate(s.ctx))
	s.insert(10, "repeat('x', 1 << 20)")
	s.index.Before(func(_ context.Context, changes batch) error {
		if len(changes) > 4 {
			t.Errorf("a batch has %d MiB", len(changes))
		}
		return nil
	})
	s.start(books(1))
	s.converge(books(1), 10)
}

func TestChangeAndResendDuringACallAreSentAfterIt(t *testing.T) {
	s := newShop(t)
	view := books(1)
	view.Inline = true
	m := s.start(view)
	s.converge(view, 0)
	entered, release := s.holdNextCall()
	s.write("a", "first")
	<-entered
	token := s.write("a", "second")
	release()
	s.check(m.WaitFor(s.ctx, s.pool, token))
	s.wantEqual(view, 1)

	entered, release = s.holdNextCall()
	s.check(m.Resend(s.ctx, s.pool))
	<-entered
	again, releaseAgain := s.holdNextCall()
	s.check(m.Resend(s.ctx, s.pool))
	release()
	<-again
	s.index.Clear()
	releaseAgain()
	s.converge(view, 1)
}

func TestSenderThatHasLostItsLeaseMarksItsRowsAgain(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	s.cfg.Projections = projection.Config{Lease: 2 * time.Second, Timeout: 2 * time.Second}
	m := s.start(books(1))
	s.converge(books(1), 0)
	entered, release := s.holdNextCall()
	s.write("a", "first")
	<-entered

	s.start(books(1))
	s.check(m.WaitFor(s.ctx, s.pool, s.write("a", "second")))
	release()
	livetest.Eventually(t, "the late call lands", func() bool { return len(s.index.Faults()) > 0 })
	livetest.Eventually(t, "the row is corrected", func() bool { return s.index.Rows("")["a"].Title == "second" })
}

func TestSlowCallKeepsItsLease(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	s.start(books(1))
	s.start(books(1))
	s.converge(books(1), 0)
	entered, release := s.holdNextCall()
	s.write("a", "first")
	<-entered
	s.write("b", "second")
	const lease = " FROM daybook.mirror_marks WHERE state = 'mirror'"
	livetest.Until(t, s.pool, "the lease is renewed", "SELECT leased_until > $1"+lease, livetest.QueryValue[time.Time](t, s.pool, "SELECT leased_until"+lease))
	s.problem("has waited")
	if rows := s.index.Rows(""); len(rows) > 0 {
		t.Errorf("a second call has sent %v", rows)
	}
	release()
	s.converge(books(1), 2)
}

// The writers hold the key's mark nearly all the time.
func TestHotKeyStarvesNoWait(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	m := s.start(books(1))
	s.insert(1, "'hot'")
	for range 2 {
		pool := livetest.Connect(t, s.pool.Config())
		livetest.Start(t, func(ctx context.Context) (err error) {
			for err == nil && ctx.Err() == nil {
				_, err = pool.Exec(context.WithoutCancel(ctx), "UPDATE readmodels.books_v1 SET editions = editions + 1 WHERE key = 'row1'; SELECT pg_sleep(0.02)")
			}
			return err
		})
	}
	for i := range 5 {
		s.check(m.WaitFor(s.ctx, s.pool, s.send(strconv.Itoa(i), Write{Author: "ada", Name: "Ada", Title: "Notes"})))
	}
	_, err := s.app.Forget(s.ctx, "ada", "test", "request")
	s.check(err)
	if row := s.index.Rows("")["4"]; row != (book{Name: privacy.ErasedFor("ada"), Title: "Notes", Editions: 1}) {
		t.Errorf("after the erasure, the target has %+v", row)
	}
}

func TestIDsOfStructKeysIgnoreTheSession(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	type key struct {
		Order string
		K     time.Time
		N     uint64
		Own   uuid.UUID
		Key   bool
	}
	view := projection.View[key, int]{Name: "by_title", Version: 1, Inline: true, Events: events, Schema: "Odd name", Folds: []projection.Fold[key, int]{
		projection.On(func(e projection.Event[Written]) key {
			return key{e.Payload.Title, time.Unix(1e9, 0), 1<<64 - 1, uuid.Max, true}
		},
			func(n int, _ projection.Event[Written]) int { return n + 1 }),
	}}
	cfg := s.pool.Config()
	cfg.ConnConfig.RuntimeParams["timezone"] = "Asia/Kathmandu"
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	s.pool = livetest.Connect(t, cfg)
	var target mirrortest.Target[key, int]
	target.Before(func(_ context.Context, changes []projection.Change[key, int]) error {
		// Targets store the IDs, so their derivation must never change.
		const stored = `{"k": "2001-09-09T01:46:40+00:00", "n": 18446744073709551615, "key": true, "own": "ffffffff-ffff-ffff-ffff-ffffffffffff", "order": "Tides"}`
		if want := fmt.Sprintf("%.16x", sha256.Sum256([]byte(stored))); changes[0].ID != want {
			t.Errorf("the ID is %s, want %s", changes[0].ID, want)
		}
		return nil
	})
	m := projection.NewMirror(strings.Repeat("n-", 24), view, target.Apply)
	s.app = apptest.Start(t, s.build(view, m))
	token := s.write("a", "Tides")
	s.check(m.WaitFor(s.ctx, s.pool, token))
	target.Clear()
	s.check(m.Resend(s.ctx, s.pool))
	s.check(m.WaitFor(s.ctx, s.pool, token))
	if got, want := target.Rows(""), rowsOf(s, view); len(want) != 1 || !maps.Equal(got, want) {
		t.Errorf("the target has %v, and the view %v", got, want)
	}

	target.Fail(errDown)
	token = s.write("a", "Tides")
	s.check(m.WaitFor(s.ctx, s.pool, s.send("b", Withdraw{}))) // it changes no row
	s.wantStale(m, token)
	target.Before(func(_ context.Context, changes []projection.Change[key, int]) error {
		if len(changes) > 1 || changes[0].Key.Order == "Tides" {
			return errDown
		}
		return nil
	})
	s.check(m.WaitFor(s.ctx, s.pool, s.write("c", "Notes")))
}

func TestShutdownDuringACallLosesAndLeaksNothing(t *testing.T) {
	s := newLoneShop(t)
	s.check(s.build(books(1)).Migrate(s.ctx))
	s.insert(3, "'Tides'")
	entered := make(chan struct{}, 1)
	s.index.Before(func(ctx context.Context, _ batch) error {
		backoff.Wake(entered)
		<-ctx.Done()
		return ctx.Err()
	})
	awaitGoroutines := livetest.Goroutines(t)
	s.start(books(1))
	<-entered
	s.app.Close()
	awaitGoroutines()

	s.index.Before(nil)
	s.start(books(1))
	s.converge(books(1), 3)
}
