package saga_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

func TestEachKindOfSagaHasAnOutline(t *testing.T) {
	t.Parallel()
	for kind, d := range map[string]saga.Definition{"process": processWithGroup(), "flow": parcelDefinition, "after": cancelUnpaid} {
		parts, err := flow.PartsOf(d)
		o := parts.Outline
		if err != nil || o.Kind != kind || o.Saga != d.Name() || len(o.StartsOn) == 0 || len(o.Steps) < 2 {
			t.Errorf("%s: got %+v, %v", kind, o, err)
		}
		for _, s := range o.Steps {
			if s.Do == "" || s.Name != "finish" && !strings.Contains(d.Diagram(), s.Name) {
				t.Errorf("%s: the step %+v does nothing, or is not in the diagram", kind, s)
			}
		}
	}
}
