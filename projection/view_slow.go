package projection

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/projection/wire"
)

// Some collections allow no shortcut, so each fold of their row takes longer as they grow. A view reports that once a
// batch of slowSteps folds has taken slowFold for each, and has a row of slowRow bytes.
const (
	slowSteps = 32
	slowFold  = time.Millisecond
	slowRow   = 32 << 10
)

// warnIfSlow is called after the folds of a batch.
func (p *viewPlan) warnIfSlow(took time.Duration) {
	c := p.c
	if c.exact || len(p.steps) < slowSteps || took < time.Duration(len(p.steps))*slowFold || c.warnedOfSlowRow.Load() {
		return
	}
	isLarge := func(r row) bool { return r.lastEvent > 0 && wire.HeapSize(valueAt(r.state)) > slowRow }
	if slices.ContainsFunc(p.rows, isLarge) && !c.warnedOfSlowRow.Swap(true) {
		cmp.Or(c.logger.Load(), slog.Default()).Warn("projection: the folds of a large row are slow, and may get slower as it grows",
			"view", c.view.name, "per_event", took/time.Duration(len(p.steps)), "remedy", "give the elements of its lists and maps rows of their own")
	}
}
