package dispatch

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch/handling"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// awaitCheckpoint waits until the checkpoint has passed all commands, and none waits in the table.
func (f *fixture) awaitCheckpoint() {
	f.t.Helper()
	livetest.Until(f.t, f.pool, "the checkpoint passes all commands", "SELECT ("+pgsql.Expand(pendingSinceSQL, "daybook")+") IS NULL")
	f.awaitRows(0)
}

// gate blocks the handlers of put for tills whose name starts with "slow".
type gate struct {
	*fixture
	open             chan struct{}
	entered, waiting atomic.Int32
}

func (f *fixture) newGate() *gate {
	g := &gate{fixture: f, open: make(chan struct{})}
	f.onPut(func(ctx context.Context, point string, c put) {
		if point != atDeciding || !strings.HasPrefix(c.Till, "slow") {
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

func (g *gate) awaitWaiting(n int32) {
	g.t.Helper()
	livetest.Eventually(g.t, fmt.Sprint(n, " handlers wait"), func() bool { return g.waiting.Load() == n })
}

// noExpiry returns a configuration whose timeout and lease do not expire during a test.
func noExpiry(workers int) Config {
	return Config{Workers: workers, BatchSize: 5, Timeout: time.Hour, Lease: time.Hour}
}

// samePartitionSuffix returns a suffix for which the key prefix+suffix is in the same partition as the till "slow".
func (f *fixture) samePartitionSuffix(prefix string) string {
	for n, partitions := 0, f.store.Partitions(); ; n++ {
		if protocol.PartitionOf(fmt.Sprint(prefix, n), partitions) == protocol.PartitionOf("till-slow", partitions) {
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
			f := newFixture(t)
			g, s := f.newGate(), newSender(f)
			var source Source
			if name == "broker" {
				source = f.brokerSource()
			}
			f.start(f.dispatcher(source, noExpiry(2)))
			for n := range 17 {
				s.put("slow")
				s.put(fmt.Sprint(n % 3))
			}
			livetest.Until(t, f.pool, "the other keys finish", "SELECT count(*) = 17 FROM daybook.operations WHERE state = 'done'")
			livetest.Until(t, f.pool, "the checkpoint passes the slow key, which is in the table", `
				SELECT floor >= (SELECT max(first_position) FROM daybook.outbox) AND (SELECT count(*) FROM daybook.queued_commands) = 17
				  FROM daybook.segments WHERE consumer = 'commands'`)
			close(g.open)
			s.wantAllDone()
			f.awaitCheckpoint()
			if n := g.entered.Load(); n != 17 {
				t.Errorf("17 commands ran %d times", n)
			}
		})
	}
}

func TestTakeoverSkipsFinishedCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	g := f.newGate()
	var runs atomic.Int32
	f.onAnything(func(context.Context, anything) (bus.Reply, error) { runs.Add(1); return bus.Reply{}, nil })
	cfg := noExpiry(2)
	cfg.KeepOperations, cfg.CleanEvery = time.Microsecond, time.Hour
	d := f.dispatcher(nil, cfg)
	stop := f.start(d)
	f.send(put{"slow", 1})
	f.awaitState(f.send(anything{f.samePartitionSuffix("anything-")}), bus.OperationDone)
	livetest.Check(t, d.cleanOnce(t.Context()))
	_ = stop() // may name the cancelled handler
	close(g.open)
	f.exec("UPDATE daybook.segments SET owner = ''")
	f.run(Config{})
	f.awaitCheckpoint()
	f.wantNumbers("slow", 1)
	if n := runs.Load(); n != 1 {
		t.Errorf("a finished command without a key ran %d times", n)
	}
}

func TestUndoWaitsForItsRunningCommand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newSagaFixture(t)
	g := f.newGate()
	f.run(noExpiry(2))
	do := f.newCommand(put{"slow", 1})
	f.insertAndEnqueue(do)
	g.awaitWaiting(1)
	f.closeSteps(do)
	undo := f.newUndo(do, "another target")
	f.insertAndEnqueue(undo)
	f.awaitState(f.send(add{"later", 1}), bus.OperationDone)
	close(g.open)
	f.awaitReply(undo, flow.ReplyDone)
	f.wantUndoStatus(do, 1, handling.UndoStatus{Done: true, Known: true})
}

func TestFailedCommitCancelsNoHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	g := f.newGate()
	f.exec("CREATE SEQUENCE commits")
	f.exec("ALTER TABLE daybook.operations ADD CHECK (CASE state WHEN 'done' THEN nextval('public.commits') > 1 ELSE true END)")
	f.run(noExpiry(2))
	slow := f.send(put{"slow", 1})
	g.awaitWaiting(1)
	f.awaitState(f.send(add{"a", 1}), bus.OperationDone)
	close(g.open)
	f.awaitState(slow, bus.OperationDone)
	if n := g.entered.Load(); n != 1 {
		t.Errorf("the slow command ran %d times", n)
	}
}

func TestSchedulerStatementsReadByIndex(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.exec("ANALYZE daybook.operations, daybook.outbox, daybook.saga_commands")
	for sql, index := range map[string]string{statusesSQL: "(id = ", progressSQL: "(id = ", sagaRowsSQL: "(command = "} {
		f.inTx(func(tx pgx.Tx) error {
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
