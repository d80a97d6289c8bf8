package projection

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

func TestViewFollowsTheLog(t *testing.T) {
	t.Parallel()
	v := counts("counts")
	w := newFixture(t, v)
	w.append("a", added{1}, added{2})
	w.append("b", added{10})
	token := w.append("a", removed{1})
	stop := w.start(w.runner(Config{}, v))
	row, err := v.Get(t.Context(), w.pool, "a", AtLeast(token), Within(waitTimeout))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(count{Sum: 2, Events: 3, Last: 3}, row); diff != "" {
		t.Error(diff)
	}
	w.wait(w.append("b", added{5}), v)
	if diff := cmp.Diff(map[string]count{"a": {2, 3, 3}, "b": {15, 2, 2}}, rowsOf(w, v)); diff != "" {
		t.Error(diff)
	}
	if _, err := v.Get(t.Context(), w.pool, "missing"); !errors.Is(err, ErrNotFound) {
		t.Errorf("got %v, want ErrNotFound", err)
	}
	stop()
	if got := queryValue[int64](w, `SELECT sum("sum")::bigint FROM readmodels.counts`); got != 17 {
		t.Errorf("the SQL view has the sum %d, want 17", got)
	}
}

// loggingProjection returns a handler projection that records each event in a table, in call order, and then calls the
// functions in also.
func loggingProjection(name string, also ...func(context.Context, pgx.Tx, Event[added]) error) Projection {
	return Projection{
		Name: name, Version: 1, ForeignTables: true, Events: testEvents,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s (n bigint GENERATED ALWAYS AS IDENTITY, position bigint, value bigint)", name))
			return err
		},
		Handlers: []Handler{Handle(func(ctx context.Context, tx pgx.Tx, e Event[added]) error {
			_, err := tx.Exec(ctx, fmt.Sprintf("INSERT INTO %s (position, value) VALUES ($1, $2)", name), e.Position.Ordinal(), e.Payload.N)
			for _, f := range also {
				if err == nil {
					err = f(ctx, tx, e)
				}
			}
			return err
		})},
	}
}

func loggedValues(w *fixture, name string) []int64 {
	w.t.Helper()
	return livetest.QueryColumn[int64](w.t, w.pool, "SELECT value FROM "+name+" ORDER BY n")
}

// Unhandled events advance the checkpoint, so a restart does not read them again.
func TestUnhandledEventsAdvanceCheckpoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("ignoring")
	w := newFixture(t, v)
	var token eventstore.Token
	batch := make([]any, 500)
	for i := range batch {
		batch[i] = other{"not mine"}
	}
	for range 20 {
		token = w.append("x", batch...)
	}
	var seen eventstore.Position // where the previous run ended
	for range 2 {
		src := &recordingSource{Source: w.store.Log()}
		r, err := NewRunner(w.pool, src, Config{}, v)
		if err != nil {
			t.Fatal(err)
		}
		stop := w.start(r)
		w.wait(token, v)
		stop()
		head := token.Marks()[0].Position
		if s := w.progressOf(v).Slowest(); s.Checkpoint < head.Ordinal() || s.Newest != s.Checkpoint {
			t.Fatalf("the slowest segment is %+v, want it at the head %s", s, head)
		}
		if first := src.first(); first.Before(seen) {
			t.Errorf("the runner started reading at %s, want at least the previous checkpoint %s", first, seen)
		}
		seen = head
		token = w.append("x", other{"one more"})
	}
	if got := queryValue[int](w, "SELECT count(*)::int FROM readmodels.ignoring"); got != 0 {
		t.Errorf("got %d rows, want none", got)
	}
}

type recordingSource struct {
	consumer.Source
	mu    sync.Mutex
	reads []eventstore.Position
}

func (s *recordingSource) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	s.mu.Lock()
	s.reads = append(s.reads, after)
	s.mu.Unlock()
	return s.Source.ReadPage(ctx, after, f, limit)
}

func (s *recordingSource) first() eventstore.Position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reads[0]
}

