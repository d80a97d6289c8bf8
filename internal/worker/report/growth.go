package report

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// A backlog grows once it has reached a new height in growthPeriods periods. Events can arrive in bursts, so it may
	// shrink in between, but not for as many periods in a row.
	growthPeriod  = 10 * time.Second
	growthPeriods = 3
	// growthExpiry ends the trend of a backlog that is no longer observed.
	growthExpiry = time.Minute

	maxTrends  = 10_000
	maxGrowing = 100 // in a row
)

// Backlog identifies the events of one tenant that a consumer applies beside those of the others.
type Backlog struct {
	Consumer string `json:"consumer"`
	Version  int    `json:"version"`
	Tenant   string `json:"tenant"`
	// Partition is the first that the backlog covers.
	Partition int `json:"partition"`
}

// trend describes a backlog at the start of the current period.
type trend struct {
	at     time.Time
	height int64
	rises  int
	falls  int // the periods since the latest rise
}

// trends follows the sizes of backlogs. The zero value is ready, and safe for concurrent use.
type trends struct {
	mu  sync.Mutex
	all map[Backlog]trend
}

// ObserveBacklog notes the size of a backlog, so that the report lists it while it grows. One reading of the database
// cannot tell that. The size 0 ends the backlog.
func (r *Reporter) ObserveBacklog(b Backlog, size int64, now time.Time) {
	r.trends.observe(b, size, now)
}

func (t *trends) observe(b Backlog, size int64, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.all == nil {
		t.all = map[Backlog]trend{}
	}
	switch last, known := t.all[b]; {
	case size == 0:
		delete(t.all, b)
	case known && now.Sub(last.at) < growthPeriod:
	case known && size > last.height:
		t.all[b] = trend{at: now, height: size, rises: last.rises + 1}
	case known && last.falls+1 < growthPeriods:
		last.at = now
		last.falls++
		t.all[b] = last
	case known || len(t.all) < maxTrends:
		t.all[b] = trend{at: now, height: size}
	}
}

// growing returns the backlogs that grow, in a fixed order.
func (t *trends) growing(now time.Time) (all []Backlog) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.all, func(_ Backlog, last trend) bool { return now.Sub(last.at) >= growthExpiry })
	for b, last := range t.all {
		if last.rises >= growthPeriods {
			all = append(all, b)
		}
	}
	slices.SortFunc(all, func(a, b Backlog) int {
		return cmp.Or(a.Partition-b.Partition, cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Consumer, b.Consumer), a.Version-b.Version)
	})
	return all[:min(len(all), maxGrowing)]
}
