package window

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// changes is the result of a run. No row is in both put and removed.
type changes[S any] struct {
	put, removed []Row[S]
	late         []LateEvent
}

type rowID struct {
	key   string
	start int64
}

func (a rowID) compare(b rowID) int {
	return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.start, b.start))
}

// entry is a row in memory.
type entry[S any] struct {
	Row[S]
	settle          func(*S) error
	stored, changed bool
	live            bool // an event that was not moved has changed the row since it last fired
}

func (e *entry[S]) id() rowID { return rowID{e.Key, e.Start.UnixMicro()} }

// engine folds items into rows in memory.
type engine[S any] struct {
	*spec[S]
	clock   *clock
	fire    func(Row[S]) error // may be nil
	wanted  func(rowID) bool   // restricts a recount; nil selects all
	rows    map[rowID]*entry[S]
	byKey   map[string][]*entry[S] // sessions, sorted by start
	spans   []span                 // reused between items
	changes changes[S]
	moved   bool // the current item is moved; see [spec.isMoved]
}

func (s *spec[S]) newEngine(c *clock) *engine[S] {
	return &engine[S]{spec: s, clock: c, rows: map[rowID]*entry[S]{}, byKey: map[string][]*entry[S]{}}
}

// probes returns the distinct pairs of key and time that locate the stored rows that items can change. The time is a
// window's start. For sessions it is an upper bound: only the key's last two sessions that start before it can overlap
// the event.
func (s *spec[S]) probes(items []item[S]) (keys []string, times []time.Time) {
	seen := map[rowID]bool{}
	var spans []span
	for i := range items {
		it := &items[i]
		if it.fold == nil {
			continue
		}
		spans = s.Windows.assign(spans[:0], it.at)
		for _, w := range spans {
			id := rowID{it.key, w.start}
			if s.sessions {
				id.start = w.end
			}
			if !seen[id] {
				seen[id] = true
				keys, times = append(keys, id.key), append(times, timeAt(id.start))
			}
		}
	}
	return keys, times
}

// run applies items to c and to the stored rows that probes located, which may include duplicates and unrelated rows.
// The error is a [*consumer.EventError]; c is then invalid.
//
// A row that is due fires just before it changes. The caller fires the remaining ones and handles flush items. A row
// has the same value either way, so its firings do not depend on batch boundaries.
func (s *spec[S]) run(c *clock, stored []Row[S], items []item[S], fire func(Row[S]) error) (changes[S], error) {
	g := s.newEngine(c)
	g.fire = fire
	s.warnAbout(items)
	c.Origins.forgetThrough(c.Watermark)
	for _, row := range stored {
		if e := (&entry[S]{Row: row, stored: true}); g.rows[e.id()] == nil {
			e.live = row.Status == Open && c.Origins.isLive(row.Key, row.Start)
			g.insert(e)
		}
	}
	for i := range items {
		if err := g.step(&items[i]); err != nil {
			return changes[S]{}, &consumer.EventError{Index: items[i].index, Err: err}
		}
	}
	g.changes.put = make([]Row[S], 0, len(g.rows))
	for _, e := range g.sorted() {
		if e.changed {
			if fire == nil || g.moved && !e.live { // saves the caller a second write
				g.markIfDue(e)
			}
			if e.Status == Open {
				c.Origins.set(e.Key, e.Start, e.End, e.live)
			}
			g.changes.put = append(g.changes.put, e.Row)
		}
	}
	return g.changes, nil
}

func (g *engine[S]) step(it *item[S]) error {
	g.moved = g.isMoved(it.event)
	switch {
	case it.invalid != "":
		g.reject(it, it.invalid, 0)
	case it.advance:
		g.observe(g.clock, it)
	case it.fold != nil:
		g.observe(g.clock, it)
		return g.add(it)
	}
	return nil
}

// add folds an item into those of its windows that are not frozen.
func (g *engine[S]) add(it *item[S]) (err error) {
	defer consumer.Recover(&err, "window: ", "folding the event")
	missed := 0
	g.spans = g.Windows.assign(g.spans[:0], it.at)
	for _, w := range g.spans {
		if g.wanted != nil && !g.wanted(rowID{it.key, w.start}) {
			continue
		}
		e, err := g.open(it.key, w)
		if err != nil {
			return err
		}
		if e == nil {
			missed++
		} else if err := g.update(e, it); err != nil {
			return err
		}
	}
	if missed > 0 {
		g.reject(it, reasonLate, missed)
	}
	return nil
}

// open returns the row for window w, ready to change, or nil if it is frozen.
func (g *engine[S]) open(key string, w span) (*entry[S], error) {
	if g.sessions {
		if overlapping := g.overlapping(key, w); len(overlapping) > 0 {
			return g.merge(overlapping, w)
		}
	}
	if g.frozen(w.end) {
		return nil, nil
	}
	if e := g.rows[rowID{key, w.start}]; e != nil {
		return e, g.fireIfDue(e)
	}
	e := &entry[S]{Row: Row[S]{Key: key, Start: timeAt(w.start), End: timeAt(w.end)}}
	g.insert(e)
	return e, nil
}

