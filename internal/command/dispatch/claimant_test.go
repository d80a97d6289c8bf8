package dispatch

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/outbox/commands"
)

func (f *fixture) awaitRows(n int) {
	f.t.Helper()
	livetest.Until(f.t, f.pool, "the expected number of commands is in the table", fmt.Sprintf("SELECT count(*) = %d FROM daybook.queued_commands", n))
}

// startWithoutPut runs a leader that has no handler for put and keeps its lease.
func (f *fixture) startWithoutPut() (stop func() error) {
	b := buses.New(buses.Config{}, bus.Idempotent(f.store))
	bus.HandleAggregate(b, addType, f.tills, func(c add) string { return c.Till }, add.Decide)
	d, err := NewDispatcher(f.pool, Local(f.store.Outbox()), b, Config{Workers: 1, WaitForHandler: time.Hour, Lease: time.Hour})
	livetest.Check(f.t, err)
	stop = f.start(d)
	livetest.Eventually(f.t, "the dispatcher holds the lease", func() bool { return d.leaseWorker.Status().State == lease.Running })
	return stop
}

func TestCommandsSpreadOverDispatchers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	g, s := f.newGate(), newSender(f)
	for n := range 42 {
		s.put(fmt.Sprint("slow", n%6))
	}
	for range 4 {
		f.run(noExpiry(1))
	}
	g.awaitWaiting(4)
	close(g.open)
	s.wantAllDone()
	f.awaitCheckpoint()
	f.awaitRows(0)
	if n := g.entered.Load(); n != 42 {
		t.Errorf("42 commands ran %d times", n)
	}
}

func TestUnorderedCommandsRunOnAnyFreeWorker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	g := f.newGate()
	type unordered struct{ N int }
	bus.Handle(f.bus, bus.TypeOf[unordered]("test.unordered", bus.WithoutKey()), func(ctx context.Context, _ unordered) (bus.Reply, error) {
		f.hook(ctx, atDeciding, put{Till: "slow"})
		return bus.Reply{}, nil
	})
	for range 4 {
		f.send(unordered{})
	}
	f.run(noExpiry(2))
	f.run(noExpiry(2))
	g.awaitWaiting(4)
	close(g.open)
	f.awaitCheckpoint()
}

func TestUnknownCommandDelaysOnlyItsKey(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.startWithoutPut()
	f.send(put{"a", 1})
	behind := f.send(add{"a", 2})
	f.awaitState(f.send(add{"b", 1}), bus.OperationDone)
	f.awaitRows(2)
	f.wantNumbers("a", 0)
	f.run(Config{})
	f.awaitState(behind, bus.OperationDone)
	f.wantNumbers("a", 2)
}

func TestClaimLeavesLaterCommandsToTheProcessWithTheirHandler(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.startWithoutPut()
	f.send(put{"a", 1})
	behind := f.send(add{"a", 2})
	f.awaitRows(2)
	onlyPut := buses.New(buses.Config{}, bus.Idempotent(f.store))
	bus.Handle(onlyPut, putType, func(ctx context.Context, c put) (bus.Reply, error) {
		_, err := f.tills.Handle(ctx, c.Till, add(c).Decide)
		return bus.Reply{}, err
	})
	d, err := NewDispatcher(f.pool, Local(f.store.Outbox()), onlyPut, Config{})
	livetest.Check(t, err)
	f.start(d)
	f.awaitState(behind, bus.OperationDone)
	f.wantNumbers("a", 2)
}

