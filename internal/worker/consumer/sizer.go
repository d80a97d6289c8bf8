package consumer

import "time"

const (
	// A transaction has at most maxGrowth times as many events as a recent one.
	maxGrowth = 8
	// After probeAfter transactions of similar size, a [sizer] tries another size in order to measure the overhead again.
	probeAfter = 16
)

type sample struct {
	events int
	took   time.Duration
}

// Overhead estimates the part of a transaction's time that does not depend on its number of events, such as round trips,
// a slow commit or a statement trigger. Smaller transactions do not save that time, so a size that adapts to time must
// leave it out. The zero value is ready. It is not safe for concurrent use.
type Overhead struct {
	fixed    time.Duration
	measured bool
	latest   time.Duration // the result of the last measurement
	base     sample        // the transaction that the next measurement compares with
	similar  int           // transactions since base
}

// Observe records a transaction of at least one event, and returns the overhead. Two transactions of which one has at
// least twice the events give a measurement. A rise counts once it is measured twice, because events differ in cost.
func (o *Overhead) Observe(events int, took time.Duration) time.Duration {
	now := sample{events, took}
	small, large := o.base, now
	if small.events > large.events {
		small, large = large, small
	}
	switch {
	case small.events == 0:
		o.base = now
	case large.events < 2*small.events:
		o.similar++
	default:
		perEvent := max(large.took-small.took, 0) / time.Duration(large.events-small.events)
		fixed := max(min(small.took, large.took)-perEvent*time.Duration(small.events), 0)
		o.fixed = fixed
		if o.measured {
			o.fixed = min(fixed, o.latest)
		}
		o.measured = true
		o.latest = fixed
		o.base = now
		o.similar = 0
	}
	o.fixed = min(o.fixed, took)
	return o.fixed
}

// sizer chooses the number of events of consecutive transactions, so that each takes an intended time.
type sizer struct {
	overhead Overhead
	perEvent time.Duration
	limit    int // of any transaction
	ceiling  int // of the next transaction
	probe    int // the size of the next transaction if it serves a measurement, or 0

	// The last result of next, and the time that it should take.
	size     int
	intended time.Duration
}

// newSizer returns a sizer that starts with first events. overhead is that of similar transactions, or 0.
func newSizer(first, limit int, overhead time.Duration) *sizer {
	return &sizer{overhead: Overhead{fixed: overhead}, limit: limit, ceiling: first}
}

// next returns the size of a transaction that takes slice. It is larger if its events would otherwise get less than
// payoff times the overhead.
func (s *sizer) next(slice time.Duration, payoff int) int {
	fixed := s.overhead.fixed
	s.intended = max(slice, fixed+time.Duration(payoff)*fixed)
	s.size = int(max(1, min((s.intended-fixed)/max(s.perEvent, 1), time.Duration(s.ceiling))))
	if s.probe > 0 && (s.probe < s.size || s.size == 1) {
		s.size = s.probe
	}
	s.size = min(s.size, s.limit)
	return s.size
}

// observe records a transaction of at least one event.
func (s *sizer) observe(events int, took time.Duration) {
	o := &s.overhead
	largest := max(events, o.base.events)
	fixed := o.Observe(events, took)
	if events < s.size && took <= s.intended { // it says nothing about a full one
		return
	}
	s.perEvent = (took - fixed) / time.Duration(events)
	s.ceiling = largest * maxGrowth
	s.probe = 0
	unexplained := !o.measured && took > s.intended/2 // the size would not double
	outdated := o.similar >= probeAfter && (events < s.limit || took > 2*fixed)
	if !unexplained && !outdated {
		return
	}
	o.base = sample{events, took}
	if events > 1 {
		s.probe = max(events/4, 1)
	} else if 2*s.perEvent > s.intended-fixed { // otherwise the size grows anyway
		s.probe = 2
	}
}
