package sagatest_test

import (
	"context"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

func TestPersonalResultCopiedToTheStateFailsTheScenario(t *testing.T) {
	t.Parallel()
	type (
		joined  struct{}
		member  struct{ Note string }
		contact struct {
			Customer string `privacy:"subject"`
			Phone    string `privacy:"personal"`
		}
	)
	lookup := func(context.Context, member, saga.Invocation) (contact, error) { return contact{}, nil }
	def := saga.Define(saga.Process[member]{
		Name: "join", Version: 1, Events: eventstore.NewCatalog(eventstore.TypeOf[joined]("joined")),
		Start: saga.StartOn(func(saga.Event[joined]) member { return member{} }),
		Steps: []saga.Step[member]{{Name: "lookup", Do: saga.Call(lookup, func(_ member, c contact) member { return member{c.Phone} }), Pivot: true}},
	})
	got := failureOutput(t, def, func(s *sagatest.Scenario) {
		s.When(joined{}).ThenSends(sagatest.Call("lookup")).WhenCallReturns("lookup", contact{"customer-42", "+1 555 0100 1234"}, nil)
	})
	if !strings.Contains(got, "Note has the personal value of") {
		t.Errorf("got %q, want a failure that names the field", got)
	}
}