// A new leader adds a command again if its row is removed between the leader's read and its commit.
func TestFinishedCommandThatIsAddedAgainTakesNoClaimOfItsKey(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.startWithoutPut()
	finished := f.send(add{"a", 1})
	f.awaitState(finished, bus.OperationDone)
	f.send(put{"a", 2})
	livetest.Until(t, f.pool, "only the second command waits", "SELECT array_agg(type) IS NOT DISTINCT FROM '{till.put}' FROM daybook.queued_commands")
	other := uuid.New()
	f.exec("UPDATE daybook.queued_commands SET claim = $1, claimed_until = now() + interval '1 hour'", other)
	f.exec(`WITH lane AS (INSERT INTO daybook.command_lanes (type, owner) VALUES ('till.add', '') ON CONFLICT DO NOTHING)
		INSERT INTO daybook.queued_commands
		SELECT c.* FROM daybook.queued_commands q, jsonb_populate_record(q, jsonb_build_object('position', q.position - 1, 'id', $1::uuid,
		       'type', 'till.add', 'due_at', now() + interval '100 ms', 'claim', NULL, 'claimed_until', NULL, 'handover_until', NULL)) c`, finished)
	f.awaitRows(1)
	if !queryValue[bool](f, "SELECT claim IS NOT DISTINCT FROM $1 FROM daybook.queued_commands", other) {
		t.Error("the running command has lost its claim")
	}
}

func TestCommandWithoutAHandlerFailsBehindAnOpenBreaker(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	stop := f.startWithoutPut()
	id := f.send(put{"a", 1})
	f.awaitRows(1)
	livetest.Check(t, stop())
	f.exec("UPDATE daybook.queued_commands SET handover_until = NULL")
	f.exec("UPDATE daybook.command_lanes SET opened_at = now(), probe_at = now()")
	d, err := NewDispatcher(f.pool, Local(f.store.Outbox()), buses.New(buses.Config{}, bus.Idempotent(f.store)), Config{})
	livetest.Check(t, err)
	f.start(d)
	if o := f.awaitState(id, bus.OperationFailed); o.Code != commands.CodeUnknownType {
		t.Errorf("the command failed with the code %q, want %q", o.Code, commands.CodeUnknownType)
	}
}

func TestClaimOutlastsItsLeader(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	g := f.newGate()
	stop := f.startWithoutPut()
	f.send(put{"slow", 1})
	behind := f.send(add{"slow", 2})
	f.awaitRows(2)
	f.run(noExpiry(2))
	g.awaitWaiting(1)
	livetest.Check(t, stop())
	f.awaitState(f.send(add{"a", 1}), bus.OperationDone)
	close(g.open)
	f.awaitState(behind, bus.OperationDone)
	f.wantNumbers("slow", 2)
	if n := g.entered.Load(); n != 1 {
		t.Errorf("the claimed command ran %d times", n)
	}
}

func TestLostClaimCancelsItsHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	g := f.newGate()
	f.startWithoutPut()
	f.send(put{"slow", 1})
	f.awaitRows(1)
	f.run(Config{Lease: time.Second, Timeout: time.Hour})
	g.awaitWaiting(1)
	f.exec("CREATE TABLE seen (token uuid, expires_at timestamptz)")
	livetest.Until(t, f.pool, "the claim is renewed", `WITH noted AS (INSERT INTO seen SELECT claim, claimed_until FROM daybook.queued_commands)
		SELECT EXISTS (SELECT FROM seen a JOIN seen b USING (token) WHERE a.expires_at < b.expires_at)`)
	f.exec("UPDATE daybook.queued_commands SET claim = gen_random_uuid(), claimed_until = now() + interval '1 hour'")
	g.awaitWaiting(0)
	f.wantNumbers("slow", 0)
}

func TestKilledOrFrozenClaimant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, c := range []struct{ point, how string }{
		{atAppended, "kill"}, {probeReplied, "kill"}, {atDeciding, "stop"}, {probeReplied, "stop"},
	} {
		t.Run(c.point+" "+c.how, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			s := newSender(f)
			f.startWithoutPut()
			for n := range 6 {
				s.put(fmt.Sprint(n % 3))
			}
			f.awaitRows(6)
			p := f.spawn(t, c.point+":1:"+c.how, "1s 20")
			if c.how == "kill" {
				p.Wait()
			} else {
				p.WaitForLine("at " + c.point)
			}
			stop := f.start(f.dispatcher(nil, Config{}))
			s.wantAllDone()
			if c.how == "stop" {
				livetest.Check(t, stop())
				p.Resume()
				s.put("0")
				s.wantAllDone()
			}
		})
	}
}
