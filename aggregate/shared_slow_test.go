package aggregate_test

import (
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The slow decision has seen the only pen, and returns after another command has taken it.
func TestSlowDecisionFailsNoOther(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newBusyShop(t)
	must[aggregate.Result[shelf]](t)(s.shelves.Handle(t.Context(), "hot", stock("pen")))
	deciding := make(chan struct{}, 1)
	release := make(chan struct{})
	slow := make(chan error, 1)
	go func() {
		_, err := s.shelves.Handle(t.Context(), "hot", func(state shelf) ([]event, error) {
			if state.Stock["pen"] == 0 {
				return stock("back order")(state)
			}
			deciding <- struct{}{}
			<-release
			return reserve("pen")(state)
		})
		slow <- err
	}()
	<-deciding
	_, err := s.shelves.Handle(t.Context(), "hot", reserve("pen"))
	close(release)
	livetest.Check(t, err)
	livetest.Check(t, <-slow)
	if state := s.stored(); state.Seen != 3 || state.Stock["back order"] != 1 {
		t.Errorf("got %+v, want the pen reserved once, and a back order", state)
	}
}
