package laws

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// erasureList returns a number of IDs, and then a person's values in a field of type any. With InClearText, the result
// is stored as releases up to schema 64 have stored it.
type erasureList struct {
	IDs         int
	Of          string
	InClearText bool
}

func (c erasureList) handle() (bus.Reply, error) {
	result := struct {
		IDs   []int
		Owner any
	}{make([]int, c.IDs), erasureWelcome{c.Of, (&erasurePerson{id: c.Of}).secret()}}
	if !c.InClearText {
		return bus.Reply{Result: result}, nil
	}
	data, err := json.Marshal(result)
	return bus.Reply{Result: json.RawMessage(data)}, err
}

func (w *erasureWorld) list(p *erasurePerson, c erasureList, opts ...bus.SendOption) {
	c.Of = p.id
	_, err := w.app.Enqueue(w.contextOf(p), "lists", c, opts...)
	livetest.Check(w, err)
}

// listInClearText leaves a result about p in its operation, and a copy of its reply in each table that can have one.
func (w *erasureWorld) listInClearText(p *erasurePerson) {
	w.list(p, erasureList{IDs: 5000, InClearText: true}, bus.ReplyTo("lists"))
	w.settle()
	const reply = " FROM daybook.outbox o WHERE o.first_position = (SELECT max(first_position) FROM daybook.outbox WHERE topic = 'lists')"
	livetest.Exec(w, w.super, `
INSERT INTO daybook.held (consumer, version, sequence, position, partition, type, tenant, data)
SELECT 'view0', 1, key, first_position, partition, type, tenant, data`+reply+`;
INSERT INTO daybook.saga_inputs (saga, key, run, kind, body)
SELECT 'welcome', concat(nullif(tenant || '/', '/'), 'other'), 9, 'reply',
       '\xa7'::bytea || 'command' || '\xd924'::bytea || convert_to(causation_id, 'UTF8')
       || overlay(data PLACING 'r' FROM position('Result' IN data))`+reply)
}

func TestResultsInClearTextAreErased(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, tenants := range []bool{false, true} {
		t.Run(fmt.Sprint("tenants=", tenants), func(t *testing.T) {
			t.Parallel()
			w := erasureOpen(t, erasureProgram{Role: erasureAsWorker, Tenants: tenants, Saga: true, Version: 1, Views: []erasureView{{}}})
			for range 2 {
				w.write(erasureWrite{})
			}
			w.write(erasureWrite{OtherTenant: true})
			earlier, later := w.people[0], w.people[1]
			kept := &erasurePerson{id: later.id + "0", tenant: later.tenant}
			keyless := &erasurePerson{id: `<Zoë\>`, tenant: earlier.tenant} // only the result has this person's values
			namesake := &erasurePerson{id: later.id, tenant: w.people[2].tenant}
			wantIn := func(p *erasurePerson, want ...string) {
				t.Helper()
				marker, _ := json.Marshal(p.secret())
				if got := w.dump().holding(strings.Trim(string(marker), `"`)); !slices.Equal(got, want) {
					t.Errorf("the values of %s are in %q, want %q", p.id, got, want)
				}
			}
			everywhere := []string{"daybook.held", "daybook.operations", "daybook.outbox_1", "daybook.saga_inputs"}

			w.condemn(earlier, erasureOfSubject)
			w.erase(earlier)
			for _, p := range []*erasurePerson{earlier, later, keyless, kept} {
				w.listInClearText(p)
			}
			wantIn(earlier, everywhere...)
			wantIn(keyless, everywhere...)
			w.analyze()
			w.condemn(later, erasureOfSubject)
			w.condemn(keyless, erasureOfSubject)
			w.erase(later, keyless)
			wantIn(later)
			wantIn(keyless)

			w.stop()
			livetest.Exec(t, w.super, "ALTER TABLE daybook.erasures DROP results_erased, ADD results_erased boolean")
			w.deploy()
			livetest.Until(t, w.super, "the workers have revisited the erasures", "SELECT bool_and(results_erased IS TRUE AND statistics_due = '{}') FROM daybook.erasures")
			wantIn(earlier)
			wantIn(kept, everywhere...)
			if tenants {
				w.listInClearText(namesake)
				livetest.Exec(t, w.super, "UPDATE daybook.erasures SET results_erased = NULL")
				w.erase(later)
				wantIn(namesake, everywhere...)
			}
		})
	}
}

func TestSmallResultThatNamesASubjectStays(t *testing.T) {
	w := erasureSmallWorld(t, erasureAsSuperuser)
	p := w.people[0]
	w.list(p, erasureList{IDs: 500, InClearText: true})
	w.settle()
	w.condemn(p, erasureOfSubject)
	w.erase(p)
	if !livetest.QueryValue[bool](t, w.super, "SELECT result <> '' FROM daybook.operations") {
		t.Error("the erasure has removed the untagged result of an unrelated command")
	}
}

func TestDeletedKeyOfASagaLeavesTheStatistics(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type opened struct{}
	extend := func(app erasureApp) {
		events := eventstore.NewCatalog(eventstore.TypeOf[opened]("case.opened"), eventstore.TypeOf[erasureJoined]("member.joined"))
		daybook.Aggregate(app.App, aggregate.Define("case", func(n int, _ opened) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[opened]("case.opened"))))
		byNote := saga.KeyOf(func(e saga.Event[erasureJoined]) string { return e.Payload.Note })
		app.Sagas(saga.Define(saga.Process[struct{}]{
			Name: "case", Version: 1, Events: events,
			Start: saga.StartOn(func(saga.Event[opened]) struct{} { return struct{}{} }),
			Steps: []saga.Step[struct{}]{{
				Name: "join", Do: saga.Wait[struct{}](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "only waits",
				Succeeded: []saga.Answer[struct{}]{saga.OnKey(byNote, func(s struct{}, _ saga.Event[erasureJoined]) struct{} { return s })},
			}},
		}))
	}
	w := erasureOpen(t, erasureProgram{Role: erasureAsOwner, extend: extend})
	for range 3 {
		w.write(erasureWrite{})
	}
	w.settle()
	w.analyze()
	p := w.people[0]
	if found := w.dump().holding(p.note()); !slices.Contains(found, "statistics of daybook.saga_inputs, column 2") {
		t.Fatalf("the key is only in %q", found)
	}
	w.condemn(p, erasureOfStream)
	w.erase(p)
	if found := w.dump().holding(p.note()); len(found) > 0 {
		t.Errorf("the key is still in %q", found)
	}
}

func (app erasureApp) addLists() {
	daybook.Handle(app.App, "member.list", func(_ context.Context, _ string, c erasureList) (bus.Reply, error) { return c.handle() }, bus.WithoutKey())
}
