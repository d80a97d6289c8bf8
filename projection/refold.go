package projection

import (
	"hash/maphash"
	"maps"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/projection/wire"
)

// refoldedRows holds the rows that a repair or a rebuild with a scope recomputes. It implements [viewcheck.Part].
type refoldedRows struct {
	c        *compiled
	seed     maphash.Seed
	from, to uint64 // the range of key hashes
	limit    int    // in bytes

	sizes   map[rowKey]int // estimated bytes; it also has the keys without a row
	size    int            // sum of sizes
	rows    map[rowKey]any // each is a *S
	changed bool
}

func (c *compiled) newPart(seed maphash.Seed, from, to uint64, limit int) *refoldedRows {
	return &refoldedRows{c: c, seed: seed, from: from, to: to, limit: limit, sizes: map[rowKey]int{}, rows: map[rowKey]any{}}
}

func (r *refoldedRows) End() uint64   { return r.to }
func (r *refoldedRows) Len() int      { return len(r.sizes) }
func (r *refoldedRows) Changed() bool { return r.changed }

func (r *refoldedRows) inRange(k rowKey) bool {
	hash := maphash.Comparable(r.seed, k) % viewcheck.Hashes
	return r.from <= hash && hash < r.to
}

func (r *refoldedRows) add(k rowKey) {
	if _, added := r.sizes[k]; !added && r.inRange(k) {
		r.measure(k)
	}
}

func (r *refoldedRows) measure(k rowKey) {
	const mapOverhead = 2 // a map has unused slots
	size := mapOverhead*int(2*reflect.TypeFor[rowKey]().Size()+reflect.TypeFor[any]().Size()) + k.heapSize()
	if state, ok := r.rows[k]; ok {
		size += int(valueAt(state).Type().Size()) + wire.Compact(valueAt(state))
	}
	r.size += size - r.sizes[k]
	r.sizes[k] = size
}

func (r *refoldedRows) remove(k rowKey) {
	r.size -= r.sizes[k]
	delete(r.sizes, k)
	delete(r.rows, k)
}

// fit halves the range until its rows fit into the limit, or only one is left.
func (r *refoldedRows) fit() {
	for r.size > r.limit && len(r.sizes) > 1 && r.to-r.from > 1 {
		r.to -= (r.to - r.from) / 2
		for k := range r.sizes {
			if !r.inRange(k) {
				r.remove(k)
			}
		}
	}
}

func (r *refoldedRows) AddKeys(rows pgx.Rows) error {
	cells, targets := r.c.table.Keys.Cells()
	_, err := pgx.ForEachRow(rows, targets, func() error {
		key, err := r.c.restoreKey(cells)
		r.add(key)
		r.fit()
		return err
	})
	return err
}

func (r *refoldedRows) AddKeysOf(events []eventstore.RecordedEvent) error {
	p, err := r.c.plan(events)
	if err != nil {
		return atEvent(events, err)
	}
	for _, k := range p.keys {
		r.add(k)
	}
	r.fit()
	return nil
}

func (r *refoldedRows) Fold(events []eventstore.RecordedEvent, addKeys bool) error {
	changed := map[rowKey]bool{}
	err := r.c.replay(events, r.rows, func(k rowKey, _ *eventstore.RecordedEvent) bool {
		if addKeys {
			r.add(k)
		}
		_, added := r.sizes[k]
		if added {
			changed[k] = true
		}
		return added
	})
	for k := range changed {
		r.changed = true
		r.measure(k)
	}
	r.fit()
	return err
}

func (r *refoldedRows) Take(n int) viewcheck.Part {
	chunk := r.c.newPart(r.seed, 0, 0, 0) // its range is empty, so it never drops a key
	chunk.changed = r.changed
	for k, size := range r.sizes {
		if len(chunk.sizes) == n || chunk.size >= flushBytes {
			break
		}
		chunk.sizes[k] = size
		chunk.size += size
		if state, ok := r.rows[k]; ok {
			chunk.rows[k] = state
		}
		r.remove(k)
	}
	return chunk
}

// plan returns a plan that has the keys and rows, in which every key may be stored. The plan shares the states, and
// must not fold.
func (r *refoldedRows) plan() *viewPlan {
	p := &viewPlan{c: r.c, keys: slices.Collect(maps.Keys(r.sizes)), unread: true}
	for _, k := range p.keys {
		state, exists := r.rows[k]
		p.rows = append(p.rows, row{state: state, stored: true, gone: !exists || r.c.hides(state)})
	}
	return p
}

func (r *refoldedRows) Keys() (columns []any, locks []int64, err error) {
	p := r.plan()
	columns, _, err = r.c.table.Keys.Args(len(p.keys), p.keyAt)
	return columns, p.lockKeys(), err
}

func (r *refoldedRows) Write(b *pgx.Batch) error {
	p := r.plan()
	upserts, gone := p.changes()
	for _, i := range upserts {
		if r.c.exact {
			p.rows[i].lossy, _ = r.c.findLoss(p.rows[i].state) // the fold has returned any error
		}
	}
	return p.write(b, upserts, gone)
}
