package commands

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

// reportEvery is how often the progress of running commands is stored.
const reportEvery = 50 * time.Millisecond

// Progress reports the progress of the command that is being handled under ctx. fraction is clamped to the range 0 to
// 1, and note is truncated to 1,000 bytes. Watchers of the operation see the latest values within about 100 ms.
//
// Progress only writes to memory, so it is cheap to call. It does nothing unless a [Dispatcher] is running the command.
func Progress(ctx context.Context, fraction float64, note string) {
	p := handlingOf(ctx).progress
	if p == nil {
		return
	}
	if math.IsNaN(fraction) {
		fraction = 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fraction, p.note, p.changed = min(max(fraction, 0), 1), safetext.Truncate(note, maxNote), true
}

// handling is what a dispatcher shares with the handler of a command. It must travel in the context, because the bus and
// its middleware lie between the dispatcher and the user's handler.
type handling struct {
	progress *progress
	undone   undoStatus // zero unless the command is an undo
}

type handlingKey struct{}

// handlingOf returns the zero value unless a dispatcher runs a command under ctx.
func handlingOf(ctx context.Context) handling {
	h, _ := ctx.Value(handlingKey{}).(handling)
	return h
}

// progress holds the values of a handler's latest call of Progress.
type progress struct {
	mu       sync.Mutex
	fraction float64
	note     string
	changed  bool
}

// take returns the latest values, and reports whether they have changed since the previous call.
func (p *progress) take() (fraction float64, note string, changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed, p.changed = p.changed, false
	return p.fraction, p.note, changed
}

// markChanged makes take report a change again, after its values could not be stored.
func (p *progress) markChanged() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changed = true
}

func (p *progress) last() (fraction float64, note string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fraction, p.note
}

type progressReport struct {
	*entry
	fraction float64
	note     string
	changed  bool // the handler has reported new values
	age      time.Duration
}

// reportProgress stores the progress of the running commands that are claimed, or of the others, unless the time next is
// yet to come. Only the goroutine that commits their results may call it. It retries after a failure.
func (s *scheduler) reportProgress(ctx context.Context, claimed bool, next *time.Time) {
	if time.Now().Before(*next) {
		return
	}
	*next = time.Now().Add(reportEvery)
	var running []progressReport
	s.mu.Lock()
	for e := range s.running {
		if e.claimed() != claimed || e.decodeErr != nil {
			continue
		}
		r := progressReport{entry: e, age: time.Since(e.began)}
		if r.fraction, r.note, r.changed = e.progress.take(); r.changed || !e.reportedRunning && r.age >= reportEvery {
			running = append(running, r)
		}
	}
	s.mu.Unlock()
	if len(running) == 0 {
		return
	}
	err := s.sendBatch(ctx, s.db, func(b *pgx.Batch) { b.Queue(s.sql.progress, progressArgs(running)...) })
	if err != nil {
		s.log.Debug("dispatcher: storing progress failed", "error", err.Error())
	}
	for _, r := range running {
		if err == nil {
			r.reportedRunning = true
			notifyWatchers(r.entry)
		} else if r.changed {
			r.progress.markChanged()
		}
	}
}

func progressArgs(running []progressReport) []any {
	var ids, notes []string
	var fractions []float32
	var ages []float64
	for _, r := range running {
		ids, notes = append(ids, r.command.ID.String()), append(notes, r.note)
		fractions, ages = append(fractions, float32(r.fraction)), append(ages, r.age.Seconds())
	}
	return []any{ids, fractions, notes, ages}
}
