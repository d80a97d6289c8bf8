package consumer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// abandoned tracks handlers that ignore the end of their context. A consumer stops when it exceeds the limit.
type abandoned struct {
	service.Guard[call]
	limit int
}

// processAbandoned is shared by all consumers, because leaked goroutines burden the whole process.
var processAbandoned = &abandoned{limit: 64}

// call identifies one run of a worker's handlers.
type call struct {
	w      *Worker
	events []eventstore.RecordedEvent
}

func (c call) String() string {
	first := c.events[0]
	if n := len(c.events); n > 1 {
		return fmt.Sprintf("one of %d events from %q at position %s on", n, first.Type, first.Position)
	}
	return fmt.Sprintf("%q at position %s", first.Type, first.Position)
}

// describeHung describes the worker's abandoned handlers. It is empty if there are none.
func (w *Worker) describeHung() string {
	return service.DescribeHung(slices.DeleteFunc(w.cfg.calls.Hung(), func(h *service.Hung[call]) bool { return h.Label.w != w }))
}

// hangsAt reports whether an abandoned handler of this consumer still runs for the single event at a position.
func (w *Worker) hangsAt(at eventstore.Position) bool {
	return slices.ContainsFunc(w.cfg.calls.Hung(), func(h *service.Hung[call]) bool {
		return h.Label.w.spec.Ref == w.spec.Ref && len(h.Label.events) == 1 && h.Label.events[0].Position == at
	})
}

// summarize names the consumers and event types with the most abandoned handlers.
func summarize(hung []*service.Hung[call]) string {
	const maxNamed = 5
	count := map[string]int{}
	for _, h := range hung {
		count[fmt.Sprintf("%s for %q", h.Label.w.spec.Ref, h.Label.events[0].Type)]++
	}
	names := slices.SortedFunc(maps.Keys(count), func(a, b string) int { return cmp.Or(count[b]-count[a], cmp.Compare(a, b)) })
	for i, name := range names {
		names[i] = fmt.Sprintf("%d of %s", count[name], name)
	}
	if len(names) > maxNamed {
		names = append(names[:maxNamed], fmt.Sprintf("%d more", len(names)-maxNamed))
	}
	return fmt.Sprintf("%d handlers ignore the end of their context and still run: %s", len(hung), strings.Join(names, ", "))
}
