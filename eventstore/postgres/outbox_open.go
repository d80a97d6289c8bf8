package postgres

import "sync"

// maxSelections bounds the memory of openRows.
const maxSelections = 1024

// openRows caches, for each query, the first position of the outbox rows that extend past its last page. A row covers
// the events of one append, so without this bound every read would search a whole block of 4,096 positions for such
// rows. A bound stays valid, because no row can appear at or below the safe head.
type openRows struct {
	mu     sync.Mutex
	bounds map[outboxSelection]openBound
}

// outboxSelection identifies the rows that a query selects on one timeline.
type outboxSelection struct {
	topic, key               string
	partition, lastPartition int
	timelineStart            int64
}

// openBound states that every row with a position above through begins at from or later.
type openBound struct{ through, from int64 }

// from returns the lowest first position of a row that reaches past after, or 0 if it is unknown.
func (o *openRows) from(s outboxSelection, after int64) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if b := o.bounds[s]; b.through <= after {
		return b.from
	}
	return 0
}

func (o *openRows) remember(s outboxSelection, b openBound) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.bounds == nil || len(o.bounds) >= maxSelections {
		o.bounds = map[outboxSelection]openBound{}
	}
	o.bounds[s] = b
}
