package inbox

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
)

// span is a range of one partition's positions whose messages have not arrived.
type span struct {
	partition   int
	after, upTo eventstore.Position
	since       time.Time
}

// trackMissed records the ranges of missing messages in mode Latest, which reports them instead of waiting. A late
// message splits the range that contains it.
func (f *feed) trackMissed(it *item) {
	p, reached := it.Partition, f.reached[it.Partition]
	if it.Position.After(reached) {
		started := f.in.cfg.StartAt == AtBeginning || !reached.IsZero()
		if started && it.Previous.After(reached) && len(f.missed) < f.in.cfg.HoldAtMost {
			f.missed = append(f.missed, span{p, reached, it.Previous, it.since})
		}
		f.reached[p] = it.Position
		return
	}
	i := slices.IndexFunc(f.missed, func(s span) bool {
		return s.partition == p && it.Position.After(s.after) && !it.Position.After(s.upTo)
	})
	if i < 0 || it.Kind == outbox.KindHead {
		return
	}
	before, behind := f.missed[i], f.missed[i]
	before.upTo, behind.after = it.Previous, it.Position
	rest := slices.DeleteFunc([]span{before, behind}, func(s span) bool { return !s.upTo.After(s.after) })
	f.missed = slices.Replace(f.missed, i, i+1, rest...)
}

// reportMissed logs and removes the spans that are older than Config.GapAfter.
func (f *feed) reportMissed(now time.Time) {
	n := 0
	for n < len(f.missed) && now.Sub(f.missed[n].since) >= f.in.cfg.GapAfter {
		n++
	}
	if n == 0 {
		return
	}
	first := f.missed[0]
	f.in.state.log.Warn("inbox has missed messages; their entities are stale until their next version: check the broker's limits",
		"gaps", n, "partition", first.partition, "after", first.after, "up_to", first.upTo)
	f.missed = slices.Delete(f.missed, 0, n)
}