// Rolled-back appends leave gaps in the log, so the checkpoint must be a position and not a count of events.
func TestGapsDoNotRepeatEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	p := loggingProjection("gaps")
	w := newFixture(t, p)
	var token eventstore.Token
	var want []int64
	for i := range 30 {
		for range 7 { // create a gap
			tx, err := w.pool.Begin(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := livetest.InTx(w.store, tx).Append(t.Context(), eventstore.To(stream("lost"), eventstore.AnyVersion, encode(t, added{-1})...)); err != nil {
				t.Fatal(err)
			}
			if err := tx.Rollback(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		token = w.append("kept", added{int64(i)})
		want = append(want, int64(i))
	}
	stop := w.start(w.runner(Config{BatchSize: 7}, p))
	w.wait(token, p)
	stop()
	floor := queryValue[int64](w, "SELECT floor FROM daybook.segments WHERE consumer = 'gaps'")
	if at := token.Marks()[0].Position.Ordinal(); floor < at {
		t.Errorf("checkpoint is %d, want at least %d", floor, at)
	}
	token = w.append("kept", added{30})
	w.start(w.runner(Config{}, p))
	w.wait(token, p)
	if diff := cmp.Diff(append(want, 30), loggedValues(w, "gaps")); diff != "" {
		t.Error(diff)
	}
}

// Handlers never overlap, and finish in log order.
func TestHandlersRunInOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var inside sync.Mutex
	p := loggingProjection("ordered", func(context.Context, pgx.Tx, Event[added]) error {
		if !inside.TryLock() {
			return errors.New("two handlers at once")
		}
		defer inside.Unlock()
		spin := time.NewTimer(rand.N(2 * time.Millisecond))
		<-spin.C
		return nil
	})
	w := newFixture(t, p)
	var token eventstore.Token
	var want []int64
	for i := range 200 {
		token = w.append(fmt.Sprint("s", i%3), added{int64(i)})
		want = append(want, int64(i))
	}
	w.start(w.runner(Config{BatchSize: 20}, p))
	w.wait(token, p)
	if diff := cmp.Diff(want, loggedValues(w, "ordered")); diff != "" {
		t.Error(diff)
	}
	if up := queryValue[bool](w, "SELECT bool_and(position > before) FROM (SELECT position, lag(position, 1, 0) OVER (ORDER BY n) AS before FROM ordered) x"); !up {
		t.Error("positions are not ascending")
	}
}

// Older releases leave checkpoints in the middle of an append, and the filter may skip some of the append's events.
func TestRestartInTheMiddleOfAnAppend(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	p := loggingProjection("middle")
	w := newFixture(t, p)
	token := w.append("s", added{1}, other{"y"}, added{3}, other{"y"}, added{5})
	last := token.Marks()[0]
	for round := 1; round <= 2; round++ {
		inside := eventstore.Mark{Partition: last.Partition, Position: eventstore.PositionAt(last.Position.Ordinal() - int64(6-2*round))}
		if err := w.runner(Config{BatchSize: 1}, p).catchUp(t.Context(), eventstore.MakeToken(token.Epoch(), inside)); err != nil {
			t.Fatal(err)
		}
		if got := loggedValues(w, "middle"); len(got) != round {
			t.Fatalf("round %d has applied %v, want %[1]d events", round, got)
		}
	}
	w.start(w.runner(Config{BatchSize: 1}, p))
	w.wait(token, p)
	if diff := cmp.Diff([]int64{1, 3, 5}, loggedValues(w, "middle")); diff != "" {
		t.Error(diff)
	}
}

// Gaps in the log do not make the stored checkpoint grow.
func TestGapsDoNotGrowCheckpoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("holes")
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	var token eventstore.Token
	for range 100 {
		w.exec("SELECT count(nextval('daybook.log_position')) FROM generate_series(1, 1000)")
		token = w.append("a", added{1})
	}
	w.wait(token, v)
	if n := queryValue[int](w, "SELECT pg_column_size(s) FROM daybook.segments s WHERE consumer = 'holes'"); n > 1000 {
		t.Errorf("the checkpoint has %d bytes, want at most 1000", n)
	}
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.checkpoints"); n != 0 {
		t.Errorf("got %d checkpoint rows, want none", n)
	}
	if got := rowsOf(w, v)["a"].Events; got != 100 {
		t.Errorf("got %d events, want 100", got)
	}
}

// An unrelated open transaction does not delay projections.
func TestUnrelatedTransactionDoesNotStallView(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("unstalled")
	w := newFixture(t, v)
	w.exec("CREATE TABLE foreign_work (n int)")
	tx, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	livetest.Exec(t, tx, "INSERT INTO foreign_work VALUES (1)")
	w.start(w.runner(Config{}, v))
	for range 20 {
		w.wait(w.append("a", added{1}), v)
	}
	if got := rowsOf(w, v)["a"].Events; got != 20 {
		t.Errorf("got %d events while an unrelated transaction was open, want 20", got)
	}
}

func TestRunnerLogsOnlyStateChanges(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("quiet")
	w := newFixture(t, v)
	var lines livetest.LogBuffer
	stop := w.start(w.runner(Config{Logger: lines.Logger()}, v))
	for i := range 50 {
		w.wait(w.append("secret-stream", added{int64(i)}), v)
	}
	stop()
	if n := strings.Count(lines.String(), "\n"); n != 2 {
		t.Errorf("%d log lines, want running and standby:\n%s", n, lines.String())
	}
}
