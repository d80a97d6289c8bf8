package dispatch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

func (f *fixture) admin() commandadmin.Admin { return commandadmin.Admin{DB: f.pool} }

// listed returns the type and state of each command, reading one command per page.
func (f *fixture) listed(q commandadmin.Query) string {
	f.t.Helper()
	var all []string
	for q.Limit = 1; ; {
		page, err := f.admin().List(f.t.Context(), q)
		livetest.Check(f.t, err)
		for _, c := range page.Commands {
			all = append(all, c.Type+" "+c.State)
		}
		if q.After = page.Next; q.After == "" {
			return strings.Join(all, ", ")
		}
	}
}

func (f *fixture) wantListed(q commandadmin.Query, want string) {
	f.t.Helper()
	if got := f.listed(q); got != want {
		f.t.Errorf("%+v: got %q, want %q", q, got, want)
	}
}

// await waits for an action, and checks its final state.
func (f *fixture) await(action commandadmin.Action, want string) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), waitTimeout)
	defer cancel()
	if got, err := f.admin().Wait(ctx, action); got.State != want || errors.Is(err, commandadmin.ErrRefused) != (want == "refused") {
		f.t.Fatalf("got %+v, %v; want %s", got, err, want)
	}
}

func (f *fixture) cancel(id uuid.UUID) commandadmin.Action {
	f.t.Helper()
	action, err := f.admin().Cancel(f.t.Context(), id, "ada", "not needed")
	livetest.Check(f.t, err)
	return action
}

// sendWaiting sends a command for the target x that waits an hour after its first attempt, and counts all attempts.
func (f *fixture) sendWaiting() (uuid.UUID, *atomic.Int32) {
	attempts := new(atomic.Int32)
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		if attempts.Add(1) == 1 {
			return bus.Reply{}, bus.RetryAfter(time.Hour, errors.New("the mail server is down"))
		}
		return bus.Reply{}, nil
	})
	id := f.send(anything{"x"})
	livetest.Eventually(f.t, "the command waits", func() bool {
		return queryValue[bool](f, `SELECT failures > 0 FROM daybook.operations WHERE id = $1`, id)
	})
	return id, attempts
}

func TestRetryOfFailedCommandTakesEffectOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var keys [2]atomic.Value
	f.onPut(func(ctx context.Context, _ string, _ put) {
		c, _ := bus.CommandFrom(ctx)
		keys[0].Store(fmt.Sprint(c.Key, c.Metadata.Actor))
		panic("a bug")
	})
	var ahead atomic.Int64
	f.run(Config{CleanEvery: 50 * time.Millisecond, Clock: func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }})
	id := f.send(put{"1", 1}, bus.WithKey("order-7"))
	f.awaitState(id, bus.OperationFailed)
	f.awaitState(f.send(add{"2", 1}), bus.OperationDone)
	ahead.Store(int64(2 * defaultKeep))
	livetest.Eventually(t, "the other operation and the outbox message are removed", func() bool {
		return queryValue[bool](f, `SELECT count(*) = 1 AND NOT EXISTS (SELECT FROM daybook.outbox WHERE id = $1) FROM daybook.operations`, id)
	})
	ahead.Store(0)
	failures, err := f.admin().Failures(t.Context())
	if c := failures.Newest; err != nil || failures.Count != 1 || c.ID != id || !strings.Contains(c.Error, "panicked") || c.Attempts != 1 || c.Target != "till-1" || !c.CanRetry() {
		t.Fatalf("got %+v, %v; want the failed command", failures, err)
	}

	f.onPut(func(ctx context.Context, _ string, _ put) {
		c, _ := bus.CommandFrom(ctx)
		keys[1].Store(fmt.Sprint(c.Key, c.Metadata.Actor))
	})
	results := make(chan error, 4)
	for range cap(results) {
		go func() {
			_, err := f.admin().Retry(eventstore.WithMetadata(t.Context(), eventstore.Metadata{Actor: "ada"}), id, "ada", "fixed")
			results <- err
		}()
	}
	accepted := 0
	for range cap(results) {
		if err := <-results; err == nil {
			accepted++
		} else if !errors.Is(err, commandadmin.ErrRefused) {
			t.Error(err)
		}
	}
	f.awaitState(id, bus.OperationDone)
	f.wantNumbers("1", 1)
	f.wantListed(commandadmin.Query{}, "")
	if accepted != 1 || keys[0].Load() != keys[1].Load() {
		t.Errorf("got %d retries with key and actor %v, want 1 with %v", accepted, keys[1].Load(), keys[0].Load())
	}
	if all, err := f.admin().History(t.Context(), uuid.Nil); err != nil || len(all) != 1 || all[0].Actor != "ada" || all[0].Reason != "fixed" || all[0].State != "done" {
		t.Errorf("got the history %+v, %v; want the retry", all, err)
	}
}

