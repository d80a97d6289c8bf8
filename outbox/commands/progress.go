package commands

import (
	"context"
	"math"
	"sync"

	"github.com/daybook-go/daybook/internal/safetext"
)

// Progress reports the progress of the command that is being handled under ctx. fraction is clamped to the range 0 to
// 1, and note is truncated to 1,000 bytes. Watchers of the operation see the latest values within about 100 ms.
//
// Progress only writes to memory, so it is cheap to call. It does nothing unless a [Dispatcher] is running the command.
func Progress(ctx context.Context, fraction float64, note string) {
	p, ok := ctx.Value(progressKey{}).(*progress)
	if !ok {
		return
	}
	if math.IsNaN(fraction) {
		fraction = 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fraction, p.note, p.changed = min(max(fraction, 0), 1), safetext.Truncate(note, maxNote), true
}

// progressKey is the context key of a *progress. The pointer must travel in the context, because the bus and its
// middleware lie between the dispatcher and the user's handler.
type progressKey struct{}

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

// last returns the latest values.
func (p *progress) last() (fraction float64, note string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fraction, p.note
}
