package shapecheck

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

const (
	// maxBuilds is the number of builds that are remembered per scope. Starting one of them again counts as a rollback.
	maxBuilds = 200
	// saveEvery is how often a scan for sample values saves its progress, in windows of windowRows events.
	saveEvery = 20

	// These limit the scan for sample values at startup and in [Checker.Audit].
	startWindows = 200
	startTime    = 5 * time.Second
	auditTime    = 5 * time.Minute
)

// Budget limits how much of the log a check scans for sample values. The zero value has no limit.
type Budget struct {
	windows  int // the most windows of windowRows events to read per scope
	deadline time.Time
}

// StartBudget returns the budget for the check at startup, which delays the application.
func StartBudget() Budget { return Budget{startWindows, time.Now().Add(startTime)} }

// isSpent reports whether the scan must stop after the given number of windows. backlog is the number of positions to
// scan in total. If the backlog fits in startWindows, the deadline is ignored, so that the result does not depend on
// the speed of the machine.
func (b Budget) isSpent(windows int, backlog int64) bool {
	return windows == b.windows || backlog > startWindows*windowRows && !b.deadline.IsZero() && time.Now().After(b.deadline)
}

// valueBuilds is the content of the row "builds <scope>". The row exists if the scope's types have unmarshal methods
// that the application wrote. Such a method can change in any build while all shapes stay the same, so every start runs
// it on stored values.
type valueBuilds struct {
	Builds []string `json:"builds"` // the builds that passed the check, oldest first
	// Unfinished is set if the last build started before its scan reached the end of the log. That build is already
	// serving, so problems that are found later must not prevent its restart.
	Unfinished bool `json:"unfinished,omitempty"`
}

// valueSample is the content of the row "values <scope>". It lists the events on which the unmarshal methods are
// tested. It has its own row, so that a long scan can save its progress without conflicting with processes that start.
type valueSample struct {
	Positions []int64          `json:"positions"` // the positions of the sampled events, ascending
	Through   map[string]int64 `json:"through"`   // for each field, the position up to which the log was scanned
}

// valueScan holds the options of a scan of the log for sample values.
type valueScan struct {
	// fields lists the fields that an unmarshal method of the application decodes.
	fields []string
	// fromStart makes the scan cover the whole log. It is set if a field has changed its type, because the new type
	// may have an unmarshal method that has not been run on the older values.
	fromStart     bool
	savesProgress bool
}

// valueCheck is the result of [Checker.checkValues].
type valueCheck struct {
	sample, builds *Row // nil if there is nothing to record
	problems       []shape.Problem
	// lenient is set if the problems are only logged, because a later release or another application may have written
	// the rejected values.
	lenient bool
}

func (s Scope) fields(r *record) []string {
	return s.CustomDecodedFields(slices.Concat(s.Entries(), r.Declared, r.Stored)...)
}

// checkValues runs the application's unmarshal methods on the sampled events, and on the events that were appended
// since the last scan. For saga state and commands, it runs them on the payloads that may still be decoded.
func (c Checker) checkValues(ctx context.Context, s Scope, scan valueScan) (v valueCheck, err error) {
	if len(scan.fields) == 0 || s.Kind == shape.Result {
		return v, nil
	}
	passed := new(valueBuilds)
	row, err := c.Load(ctx, "builds "+s.Name, passed)
	if err != nil {
		return v, err
	}
	build := fmt.Sprintf("%.12x", sha256.Sum256([]byte(report.BuildID()+s.fingerprint(s.Entries(), c.Ignore))))
	i := slices.Index(passed.Builds, build)
	// A build that has passed before may start although it cannot read a value. A later build may have stored that value,
	// and a rollback must stay possible.
	v.lenient = i >= 0 && (i < len(passed.Builds)-1 || s.Partial || s.Kind == shape.Command || passed.Unfinished && c.Budget != Budget{})
	sampler, complete := s.Sampler(), true
	switch w := c.together[s.Name]; {
	case w != nil && w.sampler != nil:
		sampler = w.sampler
		v.sample, err = c.recordSample(ctx, s, w, scan)
	case s.Kind == shape.Event:
		v.sample, complete, err = c.sampleEvents(ctx, s, sampler, scan)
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

// sampleEvents passes the sampled events and then the events since the last scan to sampler. It returns the row with
// the updated sample. complete is false if the budget ran out before the end of the log.
func (c Checker) sampleEvents(ctx context.Context, s Scope, sampler *shape.Sampler, scan valueScan) (_ *Row, complete bool, _ error) {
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
	after := sample.resumeAt(scan.fields)
	if scan.fromStart {
		after = 0
	}
	missing, err := c.lacksHistory(ctx, after)
	if err != nil {
		return nil, false, err
	}
	var positions []int64
	add := func(e shape.Entry, data []byte, position int64) {
		if sampler.Add(e, personal.Redacted(data), position) {
			positions = append(positions, position)
		}
	}
	if len(sample.Positions) > 0 {
		rows, _ := c.DB.Query(ctx, pgsql.Expand(eventlog.AtEachSQL(eventColumns, "$1::bigint[]"), c.Schema), pgx.QueryExecModeExec, sample.Positions) // eachEvent returns the error
		if err := eachEvent(rows, add); err != nil {
			return nil, false, err
		}
	}
	advance := func(end int64) {
		if missing {
			end = after
		}
		sample.extend(positions, scan.fields, max(after, min(safe, end)))
	}
	end, complete, err := c.readEvents(ctx, s, s.typeNames(), after, add, func(windows int, end int64) (_ bool, err error) {
		if scan.savesProgress && windows%saveEvery == 0 {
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
	row.Optional = !scan.fromStart // a rescan must be saved, because other processes would not repeat it
	return row, complete, err
}

// recordSample is [Checker.sampleEvents] for a scope whose events have been read already.
func (c Checker) recordSample(ctx context.Context, s Scope, w *wholeLog, scan valueScan) (*Row, error) {
	sample := &valueSample{Through: map[string]int64{}}
	row, err := c.Load(ctx, "values "+s.Name, sample)
	if err != nil {
		return nil, err
	}
	row.Optional = !scan.fromStart
	sample.extend(w.positions, scan.fields, w.end)
	return row, nil
}

// extend adds the results of a scan for fields. Earlier positions stay, because another release may have selected them for
// a field that this one lacks.
func (v *valueSample) extend(positions []int64, fields []string, through int64) {
	v.Positions = slices.Compact(slices.Sorted(slices.Values(slices.Concat(positions, v.Positions))))
	for _, d := range fields {
		v.Through[d] = through
	}
}

// resumeAt returns the position up to which the log was scanned for all the given fields. It ignores a field that was
// never scanned. Such a field is either new, and has no earlier values, or renamed, and its values are already in the
// sample.
func (v *valueSample) resumeAt(fields []string) int64 {
	var furthest int64
	for _, position := range v.Through {
		furthest = max(furthest, position)
	}
	at := furthest
	for _, d := range fields {
		if position, ok := v.Through[d]; ok {
			at = min(at, position)
		}
	}
	return at
}
