package streamread

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// chunkEvents is the number of events that a fold receives at a time while the server sends the rest of a page.
	chunkEvents = 32
	// foldHold is how long such a fold may hold the connection. The rest of the page is then read in the background.
	foldHold = 2 * time.Millisecond
)

// Source is where a cursor gets its pages.
type Source struct {
	DB pgsql.DB
	// Pooled is set if DB is not the caller's transaction, so a fold may run while a query is open.
	Pooled bool
	// Retry reports whether a failed query should be sent once more. It may be nil.
	Retry func(error) bool
	// Sharing is nil if folds cannot share round trips on DB.
	Sharing *Sharing
}

// pageBuffers are reused between reads, which yield copies of the events.
var pageBuffers = sync.Pool{New: func() any { return new([]eventstore.RecordedEvent) }}

// Each yields the cursor's Page and the events after it. It returns an error instead of yielding it. It holds no
// connection while it yields, except for a fold, and then for at most foldHold.
func (c Cursor) Each(ctx context.Context, src Source, yield func(eventstore.RecordedEvent, error) bool) error {
	buffer := pageBuffers.Get().(*[]eventstore.RecordedEvent)
	c.Page = append(*buffer, c.Page...)
	defer func() {
		c.clearPage()
		*buffer = c.Page
		pageBuffers.Put(buffer)
	}()
	stopped := false
	emit := func(events []eventstore.RecordedEvent) bool {
		for i := 0; i < len(events) && !stopped; i++ {
			stopped = !yield(events[i], nil)
		}
		return !stopped
	}
	var unchecked seams
	for emit(c.Page) && !c.Done() {
		c.clearPage()
		before := c.last
		c.resumedAt = 0
		err := c.next(ctx, src, emit)
		if err != nil && !stopped && src.Retry != nil && src.Retry(err) {
			err = c.next(ctx, src, emit)
		}
		if err == nil && !stopped {
			unchecked.add(before, c.resumedAt)
			err = c.checkSeams(ctx, src.DB, &unchecked)
		}
		if err != nil && !stopped {
			return err
		}
	}
	return nil
}

// next fetches more events, possibly none. It may pass the first of them to emit, and appends the others to Page.
func (c *Cursor) next(ctx context.Context, src Source, emit func([]eventstore.RecordedEvent) bool) error {
	switch {
	case c.Done():
		return nil
	case c.missing:
		return c.explainMissing(ctx, src.DB)
	case c.period && c.layout.HasFewPartitions():
		b := &pgx.Batch{}
		c.Queue(b)
		return src.DB.SendBatch(ctx, b).Close()
	case c.useHints && c.hints[0].version <= c.from && c.queries.Capped == "":
		return c.readHinted(ctx, src.DB)
	case c.queries.Capped == "":
		if err := c.locate(ctx, src.DB); err != nil || c.Done() {
			return err
		}
	}
	release := func() {}
	if c.fold && src.Sharing != nil && c.layout.HasFewPartitions() {
		fetched, slot, err := src.Sharing.read(ctx, src.DB, c)
		if fetched || err != nil {
			return err
		}
		if slot != nil {
			release = sync.OnceFunc(slot)
			defer release()
		}
	}
	rows, err := src.DB.Query(ctx, c.choose(c.queries), c.stream, c.from, c.to, c.limit())
	switch {
	case err != nil:
		return err
	case c.fold && src.Pooled:
		return c.foldWhileReading(rows, release, emit)
	}
	return c.collect(rows)
}

// foldWhileReading is like collect, but emits the events of a long page while the server is still sending it. It calls
// release when it has freed the connection.
func (c *Cursor) foldWhileReading(rows pgx.Rows, release func(), emit func([]eventstore.RecordedEvent) bool) (err error) {
	var mu sync.Mutex // guards c, rows and err against the timer
	p, ended := c.newPage(), false
	read := func(n int) {
		if ended {
			return
		}
		if ended, err = c.scan(p, rows, n); ended {
			release()
			if err == nil {
				c.advance(p)
			}
		}
	}
	mu.Lock()
	defer func() {
		ended = true
		rows.Close()
		mu.Unlock()
	}()
	if read(chunkEvents); ended {
		return err
	}
	defer time.AfterFunc(foldHold, func() {
		mu.Lock()
		defer mu.Unlock()
		read(math.MaxInt)
	}).Stop()
	emitUnlocked := func(chunk []eventstore.RecordedEvent) bool {
		mu.Unlock()
		defer mu.Lock()
		return emit(chunk)
	}
	for !ended {
		n := len(c.Page)
		if !emitUnlocked(c.Page) {
			return nil
		}
		c.Page = slices.Delete(c.Page, 0, n)
		read(chunkEvents)
	}
	return err
}
