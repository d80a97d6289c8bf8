// Package logscan reads old events once for all views that a process builds.
//
// Each build is a [Rider]. The first rider that needs a part of the log reads it, with the event types and the
// columns of all riders, and the others get the same page. A rider that is a few pages ahead waits for the others, so that they stay together.
//
// # Invariants
//
//   - A rider gets only pages whose read began after it had joined, because earlier ones may lack what it needs. A
//     failover, an erasure and the removal of a tenant all end the lease terms of the builds, so no later term can fold
//     what was read before them.
//   - Nobody changes a page. A rider copies whatever it passes to code that could.
//   - Sharing only ever saves time. A rider reads for itself whatever the scan does not have.
//   - Nobody waits for a rider that is stalled, much slower or far behind, and the pages that it has missed are dropped.
package logscan

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

const (
	// lead is the number of pages by which a rider may be ahead of another.
	lead = 2
	// pageBatches is the most batches in a page. Large pages save statements.
	pageBatches = 4
	// maxBytes limits the pages that wait for a rider.
	maxBytes = 8 * pagesize.Bytes
	// patience is how long a rider may take for one page, or for its read, before the others go on without it.
	patience = 2 * time.Second
	// reach is the distance in positions up to which a rider waits for another to catch up.
	reach = 500_000
	// maxSlowdown is how many times slower than alone a rider may get by waiting.
	maxSlowdown = 4
)

// Source is a log that can be scanned.
type Source interface {
	// ReadBlock returns the first events in (after, upTo] that have or replace one of types, or all if there
	// are no types. It may end before the log does.
	ReadBlock(ctx context.Context, after, upTo int64, types []string, needs eventlog.Needs, limit int) (*eventlog.Block, error)
}

// Scan shares pages between its riders. It has no goroutine of its own, and is safe for concurrent use.
type Scan struct {
	Source Source
	// Batch is the number of events that a rider folds at a time.
	Batch int

	changed backoff.Signal // a rider has moved or left, or a read has ended

	mu      sync.Mutex
	riders  []*Rider
	pages   []*page // in the order in which their reads began
	reads   int     // that have begun
	reading average // the time of a read
	form    form    // of the next read
}

// Rider is the place of one build in a scan. One goroutine at a time may use it.
type Rider struct {
	scan   *Scan
	needs  eventlog.Needs
	types  []string
	joined int // Scan.reads at that time

	// Scan.mu guards these.
	at      int64       // it has all events up to this position
	trail   [lead]int64 // where it was for its last pages, the oldest first
	seen    time.Time   // when it last asked for a page, waited or got one
	working average     // the time between two calls of Next
}

// average is the mean of some durations. Each counts as at most patience, so that one long flush does not decide it.
type average struct {
	sum time.Duration
	n   int64
}

func (a *average) add(d time.Duration) {
	a.sum += min(d, patience)
	a.n++
}

func (a average) mean() time.Duration { return a.sum / time.Duration(max(a.n, 1)) }

// Join adds a rider that has the events up to a position, and selects some types. types must be sorted, and not empty.
func (s *Scan) Join(after int64, types []string, needs eventlog.Needs) *Rider {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := &Rider{scan: s, needs: needs, types: types, joined: s.reads, at: after, seen: time.Now()}
	s.riders = append(s.riders, r)
	return r
}

// Leave ends the rider.
func (r *Rider) Leave() {
	s := r.scan
	s.mu.Lock()
	defer s.mu.Unlock()
	s.riders = slices.DeleteFunc(s.riders, func(other *Rider) bool { return other == r })
	if len(s.riders) == 0 {
		s.form = form{}
	}
	s.tidy()
}

// Next returns the rider's first events after a position.
func (r *Rider) Next(ctx context.Context, after int64) (Part, error) {
	s := r.scan
	s.mu.Lock()
	r.working.add(time.Since(r.seen))
	r.at = after
	p, err := r.awaitPage(ctx)
	s.mu.Unlock()
	if err != nil {
		return Part{}, err
	}
	b := p.block
	part := Part{Block: b, Indexes: b.Select(after, r.types), Through: b.Through, page: p}
	part.Last = len(b.Positions) < min(p.limit, s.Batch) && b.Size() < pagesize.Bytes

	s.mu.Lock()
	defer s.mu.Unlock()
	copy(r.trail[:], r.trail[1:])
	r.trail[lead-1] = r.at
	r.at = part.Through
	r.seen = time.Now()
	s.tidy()
	return part, nil
}

// awaitPage returns a page that continues after r.at. The caller holds Scan.mu, which is released meanwhile.
func (r *Rider) awaitPage(ctx context.Context) (*page, error) {
	s := r.scan
	for ctx.Err() == nil {
		r.seen = time.Now()
		if i := slices.IndexFunc(s.pages, r.continuesIn); i >= 0 {
			return s.pages[i], nil
		}
		if !slices.ContainsFunc(s.pages, r.expects) && !slices.ContainsFunc(s.riders, r.waitsFor) {
			return r.read(ctx)
		}
		changed := s.changed.After(s.changed.Generation())
		s.mu.Unlock()
		backoff.SleepOrWake(ctx, patience/4, changed)
		s.mu.Lock()
	}
	return nil, ctx.Err()
}

func (r *Rider) mayUse(p *page) bool { return p.number > r.joined }

// wants reports whether p has, or may get, events that the rider has yet to take.
func (r *Rider) wants(p *page) bool { return r.mayUse(p) && (!p.done || r.at < p.block.Through) }

func (r *Rider) continuesIn(p *page) bool { return p.done && r.wants(p) && p.after <= r.at }

// expects reports whether another rider is reading the next page.
func (r *Rider) expects(p *page) bool {
	return !p.done && r.mayUse(p) && p.after == r.at && time.Since(p.began) < patience
}

// waitsFor reports whether the rider must let another catch up before it reads on. The last rider never waits.
func (r *Rider) waitsFor(other *Rider) bool {
	return other.at < r.trail[0] && r.at-other.at <= reach && time.Since(other.seen) < patience &&
		other.working.mean() <= maxSlowdown*(r.working.mean()+r.scan.reading.mean())
}

// read reads the next page for all riders. If that fails, each of the others tries for itself. The caller holds Scan.mu,
// which is released meanwhile.
func (r *Rider) read(ctx context.Context) (*page, error) {
	s := r.scan
	s.reads++
	p := &page{number: s.reads, began: time.Now(), after: r.at, form: s.form, shared: len(s.riders) > 1}
	p.limit = cmp.Or(p.limit, s.Batch)
	for _, each := range s.riders {
		p.types = append(p.types, each.types...)
		p.needs |= each.needs
	}
	slices.Sort(p.types)
	p.types = slices.Compact(p.types)
	s.pages = append(s.pages, p)

	s.mu.Unlock()
	err := p.read(ctx, s)
	next := p.next(s.Batch)
	s.mu.Lock()

	p.done = true // after an error it is empty, so that nobody needs it
	s.form = next
	s.reading.add(time.Since(p.began))
	s.tidy()
	return p, err
}

// tidy drops the pages that nobody needs, and then the oldest ones beyond maxBytes. It wakes the waiting riders.
func (s *Scan) tidy() {
	size := 0
	for i, p := range slices.Backward(s.pages) {
		if !p.done {
			continue
		}
		if needed := slices.ContainsFunc(s.riders, func(r *Rider) bool { return r.wants(p) }); needed && size < maxBytes {
			size += p.size()
		} else {
			s.pages = slices.Delete(s.pages, i, i+1)
		}
	}
	s.changed.Broadcast()
}
