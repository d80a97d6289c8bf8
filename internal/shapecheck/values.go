package shapecheck

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/buildid"
	"github.com/daybook-go/daybook/internal/personal"
	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/internal/shape"
)

// maxBuilds is the number of builds to which a scope can be rolled back.
const maxBuilds = 200

// valueSample is the row "values <scope>". It exists if the scope has values with the application's own decoder. Such a
// decoder can change while all shapes stay the same, so every start runs it on the sample.
type valueSample struct {
	Builds    []string         `json:"builds"`    // that passed the check, oldest first
	Positions []int64          `json:"positions"` // of events that together have each form of a value, ascending
	Through   map[string]int64 `json:"through"`   // the position up to which each decoder was sampled
}

// valueCheck is the result of running the decoders of a scope.
type valueCheck struct {
	row      *Row // nil if there is nothing to record
	problems []shape.Problem
	// lenient is set if the rejected values may come from a later release or another application.
	lenient bool
}

// checkValues runs the decoders on the sample and on the events since. retyped means that a field may have got a decoder.
func (c Checker) checkValues(ctx context.Context, s Scope, r *record, retyped bool) (v valueCheck, err error) {
	entries := s.Entries()
	decoders := s.Decoders(slices.Concat(entries, r.Declared, r.Stored)...)
	if len(decoders) == 0 {
		return v, nil
	}
	sample := &valueSample{Through: map[string]int64{}}
	row, err := c.Load(ctx, "values "+s.Name, sample)
	if err != nil {
		return v, err
	}
	build := fmt.Sprintf("%.12x", sha256.Sum256([]byte(buildid.Current()+s.fingerprint(entries, c.Ignore))))
	i := slices.Index(sample.Builds, build)
	// As with shapes, a build that a later one has followed is a rollback.
	v.lenient = i >= 0 && (i < len(sample.Builds)-1 || s.Partial || s.Kind == shape.Command)
	if row.Optional = i >= 0; i < 0 {
		sample.Builds = append(sample.Builds[max(len(sample.Builds)+1-maxBuilds, 0):], build)
	}
	sampler := s.Sampler()
	switch {
	case s.Kind == shape.Event:
		err = c.sampleEvents(ctx, s, sampler, sample, decoders, retyped)
	case !v.lenient:
		err = c.readLive(ctx, s, s.typeNames(), i < 0, func(e shape.Entry, data []byte, _ int64) {
			sampler.Add(e, personal.Redacted(data), 0)
		})
	}
	if s.Kind == shape.Event || i < 0 {
		v.row = row
	}
	v.problems = sampler.Problems()
	return v, err
}

// sampleEvents feeds the sampler, and advances sample.
func (c Checker) sampleEvents(ctx context.Context, s Scope, sampler *shape.Sampler, sample *valueSample, decoders []string, fromStart bool) error {
	safe, err := c.SafeHead()
	if err != nil {
		return err
	}
	after := sample.resumeAt(decoders)
	if fromStart {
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
			return err
		}
	}
	end, err := c.readEvents(ctx, s, s.typeNames(), after, true, add)
	// Earlier positions stay, because another release may have selected them for a field that this one lacks.
	sample.Positions = slices.Compact(slices.Sorted(slices.Values(append(positions, sample.Positions...))))
	for _, d := range decoders {
		sample.Through[d] = max(after, min(safe, end))
	}
	return err
}

// resumeAt returns the position up to which all decoders were sampled. An added field has no earlier values, and those of
// a renamed one are in the sample, so an unknown decoder starts where the others have arrived.
func (v *valueSample) resumeAt(decoders []string) int64 {
	var furthest int64
	for _, position := range v.Through {
		furthest = max(furthest, position)
	}
	at := int64(math.MaxInt64)
	for _, d := range decoders {
		if position, ok := v.Through[d]; ok {
			at = min(at, position)
		}
	}
	return min(at, furthest)
}

const sampleSQL = `
SELECT e.position, e.type, e.schema_version, e.content_type, e.data FROM {schema}.events e
 WHERE e.position = ANY ($1::bigint[]) ORDER BY e.position`
