package laws

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// The number of a call is personal only in some releases of a program.
type (
	erasureCall       struct{ Person, Phone string }
	erasureTaggedCall struct {
		Person string `privacy:"subject"`
		Phone  string `privacy:"personal"`
	}
)

// erasureStorage is how a person's number has reached the store.
type erasureStorage int

const (
	erasureNotStored erasureStorage = iota
	erasureInClear
	erasureEncrypted
)

func (p *erasurePerson) phone() string { return "zqphone" + p.id + "z" }

// erasureAddCalls registers the calls, and a view whose key is their number.
func erasureAddCalls[E erasureCall | erasureTaggedCall](app *daybook.App) (call func(context.Context, erasureCall) error) {
	events := eventstore.NewCatalog(eventstore.TypeOf[E]("line.called"))
	lines := daybook.Aggregate(app, aggregate.Define("line", func(n int, _ E) int { return n + 1 }, events))
	app.Project(projection.View[string, string]{Name: "callers", Version: 1, Events: events, Folds: []projection.Fold[string, string]{projection.On(
		func(e projection.Event[E]) string { return erasureCall(e.Payload).Phone },
		func(people string, e projection.Event[E]) string { return people + erasureCall(e.Payload).Person })}})
	return func(ctx context.Context, c erasureCall) error {
		_, err := lines.Handle(ctx, c.Person, func(int) ([]E, error) { return []E{E(c)}, nil })
		return err
	}
}

// call stores a person's number. Once a release has tagged the field, no release may store it in clear text.
func (w *erasureWorld) call(p *erasurePerson) {
	err := w.app.call(w.contextOf(p), erasureCall{p.id, p.phone()})
	switch {
	case w.program.TagsCalls:
		p.called = erasureEncrypted
	case !w.everTagged:
		p.called = erasureInClear
	case errors.Is(err, eventstore.ErrNewerVersion):
		return
	default:
		w.Fatalf("after a rollback past the tag, the call of %s returns %v", p.id, err)
	}
	livetest.Check(w, err)
}

// canRetag reports whether the tag can come, or go in a rollback to a release that has run.
func (w *erasureWorld) canRetag() bool {
	return w.program.Calls && (!w.program.TagsCalls || w.untaggedVersion == w.program.Version)
}

func (w *erasureWorld) retag() {
	w.stop()
	w.program.TagsCalls = !w.program.TagsCalls
	w.deploy()
	w.settle()
}

// verifyCalls checks that an erased number is gone, or was stored before its tag and is reported. Nobody has repeated the
// erasures that preceded the tag.
func (w *erasureWorld) verifyCalls(stored erasurePlaces) {
	w.Helper()
	var reported []string
	for status, err := range w.app.Erasures().All(w.Context()) {
		livetest.Check(w, err)
		if strings.Contains(fmt.Sprint(status.NotErased), "field Phone") {
			reported = append(reported, status.Subject)
		}
	}
	callers := livetest.QueryColumn[string](w, w.super, "SELECT value FROM readmodels.callers_v1")
	for _, p := range w.people {
		forgotten := p.erased == erasureOfSubject
		gone := p.called == erasureNotStored || p.erased == erasureOfTenant || forgotten && p.called == erasureEncrypted
		if found := stored.holding(p.phone()); gone != (len(found) == 0) {
			w.Errorf("after the erasure of its %q, the number of %s is in %q", p.erased, p.id, found)
		}
		if want := forgotten && p.called == erasureInClear && w.everTagged; slices.Contains(reported, p.id) != want {
			w.Errorf("the erasure of %s reports its number: %t, want %t", p.id, !want, want)
		}
		if p.called != erasureNotStored && p.erased != erasureOfTenant && !slices.Contains(callers, p.id) {
			w.Errorf("%s has no row of its own among %q", p.id, callers)
		}
	}
}

func TestErasureHoldsWhileATagComesAndGoes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, tenants := range []bool{false, true} {
		t.Run(fmt.Sprint("tenants=", tenants), func(t *testing.T) {
			t.Parallel()
			w := erasureOpen(t, erasureProgram{Role: erasureAsWorker, Tenants: tenants, Calls: true, Version: 1})
			for round := range 4 {
				if round > 0 {
					w.retag()
				}
				for range 3 {
					w.write(erasureWrite{})
				}
				w.settle()
				// One person of this release, and one of the previous.
				people := []*erasurePerson{w.people[3*round], w.people[max(3*round-2, 2)]}
				people = slices.DeleteFunc(people, func(p *erasurePerson) bool { return p.erased != "" })
				for _, p := range people {
					w.condemn(p, erasureOfSubject)
				}
				w.erase(people...)
				w.verify()
			}
		})
	}
}
