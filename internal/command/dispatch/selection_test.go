package dispatch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

var byAda = commandadmin.Options{Actor: "ada", Reason: "incident"}

func (f *fixture) selectAll(action string, q commandadmin.Query) commandadmin.Selection {
	f.t.Helper()
	s, err := f.admin().Select(f.t.Context(), action, q, 0)
	livetest.Check(f.t, err)
	return s
}

// waits returns the causes for which the commands of each type wait, with their numbers.
func (f *fixture) waits() string {
	f.t.Helper()
	types, err := f.admin().Types(f.t.Context(), "")
	livetest.Check(f.t, err)
	var all []string
	for _, t := range types {
		for _, w := range t.Waits {
			all = append(all, fmt.Sprint(t.Type, " ", w.For, " ", w.Commands))
		}
	}
	return strings.Join(all, ", ")
}

func (f *fixture) awaitWaits(want string) {
	f.t.Helper()
	livetest.Eventually(f.t, "the waits are "+want, func() bool { return f.waits() == want }, f.waits)
}

func (f *fixture) sendMany(n int, payload func(i int) any) {
	f.t.Helper()
	all := make([]bus.Command, n)
	for i := range all {
		var err error
		all[i], err = f.bus.Prepare(f.t.Context(), payload(i))
		livetest.Check(f.t, err)
	}
	f.inTx(func(tx pgx.Tx) error { return commands.Enqueue(f.t.Context(), tx, all...) })
}

func TestPausedTypeWaitsInOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.onAnything(func(context.Context, anything) (bus.Reply, error) { return bus.Reply{}, nil })
	_, err := f.admin().Pause(t.Context(), "till.add", "ada", "incident")
	livetest.Check(t, err)
	f.run(Config{Attempts: 1})
	f.send(add{"1", 1})
	cancelled := f.send(add{"1", 9})
	last := f.send(add{"1", 2})
	f.awaitState(f.send(add{"2", 1}, bus.WithDeadline(time.Now().Add(300*time.Millisecond))), bus.OperationExpired)
	f.awaitState(f.send(anything{"x"}), bus.OperationDone)
	f.awaitWaits("till.add earlier 2, till.add pause 1")
	f.await(f.cancel(cancelled), "done")
	_, err = f.bus.Send(t.Context(), add{"3", 1})
	livetest.Check(t, err)
	f.wantNumbers("3", 1)
	f.wantNumbers("1", 0)

	_, err = f.admin().Resume(t.Context(), "till.add", "ada", "over")
	livetest.Check(t, err)
	f.awaitState(last, bus.OperationDone)
	f.wantNumbers("1", 2)
}

func TestSummaryAndListNameTheSameCause(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	stop := f.start(f.dispatcher(nil, Config{}))
	id, _ := f.sendWaiting()
	livetest.Check(t, stop())
	for _, step := range [][2]string{
		{"dispatcher", `SELECT`},
		{"retry", `UPDATE daybook.segments SET expires_at = now() + interval '1 hour'`},
		{"budget", `UPDATE daybook.queued_commands SET due_at = now(); UPDATE daybook.command_lanes SET retries_at = now() + interval '1 hour'`},
		{"worker", `UPDATE daybook.queued_commands SET line = 1`},
		{"limit", `INSERT INTO daybook.command_types (type, per_second) VALUES ('test.anything', 2) ON CONFLICT (type) DO UPDATE SET per_second = 2`},
		{"breaker", `UPDATE daybook.command_lanes SET opened_at = now()`},
		{"handler", `UPDATE daybook.queued_commands SET handover_until = now(); UPDATE daybook.command_types SET handled_at = NULL`},
		{"cancellation", `UPDATE daybook.queued_commands SET cancelled = true, line = 4`},
		{"dispatcher_resume", `UPDATE daybook.consumers SET state = 'paused'`},
	} {
		f.exec(step[1])
		c, err := f.admin().Get(t.Context(), id)
		if got := f.waits(); err != nil || string(c.WaitsFor) != step[0] || c.WaitsFor.Text() == step[0] || got != "test.anything "+step[0]+" 1" {
			t.Errorf("got %q, %v and the summary %q; want %s", c.WaitsFor, err, got, step[0])
		}
	}
}

