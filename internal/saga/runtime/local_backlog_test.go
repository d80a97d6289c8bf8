package runtime

import (
	"testing"

	"github.com/daybook-go/daybook/internal/saga/store"
)

func TestSummaryKeepsOnlyWhatIsTrueAndNeeded(t *testing.T) {
	t.Parallel()
	types := []string{"order.placed"}
	s := &backlogSummary{
		from: store.Checkpoints{Log: "first", Events: 10, Commands: 20}, types: types, pages: []summaryPage{{through: 100}, {through: 200}},
	}
	for name, test := range map[string]struct {
		now   store.Checkpoints
		types []string
		holds bool
		pages int
	}{
		"unchanged":              {s.from, types, true, 2},
		"dispatcher behind":      {store.Checkpoints{Log: "first", Events: 200, Commands: 99}, types, true, 2},
		"saga behind":            {store.Checkpoints{Log: "first", Events: 100, Commands: 200}, types, true, 1},
		"caught up":              {store.Checkpoints{Log: "first", Events: 200, Commands: 200}, types, true, 0},
		"failover":               {store.Checkpoints{Log: "second", Events: 10, Commands: 20}, types, false, 0},
		"saga was reset":         {store.Checkpoints{Log: "first", Events: 9, Commands: 20}, types, false, 0},
		"dispatcher was reset":   {store.Checkpoints{Log: "first", Events: 10, Commands: 19}, types, false, 0},
		"a version reads a type": {s.from, []string{"order.cancelled", "order.placed"}, false, 0},
	} {
		if holds, pages := s.holds(test.now, test.types), len(s.since(test.now, test.types).pages); holds != test.holds || pages != test.pages {
			t.Errorf("%s: holds %t with %d pages, want %t with %d", name, holds, pages, test.holds, test.pages)
		}
	}
}