// frozen reports whether a window no longer changes.
func (g *engine[S]) frozen(end int64) bool { return g.Late == Freeze && g.closed(end) }

// closed reports whether a window no longer fires.
func (g *engine[S]) closed(end int64) bool {
	past := g.clock.Watermark - end
	return past >= 0 && (g.Lateness == 0 || past > g.Lateness.Microseconds())
}

func (g *engine[S]) update(e *entry[S], it *item[S]) (err error) {
	if e.Value, err = it.fold(e.Value, it.part); err != nil {
		return err
	}
	if g.settler != nil {
		if e.settle == nil {
			e.settle = g.settler()
		}
		if err := e.settle(&e.Value); err != nil {
			return err
		}
	}
	e.live = !g.moved || e.live && e.Status == Open
	e.Status, e.changed = Open, true
	if g.closed(e.End.UnixMicro()) {
		if e.Status = Final; e.Firings > 0 {
			e.Status = Corrected
		}
	}
	return g.fireIfDue(e)
}

func (g *engine[S]) fireIfDue(e *entry[S]) error {
	if g.markIfDue(e) && g.fire != nil && (e.live || !g.moved) {
		return g.fire(e.Row)
	}
	return nil
}

func (g *engine[S]) markIfDue(e *entry[S]) bool {
	due := e.Status == Open && g.clock.Watermark >= e.End.UnixMicro()
	if due {
		e.markFired()
	}
	return due
}

func (r *Row[S]) markFired() {
	r.Status = Final
	if r.Firings++; r.Firings > 1 {
		r.Status = Corrected
	}
}

func (g *engine[S]) reject(it *item[S], reason string, missed int) {
	late := LateEvent{
		Position: it.event.Position.Ordinal(), ID: it.id, Stream: it.event.ShortStream().String(), Type: it.event.Type,
		Key: it.key, At: timeAt(it.at), Missed: missed, Reason: reason,
	}
	if g.clock.Watermark > 0 {
		late.Watermark = timeAt(g.clock.Watermark)
	}
	g.changes.late = append(g.changes.late, late)
}

func (g *engine[S]) insert(e *entry[S]) {
	g.rows[e.id()] = e
	if g.sessions {
		g.byKey[e.Key] = slices.Insert(g.byKey[e.Key], g.sessionIndex(e.id()), e)
	}
}

func (g *engine[S]) sorted() []*entry[S] {
	all := slices.AppendSeq(make([]*entry[S], 0, len(g.rows)), maps.Values(g.rows))
	slices.SortFunc(all, func(a, b *entry[S]) int { return a.id().compare(b.id()) })
	return all
}

// sessionIndex returns how many sessions of the key start before id.
func (g *engine[S]) sessionIndex(id rowID) int {
	i, _ := slices.BinarySearchFunc(g.byKey[id.key], id.start, func(e *entry[S], start int64) int {
		return cmp.Compare(e.Start.UnixMicro(), start)
	})
	return i
}

// overlapping returns the key's sessions that overlap w. There are at most two, because none is shorter than w.
func (g *engine[S]) overlapping(key string, w span) []*entry[S] {
	before := g.byKey[key][:g.sessionIndex(rowID{key, w.end})]
	i := len(before)
	for i > 0 && before[i-1].End.UnixMicro() > w.start {
		i--
	}
	return before[i:]
}

// merge returns one session that covers w and the sessions overlapping it, or nil if one of those is frozen.
func (g *engine[S]) merge(overlapping []*entry[S], w span) (_ *entry[S], err error) {
	first, last := overlapping[0], overlapping[len(overlapping)-1]
	if g.frozen(first.End.UnixMicro()) {
		return nil, nil
	}
	for _, e := range overlapping {
		if err := g.fireIfDue(e); err != nil {
			return nil, err
		}
	}
	if last != first {
		if first.Value, err = g.Merge(first.Value, last.Value); err != nil {
			return nil, err
		}
		if last.live && last.Status == Open {
			first.live = true
			first.Status = Open
		}
		first.Firings, first.settle = max(first.Firings, last.Firings), nil
		g.removeSession(last)
	}
	if w.start < first.Start.UnixMicro() { // the start is part of the primary key
		g.removeSession(first)
		first.Start, first.stored = timeAt(w.start), false
		g.insert(first)
	}
	first.End = timeAt(max(w.end, last.End.UnixMicro()))
	return first, nil
}

func (g *engine[S]) removeSession(e *entry[S]) {
	i := g.sessionIndex(e.id())
	g.byKey[e.Key] = slices.Delete(g.byKey[e.Key], i, i+1)
	delete(g.rows, e.id())
	if e.stored {
		g.changes.removed = append(g.changes.removed, e.Row)
	}
}