func TestFailedCommandWithEffectCanOnlyBeDismissed(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.onPut(func(_ context.Context, point string, _ put) {
		if point == atAppended {
			panic("a bug")
		}
	})
	f.run(Config{})
	id := f.send(put{"1", 1})
	f.awaitState(id, bus.OperationFailed)
	f.exec(`DELETE FROM daybook.outcomes`) // the key expires
	if _, err := f.admin().Retry(t.Context(), id, "ada", ""); !errors.Is(err, commandadmin.ErrRefused) {
		t.Fatalf("got %v, want a refusal", err)
	}
	f.await(f.cancel(id), "done")
	f.wantListed(commandadmin.Query{}, "")
	if c, err := f.admin().Get(t.Context(), id); err != nil || c.State != "dismissed" || c.CanCancel() {
		t.Errorf("got %+v, %v; want a dismissed command", c, err)
	}
	if _, err := f.admin().Cancel(t.Context(), uuid.New(), "ada", ""); !errors.Is(err, commandadmin.ErrNotFound) {
		t.Errorf("got %v, want ErrNotFound", err)
	}
}

func TestRetriedCommandCanFailAgain(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.onPut(func(context.Context, string, put) { panic("a bug") })
	f.run(Config{})
	id := f.send(put{"1", 1}, bus.ReplyTo("replies"))
	for range 2 {
		f.awaitState(id, bus.OperationFailed)
		_, err := f.admin().Retry(t.Context(), id, "ada", "")
		livetest.Check(t, err)
	}
	f.awaitState(id, bus.OperationFailed)
	f.wantListed(commandadmin.Query{}, "till.put failed")
	if n := queryValue[int](f, `SELECT count(DISTINCT id) FROM daybook.outbox WHERE topic = 'replies'`); n != 3 {
		t.Errorf("got %d distinct replies, want 3", n)
	}
}

func TestCancelBeforeAnyDispatcherRuns(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		t.Error("a cancelled command ran")
		return bus.Reply{}, nil
	})
	ids := []uuid.UUID{f.send(anything{"x"}), f.send(add{"1", 9}, bus.ReplyTo("replies"))}
	last := f.send(add{"1", 1})
	f.wantListed(commandadmin.Query{State: "queued", Type: "till.add"}, "till.add queued, till.add queued")
	actions := []commandadmin.Action{f.cancel(ids[0]), f.cancel(ids[1])}
	if c, err := f.admin().Get(t.Context(), ids[0]); err != nil || c.Requested != "cancel" || actions[0].State != "waiting" {
		t.Fatalf("got %+v, %v and %+v; want a waiting cancellation", c, err, actions[0])
	}
	f.run(Config{})
	for i, id := range ids {
		f.await(actions[i], "done")
		f.awaitState(id, bus.OperationFailed)
	}
	f.awaitState(last, bus.OperationDone)
	f.wantNumbers("1", 1)
	f.wantListed(commandadmin.Query{}, "")
	if got := f.replies("replies")[ids[1]].Code; got != commands.CodeCancelled {
		t.Errorf("got the reply code %q, want %q", got, commands.CodeCancelled)
	}
}

func TestCancelBehindWaitingCommandAndSkipTheWait(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.run(Config{BatchSize: 1}) // only the first command of a target is buffered
	f.awaitState(f.sendUnknown(), bus.OperationFailed)
	first, attempts := f.sendWaiting()
	second, third := f.send(anything{"x"}), f.send(anything{"x"})
	f.wantListed(commandadmin.Query{}, "test.unknown failed, test.anything running, test.anything queued, test.anything queued")
	f.await(f.cancel(second), "done")
	retry, err := f.admin().Retry(t.Context(), first, "ada", "")
	livetest.Check(t, err)
	f.await(retry, "done")
	f.awaitState(first, bus.OperationDone)
	f.awaitState(third, bus.OperationDone)
	if n := attempts.Load(); n != 3 {
		t.Errorf("got %d attempts, want two of the first command and one of the third", n)
	}
}

func (f *fixture) sendUnknown() uuid.UUID {
	id, err := f.queue.Enqueue(f.t.Context(), bus.Command{Type: "test.unknown", Data: []byte("x")})
	livetest.Check(f.t, err)
	return id
}