func TestCancelOfSelectionIsInterruptedAndRepeated(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	stop := f.start(f.dispatcher(nil, Config{}))
	_, attempts := f.sendWaiting()
	f.sendMany(299, func(int) any { return anything{"x"} })
	f.awaitWaits("test.anything earlier 299, test.anything retry 1")
	livetest.Check(t, stop())
	f.sendMany(301, func(i int) any { return anything{fmt.Sprint(i)} }) // these are only in the outbox
	other := f.send(add{"1", 1})
	f.exec(`
INSERT INTO daybook.saga_commands (command, saga, key, run, step, direction, intent, type, content_type, data)
SELECT id, 'checkout', '1', 1, 'pay', 'do', 1, type, '', '' FROM daybook.outbox WHERE key = 'anything-0'`)

	q := commandadmin.Query{Type: "test.anything"}
	if s := f.selectAll("retry", q); s.Commands != 1 || s.LeftOutText() != "599 without a failed attempt, 1 sent by a saga or reactor" {
		t.Errorf("got %+v, want one command to retry", s)
	}
	s := f.selectAll("cancel", q)
	o := byAda
	o.Expect = 599
	if _, err := f.admin().Apply(t.Context(), s, o); !errors.Is(err, commandadmin.ErrRefused) || s.Commands != 600 {
		t.Fatalf("got %v for %+v, want a refusal of 600 commands", err, s)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	o.Expect = 600
	o.Progress = func(int) { interrupt() }
	first, err := f.admin().Apply(ctx, s, o)
	if !errors.Is(err, context.Canceled) || first.State != "incomplete" {
		t.Fatalf("got %+v, %v; want an interrupted action", first, err)
	}
	s = f.selectAll("cancel", q)
	later := f.send(anything{"x"})
	rest, err := f.admin().Apply(t.Context(), s, byAda)
	if err != nil || rest.State != "done" || first.Commands+rest.Commands != 600 {
		t.Fatalf("got %+v, %v after %d commands; want the rest of 600", rest, err, first.Commands)
	}

	f.run(Config{})
	livetest.Check(t, f.admin().WaitForAll(t.Context(), s, rest))
	f.awaitState(later, bus.OperationDone)
	f.awaitState(other, bus.OperationDone)
	f.awaitWaits("")
	livetest.Until(t, f.pool, "all have ended", `SELECT count(*) = 603 FROM daybook.operations WHERE finished_at IS NOT NULL`)
	if n := queryValue[int](f, `SELECT count(*) FROM daybook.operations WHERE code = 'cancelled'`); n != 600 || attempts.Load() != 3 {
		t.Errorf("got %d cancellations and %d attempts, want 600 and 3", n, attempts.Load())
	}
	livetest.Eventually(t, "only the two records are left", func() bool {
		err := f.admin().SettleRequests(t.Context())
		return err == nil && queryValue[int](f, `SELECT count(*) FROM daybook.command_actions`) == 2
	})
}

func TestRetryOfSelectionKeepsTheOrderOfATarget(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.onPut(func(_ context.Context, point string, c put) {
		if c.Till == "1" || point == atAppended {
			panic("a bug")
		}
	})
	f.run(Config{})
	ids := []uuid.UUID{f.send(put{"1", 1}), f.send(put{"1", 2}), f.send(put{"1", 3}), f.send(put{"2", 1})}
	for _, id := range ids {
		f.awaitState(id, bus.OperationFailed)
	}
	_, err := f.admin().Retry(t.Context(), ids[0], "ada", "") // it gets the latest position
	livetest.Check(t, err)
	f.awaitState(ids[0], bus.OperationFailed)

	f.onPut(noPutHook)
	s := f.selectAll("retry", commandadmin.Query{Code: commands.CodePanic})
	if done, err := f.admin().Apply(t.Context(), s, byAda); err != nil || done.Commands != 3 || s.LeftOutText() != "1 that may have taken effect" {
		t.Fatalf("got %+v, %v for %+v; want three retries", done, err, s)
	}
	f.awaitState(ids[2], bus.OperationDone)
	f.wantNumbers("1", 3)
	if all, err := f.admin().History(t.Context(), ids[1]); err != nil || len(all) != 1 || all[0].Reason != byAda.Reason {
		t.Errorf("got the history %+v, %v; want the retry", all, err)
	}
}

func TestRolesActOnlyWithWritePrivileges(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	id := f.send(add{"1", 1})
	role := commandadmin.Admin{DB: livetest.RuntimeRole(t, f.pool, "daybook")}
	q := commandadmin.Query{Type: "till.add"}
	act := func() []error {
		s, err := role.Select(t.Context(), "cancel", q, 0)
		livetest.Check(t, err)
		_, paused := role.Pause(t.Context(), "till.add", "ada", "")
		_, all := role.Apply(t.Context(), s, byAda)
		_, one := role.Cancel(t.Context(), id, "ada", "")
		return []error{paused, all, one}
	}
	livetest.Check(t, errors.Join(act()...))

	id = f.send(add{"1", 2})
	var name string
	livetest.Check(t, role.DB.QueryRow(t.Context(), `SELECT quote_ident(current_user)`).Scan(&name))
	f.exec(`REVOKE INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA daybook FROM ` + name)
	for _, err := range act() {
		if err == nil || !strings.Contains(err.Error(), "permission denied") {
			t.Errorf("got %v, want a missing privilege", err)
		}
	}
	_, typesErr := role.Types(t.Context(), "")
	_, listErr := role.List(t.Context(), q)
	livetest.Check(t, errors.Join(typesErr, listErr))
}
