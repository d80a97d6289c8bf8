package window

import (
	"cmp"
	"slices"
)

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

// merge returns one session that covers w and the sessions overlapping it, or nil if one of those is closed.
func (g *engine[S]) merge(overlapping []*entry[S], w span) (_ *entry[S], err error) {
	first, last := overlapping[0], overlapping[len(overlapping)-1]
	if g.closed(first.End.UnixMicro()) {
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
