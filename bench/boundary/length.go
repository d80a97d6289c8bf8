package boundary

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	shortBoundary = 100
	longBoundary  = 10_000

	// A visit to a course makes some decisions to warm up, and then the timed ones. They lengthen a short boundary,
	// so each visit of that side takes a new course.
	warmDecisions  = 2
	timedDecisions = 40
)

// Length compares one caller's decisions on a boundary of 10,000 events with those on boundaries of 100.
func Length(ctx context.Context, c *contest) ([]Ratio, error) {
	s, err := c.openApp(ctx, "daybook", true)
	if err != nil {
		return nil, err
	}
	if err := s.fill(ctx, 0, longBoundary); err != nil {
		return nil, err
	}
	if err := s.exec(ctx, vacuumSQL); err != nil {
		return nil, err
	}
	visits := c.calls / 400
	latest := 0
	rates, err := c.rates(ctx,
		s.visits(ctx, "10,000 events", visits, func() (int, error) { return 0, nil }),
		s.visits(ctx, "100 events", visits, func() (int, error) {
			latest++
			return latest, s.fill(ctx, latest, shortBoundary)
		}))
	if err != nil {
		return nil, err
	}
	return []Ratio{{Name: "decision rate on a boundary of 10,000 events", Against: "a boundary of 100", Bound: 0.7, Values: rates[0], Baseline: rates[1]}}, nil
}

// visits returns a side whose round is n visits, each to the course that next returns.
func (s *school) visits(ctx context.Context, name string, n int, next func() (course int, _ error)) Side {
	return Side{name, func() (float64, error) {
		var elapsed time.Duration
		for range n {
			course, err := next()
			if err != nil {
				return 0, err
			}
			for i := range warmDecisions + timedDecisions {
				began := time.Now()
				if err := s.decide(ctx, course, fmt.Sprint("s", s.decisions.Load())); err != nil {
					return 0, err
				}
				if i >= warmDecisions {
					elapsed += time.Since(began)
				}
			}
		}
		return float64(n*timedDecisions) / elapsed.Seconds(), nil
	}}
}

// fill appends n subscriptions to a course, each in its own stream. The check of the stored rows counts them as
// decisions.
func (s *school) fill(ctx context.Context, course, n int) error {
	var writes []eventstore.Write
	for i := range n {
		student := fmt.Sprint("s", s.decisions.Add(1), "seed")
		event, err := enrolments.Catalog().Encode(subscribed{strconv.Itoa(course), student})
		if err != nil {
			return err
		}
		writes = append(writes, eventstore.To(enrolments.Stream(student), eventstore.NoStream, event))
		if len(writes) == shortBoundary || i == n-1 {
			if _, err := s.app.Store().Append(ctx, writes...); err != nil {
				return err
			}
			writes = nil
		}
	}
	return nil
}
