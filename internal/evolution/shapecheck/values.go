package shapecheck

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/evolution/buildid"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

const (
	// maxBuilds is the number of builds to which a scope can be rolled back.
	maxBuilds = 200
	// saveEvery is the number of windows after which a search for values saves its progress.
	saveEvery = 20

	startWindows = 200
	startTime    = 5 * time.Second
	auditTime    = 5 * time.Minute
)

// Budget limits the search for new values in the log. The zero value has no limit.
type Budget struct {
	windows  int // for each scope
	deadline time.Time
}

// StartBudget returns the budget of a process that is about to serve.
func StartBudget() Budget { return Budget{startWindows, time.Now().Add(startTime)} }

// isSpent reports whether the search must stop. It ignores the deadline for a backlog that one start can finish, so
// that the result does not depend on load.
func (b Budget) isSpent(windows int, backlog int64) bool {
	return windows == b.windows || backlog > startWindows*windowRows && !b.deadline.IsZero() && time.Now().After(b.deadline)
}

// valueBuilds is the row "builds <scope>". It exists if the scope has values with the application's own decoder. Such a
// decoder can change while all shapes stay the same, so every start runs it on stored values.
type valueBuilds struct {
	Builds []string `json:"builds"` // the builds that passed the check, oldest first
	// Unfinished is set if the last build ran out of budget. That build is already serving, so problems that are found
	// later must not stop it.
	Unfinished bool `json:"unfinished,omitempty"`
}

// valueSample is the row "values <scope>". It is separate, so that a long search does not conflict with every start.
type valueSample struct {
	Positions []int64          `json:"positions"` // of events that together have each form of a value, ascending
	Through   map[string]int64 `json:"through"`   // the position up to which each decoder was sampled
}

// valueSearch describes a search for new values.
type valueSearch struct {
	decoders      []string
	fromStart     bool // a field may have gained a decoder
	savesProgress bool
}

// valueCheck is the result of running the decoders of a scope.
type valueCheck struct {
	sample, builds *Row // nil if there is nothing to record
	problems       []shape.Problem
	// lenient is set if the rejected values may come from a later release or another application.
	lenient bool
}

func (s Scope) decoders(r *record) []string {
	return s.Decoders(slices.Concat(s.Entries(), r.Declared, r.Stored)...)
}

// checkValues runs the decoders on the stored sample and on the events that were appended since.
func (c Checker) checkValues(ctx context.Context, s Scope, search valueSearch) (v valueCheck, err error) {
	if len(search.decoders) == 0 {
		return v, nil
	}
	passed := new(valueBuilds)
	row, err := c.Load(ctx, "builds "+s.Name, passed)
	if err != nil {
		return v, err
	}
	build := fmt.Sprintf("%.12x", sha256.Sum256([]byte(buildid.Current()+s.fingerprint(s.Entries(), c.Ignore))))
	i := slices.Index(passed.Builds, build)
	// As with shapes, starting a build that is not the latest counts as a rollback.
	v.lenient = i >= 0 && (i < len(passed.Builds)-1 || s.Partial || s.Kind == shape.Command || passed.Unfinished && c.Budget != Budget{})
	sampler, complete := s.Sampler(), true
	switch {
	case s.Kind == shape.Event:
		v.sample, complete, err = c.sampleEvents(ctx, s, sampler, search)
	case !v.lenient:
		err = c.readLive(ctx, s, s.typeNames(), i < 0, func(e shape.Entry, data []byte, _ int64) {
			sampler.Add(e, personal.Redacted(data), 0)
		})
	}
	if i < 0 {
		passed.Builds, passed.Unfinished = append(passed.Builds[max(len(passed.Builds)+1-maxBuilds, 0):], build), !complete
		v.builds = row
	}
	v.problems = sampler.Problems()
	return v, err
}

// sampleEvents feeds the sampler, and returns the advanced sample. complete is false if the budget has run out.
func (c Checker) sampleEvents(ctx context.Context, s Scope, sampler *shape.Sampler, search valueSearch) (_ *Row, complete bool, _ error) {
	sample := &valueSample{Through: map[string]int64{}}
	row, err := c.Load(ctx, "values "+s.Name, sample)
	if err != nil {
		return nil, false, err
	}
	row.Optional = true
	safe, err := c.SafeHead()
	if err != nil {
		return nil, false, err
	}
	after := sample.resumeAt(search.decoders)
	if search.fromStart {
		after = 0
	}
	var positions []int64
	add := func(e shape.Entry, data []byte, position int64) {
		if sampler.Add(e, personal.Redacted(data), position) {
			positions = append(positions, position)
		}
	}
	if len(sample.Positions) > 0 {
		rows, _ := c.DB.Query(ctx, pgsql.Expand(sampleSQL, c.Schema), pgx.QueryExecModeExec, sample.Positions) // eachEvent returns the error
		if err := eachEvent(rows, add); err != nil {
			return nil, false, err
		}
	}
	advance := func(end int64) {
		// Earlier positions stay, because another release may have selected them for a field that this one lacks.
		sample.Positions = slices.Compact(slices.Sorted(slices.Values(slices.Concat(positions, sample.Positions))))
		for _, d := range search.decoders {
			sample.Through[d] = max(after, min(safe, end))
		}
	}
	end, complete, err := c.readEvents(ctx, s, s.typeNames(), after, add, func(windows int, end int64) (_ bool, err error) {
		if search.savesProgress && windows%saveEvery == 0 {
			advance(end)
			_, err = c.Save(ctx, row)
		}
		return !c.Budget.isSpent(windows, safe-after), err
	})
	if err == nil && !complete {
		c.Logger.Warn("daybook: the application's own decoders are not checked against later events yet: "+
			"call App.Migrate, or let a process with workers continue in the background", "scope", s.Name, "position", end)
	}
	advance(end)
	row.Optional = !search.fromStart // another process would not know that the new decoder is behind
	return row, complete, err
}

// resumeAt returns the position up to which all decoders were sampled. An unknown decoder starts at the same position
// as the others: an added field has no earlier values, and the values of a renamed field are already in the sample.
func (v *valueSample) resumeAt(decoders []string) int64 {
	var furthest int64
	for _, position := range v.Through {
		furthest = max(furthest, position)
	}
	at := furthest
	for _, d := range decoders {
		if position, ok := v.Through[d]; ok {
			at = min(at, position)
		}
	}
	return at
}

const sampleSQL = `
SELECT e.position, e.type, e.schema_version, e.content_type, e.data FROM {schema}.events e
 WHERE e.position = ANY ($1::bigint[]) ORDER BY e.position`
