package projectiontest_test

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/projectiontest"
)

func TestViewThatDiffersInAReplayFails(t *testing.T) {
	t.Parallel()
	check := func(name string, fold projection.Fold[string, sum], scenario func(testing.TB, projection.View[string, sum])) {
		view := sums
		view.Folds = []projection.Fold[string, sum]{fold}
		r := &recorder{}
		t.Run(name, func(t *testing.T) {
			r.TB = t
			scenario(r, view)
		})
		if got := strings.Join(r.lines, "\n"); !strings.Contains(got, `projection "sums": field Cents differs`) || !strings.Contains(got, `"].Cents: `) {
			t.Errorf("%s: reported %q, want the difference", name, got)
		}
	}
	inMemory := func(t testing.TB, view projection.View[string, sum]) {
		projectiontest.Fold(t, view, projectiontest.In("till-1", paid{3}))
	}
	check("clock", projection.On(projection.ByStream, func(sum, projection.Event[paid]) sum { return sum{time.Now().UnixMilli()} }), inMemory)
	check("key", projection.On(func(projection.Event[paid]) string { return strconv.Itoa(rand.Int()) }, sum.paid), inMemory)
	var total int64
	outer := projection.On(projection.ByStream, func(_ sum, e projection.Event[paid]) sum {
		total += e.Payload.Cents
		return sum{total}
	})
	check("table", outer, func(t testing.TB, view projection.View[string, sum]) {
		projectiontest.For(t, pgtest.New(t), view).Given("till-1", paid{3}).Then(map[string]sum{"1": {3}})
	})
}

func TestReplaysPrecedeTheTestsDeferredCalls(t *testing.T) {
	t.Parallel()
	rate := int64(2)
	defer func() { rate = 1 }()
	view := sums
	view.Folds = []projection.Fold[string, sum]{
		projection.On(projection.ByStream, func(_ sum, e projection.Event[paid]) sum { return sum{rate * e.Payload.Cents} }),
	}
	if got := projectiontest.Fold(t, view, projectiontest.In("till-1", paid{3})); got["1"].Cents != 6 {
		t.Errorf("got %v, want 6 cents", got)
	}
}
