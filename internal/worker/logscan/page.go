package logscan

import (
	"context"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
)

// eventBytes estimates the memory of an event and its decoded payload, apart from the size of the stored one.
const eventBytes = 500

// Page is the result of one read: all events in (after, through] that have or replace one of its types.
type Page struct {
	number int // counts the reads of the scan
	began  time.Time
	after  int64
	types  []string
	shared bool // several riders may use it
	done   bool // Scan.mu guards it; the fields below do not change once it is set

	through int64
	events  []eventstore.RecordedEvent
	size    int
	full    bool

	payloads sync.Map // from an *eventstore.Catalog to a []atomic.Value, by event
}

func (p *Page) read(ctx context.Context, source Source, limit int) error {
	page, err := source.ReadPage(ctx, eventstore.PositionAt(p.after), eventstore.Filter{Types: p.types, PageBytes: pagesize.Bytes}, limit)
	if err != nil {
		return err
	}
	stored := 0
	for i := range page.Events {
		stored += pagesize.Of(&page.Events[i])
	}
	p.through = max(p.after, page.Through.Ordinal())
	p.events = page.Events
	p.size = stored + eventBytes*len(page.Events)
	p.full = len(page.Events) >= limit || stored >= pagesize.Bytes
	return nil
}

// Part is what one rider gets of a page.
type Part struct {
	eventstore.Page
	// Shared is set if other riders may have the same events. Nothing in them may then be changed, nor their order.
	Shared *Page
	// Last reports that the read has found no full page. The log ends there, or few of its events are selected.
	Last bool
}

// partFor returns the first events after a position that types selects. It copies them only if it leaves some out.
func (p *Page) partFor(after int64, types []string, limit int) Part {
	part := Part{Page: eventstore.Page{Events: p.events[p.search(after):], Through: eventstore.PositionAt(p.through)}, Last: !p.full}
	if p.shared {
		part.Shared = p
	}
	if !slices.Equal(types, p.types) {
		part.Events = selected(part.Events, types)
	}
	if len(part.Events) > limit {
		part.Events = part.Events[:limit]
		part.Through = part.Events[limit-1].Position
		part.Last = false
	}
	part.Events = slices.Clip(part.Events)
	return part
}

// search returns the index of the first event after a position.
func (p *Page) search(after int64) int {
	return sort.Search(len(p.events), func(i int) bool { return p.events[i].Position.Ordinal() > after })
}

func selected(events []eventstore.RecordedEvent, types []string) []eventstore.RecordedEvent {
	indexes := make([]int, 0, len(events))
	for i := range events {
		if upcast.Selects(types, events[i].Type, events[i].Metadata.Headers) {
			indexes = append(indexes, i)
		}
	}
	if len(indexes) == len(events) {
		return events
	}
	copies := make([]eventstore.RecordedEvent, len(indexes))
	for n, i := range indexes {
		copies[n] = events[i]
	}
	return copies
}

// Payloads finds the decoded payloads of a page. The zero value has none. It is not safe for concurrent use.
type Payloads struct {
	events []eventstore.RecordedEvent
	slots  []atomic.Value
}

// Payloads returns the payloads that riders have decoded with a catalog.
func (p *Page) Payloads(c *eventstore.Catalog) Payloads {
	slots, ok := p.payloads.Load(c)
	if !ok {
		slots, _ = p.payloads.LoadOrStore(c, make([]atomic.Value, len(p.events)))
	}
	return Payloads{p.events, slots.([]atomic.Value)}
}

// Slot returns the place for the payload at a position, or nil if the page has no such event. Positions must rise from
// call to call. Only a payload that no fold can change may be stored. Riders never wait for each other's decoding, so
// several may store the same one.
func (ps *Payloads) Slot(at eventstore.Position) *atomic.Value {
	for len(ps.events) > 0 && ps.events[0].Position.Before(at) {
		ps.events = ps.events[1:]
		ps.slots = ps.slots[1:]
	}
	if len(ps.events) == 0 || ps.events[0].Position != at {
		return nil
	}
	return &ps.slots[0]
}
