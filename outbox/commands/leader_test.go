package commands

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// caughtUp waits until the checkpoint has passed all commands.
func (w *world) caughtUp() {
	w.t.Helper()
	livetest.Until(w.t, w.pool, "the checkpoint passes all commands", "SELECT ("+pgsql.Expand(pendingSinceSQL, "daybook")+") IS NULL")
}

// gate blocks the handlers of put for tills whose name starts with "slow".
type gate struct {
	*world
	open             chan struct{}
	entered, waiting atomic.Int32
}

func (w *world) gate() *gate {
	g := &gate{world: w, open: make(chan struct{})}
	w.puts(func(ctx context.Context, place string, c put) {
		if place != atDeciding || !strings.HasPrefix(c.Till, "slow") {
			return
		}
		g.entered.Add(1)
		g.waiting.Add(1)
		defer g.waiting.Add(-1)
		select {
		case <-g.open:
		case <-ctx.Done():
		}
	})
	return g
}

func (g *gate) holds(n int32) {
	g.t.Helper()
	livetest.Eventually(g.t, fmt.Sprint(n, " handlers wait"), func() bool { return g.waiting.Load() == n })
}

// patient is a configuration in which nothing expires during a test.
func patient(workers int) Config {
	return Config{Workers: workers, BatchSize: 5, Timeout: time.Hour, Lease: time.Hour}
}

// neighbour returns a name that follows prefix in a key of the partition of the till "slow".
func (w *world) neighbour(prefix string) string {
	for n, partitions := 0, w.store.Partitions(); ; n++ {
		if eventstore.PartitionOf(fmt.Sprint(prefix, n), partitions) == eventstore.PartitionOf("till-slow", partitions) {
			return fmt.Sprint(n)
		}
	}
}

func TestSlowCommandDelaysOnlyItsKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, name := range []string{"local", "broker"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			g, s := w.gate(), newSender(w)
			var source Source
			if name == "broker" {
				source = w.published()
			}
			w.start(w.dispatcher(source, patient(2)))
			for n := range 17 {
				s.put("slow")
				s.put(fmt.Sprint(n % 3))
			}
			livetest.Until(t, w.pool, "the other keys finish", "SELECT count(*) = 17 FROM daybook.operations WHERE state = 'done'")
			if !ask[bool](w, "SELECT floor < (SELECT min(first_position) FROM daybook.outbox) FROM daybook.segments WHERE consumer = 'commands'") {
				t.Error("the checkpoint passed an unfinished command")
			}
			close(g.open)
			s.allDone()
			w.caughtUp()
			if n := g.entered.Load(); n != 17 {
				t.Errorf("17 commands ran %d times", n)
			}
		})
	}
}

func TestTakeoverSkipsFinishedCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	g := w.gate()
	var runs atomic.Int32
	w.handles(func(context.Context, anything) (bus.Reply, error) { runs.Add(1); return bus.Reply{}, nil })
	cfg := patient(2)
	cfg.KeepOperations, cfg.CleanEvery = time.Microsecond, time.Hour
	d := w.dispatcher(nil, cfg)
	stop := w.start(d)
	w.send(put{"slow", 1})
	w.ends(w.send(anything{w.neighbour("anything-")}), bus.OperationDone)
	livetest.Check(t, d.cleanOnce(t.Context()))
	_ = stop() // may name the cancelled handler
	close(g.open)
	w.exec("UPDATE daybook.segments SET owner = ''")
	w.run(Config{})
	w.caughtUp()
	w.wantNumbers("slow", 1)
	if n := runs.Load(); n != 1 {
		t.Errorf("a finished command without a key ran %d times", n)
	}
}

// An older release reruns every command after the checkpoint.
func TestRefusalAheadOfTheCheckpointSurvivesARerun(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	defer close(w.gate().open)
	w.run(patient(2))
	w.send(put{"slow", 1})
	till := w.neighbour("till-")
	refused, err := w.bus.Prepare(t.Context(), add{till, 2}, bus.IfVersion(eventstore.Exactly(1)))
	livetest.Check(t, err)
	_, err = w.queue.Enqueue(t.Context(), refused)
	livetest.Check(t, err)
	w.ends(refused.ID, bus.OperationRefused)
	w.ends(w.send(add{till, 1}), bus.OperationDone)
	if _, err := w.bus.Dispatch(t.Context(), refused); err == nil {
		t.Error("the rerun succeeded")
	}
	w.wantNumbers(till, 1)
}

func TestUndoWaitsForItsRunningCommand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newSagaWorld(t)
	g := w.gate()
	w.run(patient(2))
	do := w.do(put{"slow", 1})
	w.sends(do)
	g.holds(1)
	w.closes(do)
	undo := w.undo(do, "another target")
	w.sends(undo)
	w.ends(w.send(add{"later", 1}), bus.OperationDone)
	close(g.open)
	w.reply(undo, flow.ReplyDone)
	w.wantTold(do, 1, undone{done: true, known: true})
}

func TestFailedCommitCancelsNoHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	g := w.gate()
	w.exec("CREATE SEQUENCE commits")
	w.exec("ALTER TABLE daybook.operations ADD CHECK (CASE state WHEN 'done' THEN nextval('public.commits') > 1 ELSE true END)")
	w.run(patient(2))
	slow := w.send(put{"slow", 1})
	g.holds(1)
	w.ends(w.send(add{"a", 1}), bus.OperationDone)
	close(g.open)
	w.ends(slow, bus.OperationDone)
	if n := g.entered.Load(); n != 1 {
		t.Errorf("the slow command ran %d times", n)
	}
}

func TestSchedulerStatementsReadByIndex(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec("ANALYZE daybook.operations, daybook.outbox, daybook.command_offers, daybook.saga_commands")
	for sql, index := range map[string]string{
		finishedSQL: "(id = ", offerStatesSQL: "(id = ", runSQL: "(id = ", standingSQL: "(command = ", byPositionSQL: "(first_position = ",
		byKeySQL: "(partition = ", claimSQL: `("position" = `, withdrawSQL: `("position" = `, completeSQL: `("position" = `,
	} {
		w.inTx(func(tx pgx.Tx) error {
			statement, err := tx.Prepare(t.Context(), "probe", pgsql.Expand(sql, "daybook"))
			livetest.Check(t, err)
			explain := indexPlansSQL + "; EXPLAIN EXECUTE probe(NULL" + strings.Repeat(", NULL", len(statement.ParamOIDs)-1) + ")"
			results, err := tx.Conn().PgConn().Exec(t.Context(), "SET LOCAL enable_partition_pruning = off;"+explain).ReadAll()
			livetest.Check(t, err)
			plan := strings.ReplaceAll(fmt.Sprintf("%s", results[2].Rows), "((", "(")
			if strings.Contains(plan, "Seq Scan") || !strings.Contains(plan, "Index Cond: "+index) {
				t.Errorf("%s\nhas the plan %s", sql, plan)
			}
			return tx.Conn().Deallocate(t.Context(), "probe")
		})
	}
}