func TestCancelOfWaitingCommandFreesItsTarget(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.run(Config{})
	first, attempts := f.sendWaiting()
	second := f.send(anything{"x"})
	f.await(f.cancel(first), "done")
	f.awaitState(second, bus.OperationDone)
	if o := f.awaitState(first, bus.OperationFailed); o.Code != commands.CodeCancelled || attempts.Load() != 2 {
		t.Errorf("got code %q and %d attempts, want a cancellation and one attempt of each command", o.Code, attempts.Load())
	}
}

func TestActionsChangeWaitingCommandsWithoutADispatcher(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	stop := f.start(f.dispatcher(nil, Config{}))
	first, attempts := f.sendWaiting()
	second := f.send(anything{"x"})
	third := f.send(anything{"x"})
	livetest.Until(t, f.pool, "all wait in the table", `SELECT count(*) = 3 FROM daybook.queued_commands`)
	livetest.Check(t, stop())
	f.exec(`DELETE FROM daybook.outbox WHERE id <> $1`, third) // the end of the log stays

	cancellation := f.cancel(second)
	if retry, err := f.admin().Retry(t.Context(), first, "ada", ""); err != nil || retry.State != "done" {
		t.Fatalf("got %+v, %v; want a finished retry", retry, err)
	}
	if _, err := f.admin().Retry(t.Context(), third, "ada", ""); !errors.Is(err, commandadmin.ErrRefused) {
		t.Errorf("got %v, want a refusal for a command that has not failed", err)
	}
	err := f.admin().SettleRequests(t.Context())
	livetest.Check(t, err)
	if all, err := f.admin().History(t.Context(), second); err != nil || len(all) != 1 || all[0].State != "waiting" {
		t.Errorf("got %+v, %v; want a waiting cancellation", all, err)
	}
	if c, err := f.admin().Get(t.Context(), second); err != nil || c.Requested != "cancel" || c.Target != "anything-x" {
		t.Errorf("got %+v, %v; want the cancelled command", c, err)
	}
	f.wantListed(commandadmin.Query{State: commandadmin.Queued, Type: "test.anything"}, "test.anything queued, test.anything queued")
	f.wantListed(commandadmin.Query{State: commandadmin.Running}, "test.anything running")
	if n := queryValue[int](f, `SELECT count(*) FROM daybook.queued_commands WHERE due_at <= now() AND cancelled = (id = $1)`, second); n != 2 {
		t.Errorf("%d rows are due, want the retried and the cancelled one", n)
	}

	f.run(Config{})
	f.await(cancellation, "done")
	f.awaitState(third, bus.OperationDone)
	if n := attempts.Load(); n != 3 {
		t.Errorf("got %d attempts, want two of the first command and one of the third", n)
	}
}

func TestCancelOfRunningCommandIsTooLate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	running, resume := make(chan struct{}), make(chan struct{})
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		close(running)
		<-resume
		return bus.Reply{}, nil
	})
	f.run(Config{Workers: 1, Timeout: time.Hour})
	id := f.send(anything{"x"})
	<-running
	late := f.cancel(id)
	f.await(f.cancel(f.send(anything{"y"})), "done") // without a free worker; the leader has now seen both requests
	close(resume)
	f.await(late, "refused")
	f.awaitState(id, bus.OperationDone)
}

func TestCleaningKeepsEveryFailedCommand(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.exec(`
INSERT INTO daybook.failed_commands
SELECT gen_random_uuid(), 1e9 + n, '', n, false, 1, now(), now(), n, 'test.unknown', '', '', '', '', '', '', '' FROM generate_series(1, 10020) n`)
	var ahead atomic.Int64
	f.run(Config{CleanEvery: 10 * time.Millisecond, Clock: func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }})
	f.awaitState(f.send(add{"a", 1}), bus.OperationDone)
	ahead.Store(int64(365 * 24 * time.Hour))
	livetest.Eventually(t, "the cleaner has run", func() bool { return queryValue[int](f, "SELECT count(*) FROM daybook.operations") == 0 })
	if n := queryValue[int](f, `SELECT count(*) FROM daybook.failed_commands`); n != 10_020 {
		t.Errorf("%d failed commands are kept, want 10020", n)
	}
}

func TestRuntimeRoleKeepsFailedCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	owner := pgtest.New(t)
	f, err := openFixture(t.Context(), livetest.RuntimeRole(t, owner, "daybook"))
	livetest.Check(t, err)
	t.Cleanup(f.store.Close)
	f.t = t
	f.run(Config{})
	id := f.sendUnknown()
	f.awaitState(id, bus.OperationFailed)
	_, err = f.admin().Retry(t.Context(), id, "ada", "")
	livetest.Check(t, err)
	f.awaitState(id, bus.OperationFailed)

}
