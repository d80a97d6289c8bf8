package laws

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// eraseAsSchema62 erases without the stored IDs of operations' streams, and stops the program.
func (w *erasureWorld) eraseAsSchema62(people ...*erasurePerson) {
	current := livetest.QueryValue[string](w, w.super, "SELECT pg_get_functiondef('daybook.operation_stream'::regproc)")
	livetest.Exec(w, w.super, "CREATE OR REPLACE FUNCTION daybook.operation_stream(scope text, stream text, has_tenants boolean) RETURNS text RETURN stream")
	w.erase(people...)
	w.stop()
	livetest.Exec(w, w.super, current+"; UPDATE daybook.erasures SET statistics_due = NULL, statistics_kept = NULL")
	stored := w.dump()
	for _, p := range people {
		if !slices.Contains(stored.holding(p.secret()), "daybook.operations") {
			w.Fatalf("the erasure of its %s has left no refusal of %s", p.erased, p.id)
		}
	}
}

func TestEarlierErasuresLoseTheirQueuedCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := erasureOpen(t, erasureProgram{Role: erasureAsWorker, Tenants: true, Snapshots: true, Version: 1, Views: []erasureView{{}}})
	for i := range 6 {
		w.write(erasureWrite{Queued: true, Asks: true, OtherTenant: i%3 == 0})
	}
	w.settle()
	erased, kept := w.people[:4], w.people[4:]
	for i, kind := range []erasureKind{erasureOfSubject, erasureOfStream, erasureOfSubject, erasureOfStream} {
		w.condemn(erased[i], kind)
	}
	w.eraseAsSchema62(erased...)
	w.analyze()
	const records = "SELECT string_agg((to_jsonb(e) - '{statistics_due,statistics_kept,outside}'::text[])::text, '' ORDER BY subject) FROM daybook.erasures e"
	before := livetest.QueryValue[string](t, w.super, records)

	w.app = w.program.build(w.pool) // without workers
	defer w.app.Close()
	w.erase(erased[:2]...)
	for _, p := range erased[:2] {
		if found := w.dump().holding(p.secret()); len(found) > 0 {
			t.Errorf("after the repeated erasure of its %s, values of %s are in %q", p.erased, p.id, found)
		}
	}

	w.deploy()
	livetest.Until(t, w.super, "the workers have revisited the others", "SELECT count(*) = 4 FROM daybook.erasures WHERE statistics_due = '{}'")
	w.verify()
	for _, p := range kept {
		if !slices.Contains(w.dump().holding(p.secret()), "daybook.operations") {
			t.Errorf("%s is not erased, but has lost its refusal", p.id)
		}
	}
	if after := livetest.QueryValue[string](t, w.super, records); after != before {
		t.Errorf("got the records %s, want %s", after, before)
	}
}

func TestEarlierDeletionReportsCommandsWhoseOperationsHaveExpired(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := erasureOpen(t, erasureProgram{Role: erasureAsSuperuser, Tenants: true})
	w.write(erasureWrite{Queued: true, Asks: true})
	w.settle()
	p := w.people[0]
	request := w.condemn(p, erasureOfStream)
	w.eraseAsSchema62(p)
	livetest.Exec(t, w.super, "DELETE FROM daybook.operations")
	livetest.Exec(t, w.super, `
INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, id, type, tenant, flags, causation_id, data)
SELECT p, p, o.partition, 'replies', o.key, gen_random_uuid(), 'daybook.command.reply', o.tenant, o.flags, o.id::text, '\x80'
  FROM (SELECT * FROM daybook.outbox WHERE topic = 'commands' LIMIT 1) o, nextval('daybook.log_position') p`)
	status, err := erasing.New(w.pool, "").Await(t.Context(), request)
	want := []string{"commands for its ID that are queued, or that the outbox retains (rows: 2)", "replies to commands for its ID that the outbox retains (rows: 1)"}
	if !status.Complete() || err != nil || !slices.ContainsFunc(status.Findings(), finding.Stops) || !slices.Equal(status.NotErased, want) {
		t.Errorf("got %q, %v, want %q and a finding that fails the call", status.NotErased, err, want)
	}
}

