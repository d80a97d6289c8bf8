package streamread

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// hintBytes limits the estimated memory of a store's hints.
	hintBytes = 16 << 20
	// hintedPartitions limits the table partitions per round trip, because the server holds their locks until its end.
	hintedPartitions = 2 * blockPartitions
	// densePartitions is the number of a block's table partitions from which one query over the block is faster than a
	// query for each.
	densePartitions = blockPartitions / 2
)

// hint is the first known event of a stream in a table partition.
type hint struct{ version, position int64 }

// Hints remembers the table partitions in which reads have found the events of a stream, so that later reads need not
// probe the others. It holds only streams that span several partitions. A missing or wrong hint makes a read slower,
// but never changes its result. The zero value is ready for use. It is safe for concurrent use.
type Hints struct {
	mu    sync.Mutex
	lru   *simplelru.LRU[string, []hint] // each list is sorted by version, and never modified
	bytes int
}

func hintSize(stream string, list []hint) int { return 200 + len(stream) + 16*cap(list) }

func (h *Hints) get(stream string) (list []hint) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lru != nil {
		list, _ = h.lru.Get(stream)
	}
	return list
}

func (h *Hints) put(stream string, list []hint) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lru == nil { // NewLRU cannot fail for this size
		h.lru, _ = simplelru.NewLRU(math.MaxInt, func(stream string, list []hint) { h.bytes -= hintSize(stream, list) })
	}
	if h.lru.Remove(stream); len(list) < 2 {
		return
	}
	h.lru.Add(stream, list)
	for h.bytes += hintSize(stream, list); h.bytes > hintBytes; {
		h.lru.RemoveOldest()
	}
}

// hintsUpTo returns the number of hints whose version is at most v.
func (c *Cursor) hintsUpTo(v int64) int {
	if i := slices.IndexFunc(c.hints, func(h hint) bool { return h.version > v }); i >= 0 {
		return i
	}
	return len(c.hints)
}

// remember replaces the hints for the versions of a page with the places where the page found them.
func (c *Cursor) remember(p *page) {
	if len(p.hints) == 0 {
		return
	}
	merged := slices.Concat(c.hints[:c.hintsUpTo(p.from-1)], p.hints, c.hints[c.hintsUpTo(c.from-1):])
	merged = slices.CompactFunc(merged, func(a, b hint) bool { return c.layout.indexOf(a.position) == c.layout.indexOf(b.position) })
	if !slices.Equal(merged, c.hints) {
		if len(merged) > 1 || len(c.hints) > 1 {
			c.layout.hints.put(c.stream, merged)
		}
		c.hints = merged
	}
}

// readHinted fetches a page from the hinted table partitions in one round trip. It accepts events only while their
// versions are consecutive. If they end before the stream does, the cursor searches for the rest as it does without
// hints.
func (c *Cursor) readHinted(ctx context.Context, db pgsql.DB) error {
	l, p, b := c.layout, c.newPage(), &pgx.Batch{}
	var head int64
	b.Queue(l.sql.Head, c.stream).QueryRow(func(row pgx.Row) error {
		if err := row.Scan(&head, nil, nil); !errors.Is(err, pgx.ErrNoRows) {
			return err
		}
		return nil
	})
	// All queries have the same range of versions, so together they keep the limits of one page.
	to := c.from + min(c.to-c.from, int64(p.limit)-1)
	rest := c.hints[c.hintsUpTo(c.from)-1 : c.hintsUpTo(to)]
	for partitions := 0; len(rest) > 0; {
		i, inBlock := l.indexOf(rest[0].position), 1
		for inBlock < len(rest) && l.indexOf(rest[inBlock].position)/blockPartitions == i/blockPartitions {
			inBlock++
		}
		queries, used, locked := l.single[i], 1, 1
		if inBlock >= densePartitions {
			queries, used, locked = l.block[i/blockPartitions], inBlock, blockPartitions
		}
		if partitions += locked; partitions > hintedPartitions {
			break
		}
		rest = rest[used:]
		b.Queue(c.choose(queries()), c.stream, c.from, to, p.limit).Query(func(rows pgx.Rows) error {
			_, err := c.scan(p, rows, math.MaxInt)
			return err
		})
	}
	if err := db.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	c.to = min(c.to, head) // see locate
	c.remember(p)
	if c.from > p.from {
		c.positionHint = 0
	}
	if p.capped != 0 && !p.gap {
		c.large, c.positionHint = true, p.capped
	}
	c.useHints = !c.large && (c.from > to || c.from > p.from && len(rest) > 0)
	return nil
}
