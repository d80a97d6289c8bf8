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

// noteMissed follows the chain in mode Latest, which does not wait for missing messages but reports them.
func (d *feed) noteMissed(it *item) {
	p, reached := it.Partition, d.reached[it.Partition]
	if it.Position.After(reached) {
		begun := d.in.cfg.StartAt == AtBeginning || !reached.IsZero()
		if begun && it.Previous.After(reached) && len(d.missed) < d.in.cfg.HoldAtMost {
			d.missed = append(d.missed, span{p, reached, it.Previous, it.since})
		}
		d.reached[p] = it.Position
		return
	}
	i := slices.IndexFunc(d.missed, func(s span) bool {
		return s.partition == p && it.Position.After(s.after) && !it.Position.After(s.upTo)
	})
	if i < 0 || it.Kind == outbox.KindHead {
		return
	}
	before, behind := d.missed[i], d.missed[i]
	before.upTo, behind.after = it.Previous, it.Position
	rest := slices.DeleteFunc([]span{before, behind}, func(s span) bool { return !s.upTo.After(s.after) })
	d.missed = slices.Replace(d.missed, i, i+1, rest...)
}

// reportMissed logs the spans that are older than Config.GapAfter, and forgets them. The oldest come first.
func (d *feed) reportMissed(now time.Time) {
	n := 0
	for n < len(d.missed) && now.Sub(d.missed[n].since) >= d.in.cfg.GapAfter {
		n++
	}
	if n == 0 {
		return
	}
	first := d.missed[0]
	d.in.state.log.Warn("inbox has missed messages; their entities are stale until their next version: check the broker's limits",
		"gaps", n, "partition", first.partition, "after", first.after, "up_to", first.upTo)
	d.missed = slices.Delete(d.missed, 0, n)
}
