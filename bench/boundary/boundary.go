// Package boundary measures decisions on a consistency boundary. A decision reads the subscriptions of a course, and
// appends one event with two tags and an outbox row.
//
// Every side of a comparison makes the same number of calls, so that the courses of all sides grow alike.
package boundary

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/callers"
)

const (
	callerCount     = 32
	eventsPerCourse = 10
	hotCourses      = 8
)

// Side is one contestant. Rate runs a round and returns the calls per second.
type Side struct {
	Name string
	Rate func() (float64, error)
}

// Ratio is a figure: Values divided by Baseline, round by round. A Bound of zero means that there is no target.
type Ratio struct {
	Name, Against    string
	Bound            float64
	AtMost           bool
	Values, Baseline []float64
}

// Entry measures related figures.
type Entry func(context.Context, *contest) ([]Ratio, error)

// contest holds the sizes and the resources of an entry.
type contest struct {
	pool    *pgxpool.Pool
	courses int // the number of courses that callers choose from
	calls   int // in a round
	compare func([]Side) ([][]float64, error)
	closers []func()
	checks  []func() error
}

// Measure runs the entry in the database of pool, and then verifies the stored rows. compare must return the rates by
// side and round. quick uses a tenth of the events and calls.
func (entry Entry) Measure(ctx context.Context, pool *pgxpool.Pool, quick bool, compare func([]Side) ([][]float64, error)) ([]Ratio, error) {
	c := &contest{pool: pool, courses: 10_000, calls: 4_000, compare: compare}
	if quick {
		c.courses, c.calls = c.courses/10, c.calls/10
	}
	defer func() {
		for _, closer := range c.closers {
			closer()
		}
	}()
	ratios, err := entry(ctx, c)
	for _, check := range c.checks {
		if err == nil {
			err = check()
		}
	}
	return ratios, err
}

// rates warms up the connections and plans of all sides, and compares them.
func (c *contest) rates(ctx context.Context, sides ...Side) ([][]float64, error) {
	if _, err := c.pool.Exec(ctx, "CHECKPOINT"); err != nil {
		return nil, err
	}
	for _, s := range sides {
		if _, err := s.Rate(); err != nil {
			return nil, fmt.Errorf("%s: %w", s.Name, err)
		}
	}
	return c.compare(sides)
}

// side shares the calls of a round among the callers. Each call gets a random course and a new ID.
func (c *contest) side(ctx context.Context, name string, call func(ctx context.Context, course int, id string) error) Side {
	var made atomic.Int64
	return Side{name, func() (float64, error) {
		var started atomic.Int64
		perSecond, err := callers.PerSecond(ctx, callerCount, 0, func(ctx context.Context, _, _ int) (err error) {
			for err == nil && started.Add(1) <= int64(c.calls) {
				err = call(ctx, rand.N(c.courses), fmt.Sprint(name[:1], made.Add(1)))
			}
			return err
		})
		return perSecond / callerCount * float64(c.calls), err
	}}
}

// Peers compares decisions on many courses with hand-written ones.
func Peers(ctx context.Context, c *contest) ([]Ratio, error) {
	return c.againstPeers(ctx, "decision rate", c.courses)
}

// Hot is like Peers, but all callers compete for eight courses.
func Hot(ctx context.Context, c *contest) ([]Ratio, error) {
	seeded := c.courses
	c.courses, c.calls = hotCourses, c.calls/10
	return c.againstPeers(ctx, "decision rate on 8 courses", seeded)
}

func (c *contest) againstPeers(ctx context.Context, name string, seeded int) ([]Ratio, error) {
	s, err := c.openSchool(ctx, "daybook", seeded)
	if err != nil {
		return nil, err
	}
	serial, err := c.openPeer(ctx, "serial", s)
	if err != nil {
		return nil, err
	}
	locked, err := c.openPeer(ctx, "locked", s)
	if err != nil {
		return nil, err
	}
	rates, err := c.rates(ctx, c.side(ctx, "App", s.decide), c.side(ctx, "SERIALIZABLE", serial.decideSerializable), c.side(ctx, "table lock", locked.decideLocked))
	if err != nil {
		return nil, err
	}
	fmt.Printf("  attempts per decision: App %.2f, SERIALIZABLE %.2f, table lock %.2f\n", s.attemptsPerDecision(), serial.attemptsPerDecision(), locked.attemptsPerDecision())
	return []Ratio{
		{Name: name + ", against SERIALIZABLE", Against: "hand-written pgx", Values: rates[0], Baseline: rates[1]},
		{Name: name + ", against a table lock", Against: "hand-written pgx", Values: rates[0], Baseline: rates[2]},
	}, nil
}

// Command compares decisions with commands that load as many events from one stream, and append one without tags.
func Command(ctx context.Context, c *contest) ([]Ratio, error) {
	s, err := c.openSchool(ctx, "daybook", c.courses)
	if err != nil {
		return nil, err
	}
	if err := s.seedRosters(ctx, c.courses); err != nil {
		return nil, err
	}
	rates, err := c.rates(ctx, c.side(ctx, "decision", s.decide), c.side(ctx, "command", s.command))
	if err != nil {
		return nil, err
	}
	return []Ratio{{Name: "decision rate, against an aggregate", Against: "a command of the same App", Bound: 0.34, Values: rates[0], Baseline: rates[1]}}, nil
}

// Growth compares logs of 100,000 and 1 million events. In the larger log, callers use every tenth course, so that the
// courses of both logs grow alike.
func Growth(ctx context.Context, c *contest) ([]Ratio, error) {
	var sides []Side
	for _, factor := range []int{1, 10} {
		s, err := c.openSchool(ctx, fmt.Sprint("log_", factor), factor*c.courses)
		if err != nil {
			return nil, err
		}
		name := fmt.Sprintf("(%d events)", factor*c.courses*eventsPerCourse)
		sides = append(sides, c.side(ctx, name, func(ctx context.Context, course int, id string) error { return s.decide(ctx, factor*course, id) }))
	}
	rates, err := c.rates(ctx, sides...)
	if err != nil {
		return nil, err
	}
	return []Ratio{{Name: "time per decision at 1 million events", Against: "the same at 100,000", Bound: 1.25, AtMost: true, Values: rates[0], Baseline: rates[1]}}, nil
}

// Untagged compares appends without tags in a store that enforces the tags of another type, and in one without tags.
func Untagged(ctx context.Context, c *contest) ([]Ratio, error) {
	c.calls *= 3 // the target is close to 1, so a round must be longer
	tagged, err := c.openApp(ctx, "tagged", true)
	if err != nil {
		return nil, err
	}
	plain, err := c.openApp(ctx, "plain", false)
	if err != nil {
		return nil, err
	}
	rates, err := c.rates(ctx, c.side(ctx, "tags enforced", tagged.appendUntagged), c.side(ctx, "no tags", plain.appendUntagged))
	if err != nil {
		return nil, err
	}
	return []Ratio{{Name: "rate of appends without tags", Against: "a store without tags", Bound: 0.8, Values: rates[0], Baseline: rates[1]}}, nil
}
