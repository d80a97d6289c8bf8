package logscan

import (
	"context"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// eventBytes estimates the memory of an event and its decoded payload, apart from the size of its cells.
const eventBytes = 100

// form says how to read a page.
type form struct {
	needs eventlog.Needs
	limit int
	// filtered makes the server select the types. That costs it more than to send a few events that nobody needs.
	filtered bool
}

// page is the result of one read: all events after a position, up to the end of its block, that have or replace one of its
// types.
type page struct {
	number int // counts the reads of the scan
	began  time.Time
	after  int64
	types  []string
	form
	shared bool // several riders may use it
	done   bool // Scan.mu guards it; block does not change once it is set

	block    *eventlog.Block // it is empty after an error
	payloads sync.Map        // from an *eventstore.Catalog to a []atomic.Value, by event
}

func (p *page) read(ctx context.Context, s *Scan) (err error) {
	filter := []string{}
	if p.filtered {
		filter = p.types
	}
	p.block, err = s.Source.ReadBlock(ctx, p.after, eventlog.Unbounded, filter, p.needs, p.limit)
	if err == nil && p.block.Personal && p.needs&eventlog.NeedsID == 0 {
		p.needs |= eventlog.NeedsID
		return p.read(ctx, s)
	}
	if err != nil {
		p.block = &eventlog.Block{}
	}
	return err
}

// next returns the form of the read that follows p.
func (p *page) next(batch int) form {
	b, f := p.block, p.form
	if f.needs = 0; b.Personal {
		f.needs = eventlog.NeedsID
	}
	if n := len(b.Positions); n > 0 { // the server also sends the events that do not fit, so the limit grows in steps
		f.limit = min(pageBatches*batch, 2*f.limit, 1+n*(pagesize.Bytes*3/4)/b.Size())
	}
	f.filtered = f.filtered || b.SizeOf(b.Select(p.after, p.types)) < b.Size()*7/8
	return f
}

func (p *page) size() int { return 2*p.block.Size() + eventBytes*len(p.block.Positions) }

// Part is what one rider gets of a page.
type Part struct {
	Block *eventlog.Block
	// Indexes selects the rider's events in the block. They are complete up to Through.
	Indexes []int32
	Through int64
	// Last reports that the read has found few events. The known log ends there, or few of its events are selected.
	Last bool

	page *page
}

// Upto returns the part of p up to a position.
func (p Part) Upto(position int64) Part {
	p.Indexes = p.Indexes[:sort.Search(len(p.Indexes), func(n int) bool { return p.Block.Positions[p.Indexes[n]] > position })]
	p.Through = position
	return p
}

// Cut returns the first n events of p, and the others. It must have more than n.
func (p Part) Cut(n int) (first, rest Part) {
	first, rest = p.Upto(p.Block.Positions[p.Indexes[n-1]]), p
	rest.Indexes = p.Indexes[n:]
	return first, rest
}

// Payloads returns a place for each event of the block, in which the riders with one catalog share its decoded payload. It
// is nil if there is only one rider. Only a payload that no fold can change may be stored. Riders never wait for each
// other's decoding, so several may store the same one.
func (p Part) Payloads(c *eventstore.Catalog) []atomic.Value {
	if !p.page.shared {
		return nil
	}
	slots, ok := p.page.payloads.Load(c)
	if !ok {
		slots, _ = p.page.payloads.LoadOrStore(c, make([]atomic.Value, len(p.Block.Positions)))
	}
	return slots.([]atomic.Value)
}
