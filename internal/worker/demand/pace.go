package demand

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

const (
	// reachFor limits a demand for a position, which may never exist. Waiters repeat theirs.
	reachFor = 2 * repeatAfter
	// maxYield limits the extra pause of a saturated view on a quick tick.
	maxYield = 80 * time.Millisecond
)

// Pace holds the demands on one worker during one lease term. It uses [QuickTick] until it joins a [Board]. It is safe
// for concurrent use.
type Pace struct {
	consumer string
	board    atomic.Pointer[Board]

	mu             sync.Mutex
	left           bool
	endNeed        func() // set with board
	stored, wanted int64
	wantedUntil    time.Time
	attendedUntil  time.Time
	restsUntil     time.Time // the end of its latest pause on a long tick
	series         series
	batch          Batch
	changed        context.Context
	change         context.CancelFunc
}

// NewPace returns the pace of one of a consumer's workers. Call [Pace.Leave] at the end of the term.
func NewPace(consumer string) *Pace { return &Pace{consumer: consumer} }

// Join lets the worker hear the demands of a board. Only the first call has an effect.
func (p *Pace) Join(b *Board) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.left || !p.board.CompareAndSwap(nil, b) {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.paces == nil {
		b.paces = map[*Pace]struct{}{}
	}
	b.paces[p] = struct{}{}
	p.endNeed = b.Need.Hold()
}

// Board returns the board that the worker has joined, or nil.
func (p *Pace) Board() *Board { return p.board.Load() }

// Leave removes the worker from its board.
func (p *Pace) Leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.left = true
	if b := p.Board(); b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.paces, p)
		p.endNeed()
	}
}

// Reach asks the worker to store a position without a pause.
func (p *Pace) Reach(position int64) {
	if b := p.Board(); p.want(position) && b != nil && b.Expect != nil {
		b.Expect(position)
	}
}

// want reports whether the demand is new. A lower position does not extend the demand for a higher one.
func (p *Pace) want(position int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.series.note(position, now)
	standing := now.Before(p.wantedUntil)
	if position <= p.stored || standing && position < p.wanted {
		return false
	}
	p.wantedUntil = now.Add(reachFor)
	if standing && position == p.wanted {
		return false
	}
	p.wanted = position
	p.signal()
	return true
}

// Attend makes the worker use [QuickTick] for a time.
func (p *Pace) Attend(d time.Duration) {
	if d <= 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if !now.Before(p.attendedUntil) {
		p.signal()
	}
	if until := now.Add(d); until.After(p.attendedUntil) {
		p.attendedUntil = until
	}
}

// Changed returns a context that ends when work may have become due sooner, or a demand is met. Call it before asking
// what is due.
func (p *Pace) Changed() context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.changed == nil {
		p.changed, p.change = context.WithCancel(context.Background())
	}
	return p.changed
}

func (p *Pace) reconsider() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.signal()
}

// signal ends the context of [Pace.Changed]. The caller holds p.mu.
func (p *Pace) signal() {
	if p.changed != nil {
		p.change()
		p.changed = nil
	}
}

// SetStored records the worker's checkpoint.
func (p *Pace) SetStored(position int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stored < p.wanted && p.wanted <= position {
		p.signal()
	}
	p.stored = position
}

// Wanted reports whether somebody waits for a position beyond the worker's checkpoint.
func (p *Pace) Wanted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stored < p.wanted && time.Now().Before(p.wantedUntil)
}

// Tick returns the worker's present tick.
func (p *Pace) Tick() time.Duration {
	b := p.Board()
	if b == nil {
		return QuickTick
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Now().Before(p.attendedUntil) {
		return min(b.Tick(), QuickTick)
	}
	return b.Tick()
}

// CheckpointDue returns when to store progress that has no effects, given the time of the last checkpoint. The result
// is never zero.
func (p *Pace) CheckpointDue(last time.Time) time.Time {
	rest := p.Tick()
	if QuickTick < rest && rest < MaxRest && p.Board().Listening() {
		rest = min(restIntervals, MaxRest/rest) * rest
	}
	return p.due(last, rest)
}

// ReadersDue is [Pace.CheckpointDue] for a checkpoint that readers on a standby may wait for.
func (p *Pace) ReadersDue(last time.Time) time.Time {
	if b := p.Board(); b != nil && b.hasStandby.Load() {
		return p.due(last, p.Tick())
	}
	return p.CheckpointDue(last)
}

func (p *Pace) due(last time.Time, period time.Duration) time.Time {
	if last.IsZero() || p.Wanted() {
		return time.Now()
	}
	due := backoff.NextTick(last, period)
	p.NoteRest(due)
	return due
}

// NoteRest records that the worker puts off its progress until a time.
func (p *Pace) NoteRest(until time.Time) {
	if p.Tick() <= QuickTick {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if until.After(p.restsUntil) {
		p.restsUntil = until
	}
}

// Settle asks a worker that is about to stop for what it has put off. It waits for that until ctx ends, or for 200 ms. A
// long tick puts off more, so it waits for half a tick if that is longer.
func (p *Pace) Settle(ctx context.Context) {
	p.mu.Lock()
	rests := time.Since(p.restsUntil) < reachFor
	p.mu.Unlock()
	if !rests {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, max(reachFor, p.Board().Tick()/2))
	defer cancel()
	end := p.Board().Known()
	for ctx.Err() == nil {
		p.Reach(end)
		changed := p.Changed()
		if p.hasStored(end) {
			return
		}
		backoff.SleepOrWake(ctx, repeatAfter, changed.Done())
	}
}

func (p *Pace) hasStored(position int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return position <= p.stored
}

// Batch describes the last transaction of a view that has reached the end of its source.
type Batch struct {
	Began, Ended time.Time
	// Several reports that it had the events of more than one append.
	Several bool
}

// Collect lets the worker collect events after a batch, so that it applies them in fewer transactions.
func (p *Pace) Collect(after Batch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.batch = after
}

// CollectsUntil returns when the worker's next batch is due, unless it is [Pace.Wanted]. The result is zero if the worker
// does not collect events.
//
// On a quick tick it collects only while appends arrive faster than it commits, so a client that waits for each of its
// writes is never delayed. It then also pauses for as long as it has worked, which leaves time for the appends.
func (p *Pace) CollectsUntil() time.Time {
	tick := p.Tick()
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Now().Before(p.series.expectedUntil) {
		tick = min(tick, QuickTick)
	}
	switch last := p.batch; {
	case tick > QuickTick && !last.Began.IsZero():
		return backoff.NextTick(last.Began, tick)
	case last.Several:
		return backoff.NextTick(last.Ended.Add(min(last.Ended.Sub(last.Began), maxYield)), tick)
	}
	return time.Time{}
}

// Sleep returns at a time, when the worker is [Pace.Wanted], or when ctx ends.
func (p *Pace) Sleep(ctx context.Context, until time.Time) {
	for time.Now().Before(until) {
		changed := p.Changed()
		if p.Wanted() || !backoff.SleepOrWake(ctx, time.Until(until), changed.Done()) {
			return
		}
	}
}