// Such a command is queued without a target.
func TestErasuresFindQueuedCommandsWithNewIDs(t *testing.T) {
	erasureWithAndWithoutTenants(t, nil, func(t *testing.T, w *erasureWorld) {
		w.stop()
		w.program.Results = true
		w.deploy()
		for _, kind := range []erasureKind{erasureOfSubject, erasureOfStream} {
			w.write(erasureWrite{Queued: true, Created: true})
			w.settle()
			p := w.people[len(w.people)-1]
			w.condemn(p, kind)
			w.erase(p)
		}
		w.verify()
	})
}

// erasureWithAndWithoutTenants runs a test in both kinds of store, each with the people p0 and p1.
func erasureWithAndWithoutTenants(t *testing.T, extend func(erasureApp), test func(*testing.T, *erasureWorld)) {
	testscale.Long(t)
	t.Parallel()
	for _, tenants := range []bool{false, true} {
		t.Run(fmt.Sprint("tenants=", tenants), func(t *testing.T) {
			t.Parallel()
			w := erasureOpen(t, erasureProgram{Role: erasureAsSuperuser, Tenants: tenants, extend: extend})
			w.write(erasureWrite{})
			w.write(erasureWrite{})
			test(t, w)
		})
	}
}

func TestDeletionRefusesASagaWhoseCommandLeftNoEvent(t *testing.T) {
	type state struct{ Person string }
	type ping struct{}
	extend := func(app erasureApp) {
		daybook.Command(app.App, "member.ping", app.members, func(ping, erasureMember) ([]erasureJoined, error) { return nil, nil })
		app.Sagas(saga.Define(saga.Process[state]{
			Name: "sponsor", Version: 1, Events: erasureEvents,
			Start: saga.StartOn(func(e saga.Event[erasureJoined]) state { return state{e.Stream.ID} }),
			Steps: []saga.Step[state]{
				{Name: "ping", Pivot: true, Do: saga.Send(func(state) (string, ping) { return "p0", ping{} })},
				{Name: "rest", If: func(s state) bool { return s.Person == "p1" }, Do: saga.Until(func(state) time.Time {
					return time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)
				})},
			},
		}))
	}
	erasureWithAndWithoutTenants(t, extend, func(t *testing.T, w *erasureWorld) {
		w.settle()
		_, err := w.app.DeleteStream(w.contextOf(w.people[0]), erasureType.Stream("p0"), "test", "test")
		apptest.WantError(t, err, `p1"), and it would refuse their commands`)
	})
}

func TestDeletionReportsAWaitingCommandThatNamesItsStream(t *testing.T) {
	type mail struct{}
	extend := func(app erasureApp) {
		daybook.Handle(app.App, "mail", func(context.Context, string, mail) (bus.Reply, error) {
			return bus.Reply{}, bus.RetryAfter(10*time.Minute, errors.New("busy"))
		})
	}
	erasureWithAndWithoutTenants(t, extend, func(t *testing.T, w *erasureWorld) {
		for i, c := range []struct {
			stream string
			want   []string
		}{
			{"member-p0", []string{"commands for its ID that are queued, or that the outbox retains (rows: 1)"}},
			{"other-p1", nil},
		} {
			p := w.people[i]
			id, err := w.app.Enqueue(w.contextOf(p), p.id, mail{})
			livetest.Check(t, err)
			livetest.Until(t, w.super, "the command waits", fmt.Sprintf("SELECT count(*) = %d FROM daybook.queued_commands WHERE failures > 0", i+1))
			// Another copy of the command would have stored its stream.
			livetest.Exec(t, w.super, "UPDATE daybook.operations SET stream = $2 WHERE id = $1", id, c.stream)
			status, err := w.app.DeleteStream(w.contextOf(p), erasureType.Stream(p.id), "test", "test")
			if err != nil && !errors.Is(err, daybook.ErrFinding) || !slices.Equal(status.NotErased, c.want) || c.want != nil && err == nil {
				t.Errorf("with a command of %s, got %q, %v, want %q", c.stream, status.NotErased, err, c.want)
			}
		}
	})
}
