package replaycheck

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// clockWatch exposes a fold that reads the clock coarsely, as with time.Now().Unix(). Two replays in a row would agree. If a
// state holds the current time and no event does, the next replay therefore waits until that value would change. Only the
// replay decides, so a wrong suspicion costs at most a second for each subject.
type clockWatch struct{ waited map[Subject]time.Duration }

func (c *clockWatch) awaitChange(ctx context.Context, h History, steps []step, began time.Time) {
	var texts []string
	for _, at := range []time.Time{began, time.Now()} {
		texts = append(texts, strconv.FormatInt(at.Unix(), 10), at.Format(time.TimeOnly), at.UTC().Format(time.TimeOnly))
	}
	var unit time.Duration
	for _, s := range steps {
		unit = max(unit, s.after.timeUnit(texts))
	}
	if unit <= c.waited[h.Subject] {
		return
	}
	for _, e := range slices.Concat(h.Earlier, h.Events) {
		if Capture(h.payloads(e)).timeUnit(texts) > 0 {
			unit = time.Millisecond
			break
		}
	}
	if c.waited == nil {
		c.waited = map[Subject]time.Duration{}
	}
	c.waited[h.Subject] = unit
	backoff.Sleep(ctx, unit)
}

// timeUnit returns 0 unless the image contains one of the texts, each of which names a second. It returns a millisecond
// if a fraction always follows, and otherwise a second.
func (i Image) timeUnit(seconds []string) (unit time.Duration) {
	for _, l := range i.leaves {
		line := l.path + " " + l.text
		for _, second := range seconds {
			_, rest, found := strings.Cut(line, second)
			if !found {
				continue
			}
			if strings.IndexAny(rest, ".0123456789") != 0 {
				return time.Second
			}
			unit = time.Millisecond
		}
	}
	return unit
}
