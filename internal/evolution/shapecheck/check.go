// Package shapecheck checks that the code can read the stored events, saga state and commands, before an application
// starts. It is the only package that writes the shapes table. A shape is the field names and types of a stored
// payload.
//
// The check works per [Scope], such as the events of one aggregate. The first check of a scope reads all its payloads
// and records their shapes. Later checks compare the recorded shapes with the code, and read only a fixed number of
// payloads. If the code has changed incompatibly, the check reads all payloads that no earlier check has seen, to learn
// whether the affected fields were ever stored. The first check after a bulk import reads them too.
//
// An unmarshal method of the application, such as UnmarshalText, can change while the shapes stay the same. Every start
// therefore runs these methods on a sample of the stored values; see [shape.Sampler].
package shapecheck

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Checker checks that the types of one application can read the stored data.
type Checker struct {
	DB     pgsql.DB
	Schema string
	Logger *slog.Logger
	Ignore []string // names of types whose problems are only logged
	// SafeHead returns a position at or below which no event can appear any more.
	SafeHead func() (int64, error)
	Budget   Budget
	// Development says that no other release runs or will return. Code that has passed before must then still read the
	// stored data, apart from the fields of events.
	Development bool

	together map[string]*wholeLog // set by Check; see [Checker.readTogether]
}

// Check returns all problems of the scopes, joined in one error. It writes nothing, except that a long scan for sample
// values saves its progress. The returned function records the shapes; call it once the application is certain to
// start.
func (c Checker) Check(ctx context.Context, scopes ...Scope) (accept func() error, err error) {
	var refusals []error
	var problems []shape.Problem
	changed := make([][]*Row, len(scopes))
	if c.together, err = c.readTogether(ctx, scopes); err != nil {
		return nil, fmt.Errorf("check the shapes of the new consumers: %w", err)
	}
	if err := c.ownWholeTypes(ctx, scopes); err != nil {
		return nil, fmt.Errorf("read the shapes of the aggregates: %w", err)
	}
	for i, s := range scopes {
		if changed[i], problems, err = c.check(ctx, s); err != nil {
			return nil, fmt.Errorf("check the shapes of %s: %w", s.Name, err)
		}
		for _, p := range problems {
			if !slices.ContainsFunc(refusals, func(other error) bool { return other.Error() == p.Error() }) {
				refusals = append(refusals, p)
			}
		}
	}
	return func() error {
		return errors.Join(c.recordTags(ctx, scopes, slices.Concat(changed...)), c.accept(ctx, scopes, changed))
	}, errors.Join(refusals...)
}

// accept saves the changed rows. If another process has changed one of them in the meantime, accept checks that scope
// again.
func (c Checker) accept(ctx context.Context, scopes []Scope, changed [][]*Row) error {
	var again []Scope
	for i, rows := range changed {
		for _, row := range rows {
			if saved, err := c.Save(ctx, row); err != nil {
				return fmt.Errorf("record the shapes of %s: %w", scopes[i].Name, err)
			} else if !saved {
				again = append(again, scopes[i])
				break
			}
		}
	}
	if len(again) == 0 {
		return nil
	}
	accept, err := c.Check(ctx, again...)
	if err != nil {
		return err
	}
	return accept()
}

// check checks one scope. It returns the rows to save, and the problems that must prevent the start.
func (c Checker) check(ctx context.Context, s Scope) (changed []*Row, refused []shape.Problem, err error) {
	r, err := c.load(ctx, s)
	if err != nil {
		return nil, nil, err
	}
	retyped := !slices.Contains(r.Accepted, s.fingerprint(s.Entries(), c.Ignore)) &&
		slices.ContainsFunc(s.Compare(slices.Concat(r.Declared, r.Stored)...), func(p shape.Problem) bool { return p.Unsure })
	scan := valueScan{fields: s.fields(r), fromStart: retyped}
	row, refused, err := c.checkShapes(ctx, s, r)
	if err != nil {
		return nil, nil, err
	}
	scan.savesProgress = len(refused) == 0 // otherwise the scan would skip the values of missing fields and types
	values, err := c.checkValues(ctx, s, scan)
	if err != nil {
		return nil, nil, err
	}
	for _, p := range c.selectRefusals(values.problems, func(p shape.Problem) bool { return !values.lenient && p.Change != shape.Zeroed }) {
		if i := slices.IndexFunc(refused, p.Same); i < 0 {
			refused = append(refused, p)
		} else {
			refused[i].Position = p.Position
		}
	}
	return slices.DeleteFunc([]*Row{values.sample, values.builds, row}, func(row *Row) bool { return row == nil }), refused, err
}

// Audit checks an application that is already running, and returns the problems that are not ignored. It also extends
// the samples of stored values, so that the next start has few events to read.
func (c Checker) Audit(ctx context.Context, scopes ...Scope) (problems []shape.Problem, _ error) {
	c.Budget = Budget{deadline: time.Now().Add(auditTime)}
	for _, s := range scopes {
		if s.Kind != shape.Event { // workers report unreadable saga state and commands themselves
			continue
		}
		found, err := c.audit(ctx, s)
		if err != nil {
			return nil, fmt.Errorf("audit the shapes of %s: %w", s.Name, err)
		}
		problems = shape.Merge(problems, found...)
	}
	return slices.DeleteFunc(problems, func(p shape.Problem) bool { return p.Unsure || slices.Contains(c.Ignore, p.Name) }), nil
}

func (c Checker) audit(ctx context.Context, s Scope) ([]shape.Problem, error) {
	r, err := c.load(ctx, s)
	if err != nil {
		return nil, err
	}
	values, err := c.checkValues(ctx, s, valueScan{fields: s.fields(r), savesProgress: true})
	if err == nil && values.sample != nil {
		_, err = c.Save(ctx, values.sample)
	}
	if err != nil || s.Partial {
		return values.problems, err
	}
	// The newest events are the most likely to come from a later release.
	head, err := c.SafeHead()
	if err != nil {
		return nil, err
	}
	survey, _, err := c.survey(ctx, s, max(head-windowRows, 0), nil, false)
	if err != nil {
		return nil, err
	}
	// A field that another release has declared loses nothing: this one may ignore it, or waits where it has a value.
	added := s.Compare(r.Declared...)
	problems := slices.DeleteFunc(shape.Merge(s.Compare(r.Stored...), survey.Problems()...), func(p shape.Problem) bool {
		return p.Change == shape.Dropped && !p.Renamed && slices.ContainsFunc(added, p.Same)
	})
	return shape.Merge(values.problems, problems...), nil
}

// checkShapes compares the types of s with the recorded and stored shapes. It returns the row to save, if any, and the
// problems that must prevent the start.
func (c Checker) checkShapes(ctx context.Context, s Scope, r *record) (_ *Row, _ []shape.Problem, err error) {
	if r.imported, err = c.importedAfter(ctx, s, r.Position); err != nil {
		return nil, nil, err
	}
	if r.Unread && !r.imported {
		missing, err := c.lacksHistory(ctx, r.Position)
		if err != nil {
			return nil, nil, err
		}
		r.imported = !missing
	}
	entries := s.Entries()
	release := s.fingerprint(entries, c.Ignore)
	// A release that has passed before gets only a light check. The exception is the latest release after an import,
	// which must be able to read the imported events. An earlier release is a rollback, and must always be able to
	// start.
	accepted := slices.Contains(r.Accepted, release)
	latest := accepted && release == r.Accepted[len(r.Accepted)-1]
	if accepted && (!r.imported || !latest) {
		problems, err := c.checkAccepted(ctx, s, r)
		if (latest || c.Development) && c.describe(s, r, release) {
			r.row.Optional = true
			return r.row, problems, err
		}
		return nil, problems, err
	}

	suspected := s.changesTo(r.Declared...)
	enforced := func(name string) bool { return !slices.Contains(c.Ignore, name) }
	// The recorded shapes are not always enough. The whole log is read on the first check, when a type is no longer
	// ignored, when a consumer reads data that it did not read before, or when only the stored values show whether a
	// new field type fits.
	fromStart := len(r.Accepted) == 0 || slices.ContainsFunc(r.Ignored, enforced) ||
		s.hasUnread(r) || s.Partial && (r.imported || len(suspected) > 0) ||
		slices.ContainsFunc(s.Compare(r.Stored...), func(p shape.Problem) bool { return p.Unsure })
	if fromStart {
		r.Position, r.Ignored = 0, nil
		r.Stored = slices.DeleteFunc(r.Stored, func(e shape.Entry) bool {
			return !slices.ContainsFunc(s.Compare(e), func(p shape.Problem) bool { return !p.Unsure })
		})
	}
	safe, err := c.SafeHead() // read first, so that a later check covers appends that are still in progress
	if err != nil {
		return nil, nil, err
	}
	// Missing events prove nothing, so they do not prevent the start. The first check after their return reads them.
	var missing bool
	if s.Kind == shape.Event {
		missing, err = c.lacksHistory(ctx, r.Position)
		if err != nil {
			return nil, nil, err
		}
	}
	all := fromStart || r.imported || len(suspected) > 0
	survey, end, err := c.survey(ctx, s, r.Position, suspected, all)
	if err != nil {
		return nil, nil, err
	}
	r.Unread = missing && (all || r.Unread)
	if missing {
		end = r.Position
	}
	problems := s.confirm(r, survey, suspected)
	if problems, err = c.addLiveRenames(ctx, s, problems, suspected); err != nil {
		return nil, nil, err
	}
	if !accepted {
		if problems, err = c.addUndeclared(ctx, s, r, problems); err != nil {
			return nil, nil, err
		}
		r.Accepted = append(r.Accepted, release)
	}
	c.describe(s, r, release)
	r.advance(s, survey, entries, suspected, min(safe, end))
	for _, p := range problems {
		if !slices.Contains(r.Ignored, p.Name) {
			r.Ignored = append(r.Ignored, p.Name)
		}
	}
	return r.row, c.selectRefusals(problems, func(shape.Problem) bool { return true }), nil
}

// addLiveRenames adds a problem for each likely rename of an event field that no stored event has yet, if an earlier
// release may still be running. The two releases would write different names, and each would read the other's field as
// zero. Saga state and commands need no such rule, because decoding them fails in that case.
func (c Checker) addLiveRenames(ctx context.Context, s Scope, problems, suspected []shape.Problem) ([]shape.Problem, error) {
	for _, p := range suspected {
		if c.Development || s.category == "" || p.Change != shape.Dropped || !p.Renamed || slices.ContainsFunc(problems, p.Same) {
			continue
		}
		if running, err := registry.AnyLeased(ctx, c.DB, c.Schema); err != nil || !running {
			return problems, err
		}
		p.Unstored = true
		problems = append(problems, p)
	}
	return problems, nil
}

// addUndeclared adds a problem for each new field that does not say what old code does without it. It skips a type that
// has other problems, whose field may have been renamed, and a development database, where no old code runs.
func (c Checker) addUndeclared(ctx context.Context, s Scope, r *record, problems []shape.Problem) ([]shape.Problem, error) {
	undeclared := slices.DeleteFunc(s.Undeclared(r.Declared...), func(p shape.Problem) bool {
		return slices.ContainsFunc(problems, func(other shape.Problem) bool { return other.Name == p.Name })
	})
	if len(undeclared) == 0 || c.Development {
		return problems, nil
	}
	if marked, err := development.IsMarked(ctx, c.DB); err != nil || marked {
		return problems, err
	}
	return append(problems, undeclared...), nil
}

// checkAccepted checks a release that has passed the check before. If it cannot read some fields, types or versions, a
// later release has written them, and that must not prevent a restart or a rollback. The only fatal problem is a field
// that is stored under another name.
func (c Checker) checkAccepted(ctx context.Context, s Scope, r *record) ([]shape.Problem, error) {
	// State and commands are checked again when they are decoded, and reading them here is expensive.
	if s.Partial || s.Kind != shape.Event && len(s.changesTo(r.Declared...)) == 0 {
		return nil, nil
	}
	survey, _, err := c.survey(ctx, s, r.Position, nil, c.Development && len(s.changesTo(r.Declared...)) > 0)
	if err != nil {
		return nil, err
	}
	problems := shape.Merge(s.Compare(r.Stored...), survey.Problems()...)
	problems = slices.DeleteFunc(problems, func(p shape.Problem) bool { return p.OwnDecoder }) // checkValues reports these
	return c.selectRefusals(problems, func(p shape.Problem) bool {
		if p.Change == shape.Dropped {
			return p.Renamed || c.Development && s.Kind != shape.Event
		}
		return c.Development && !p.Unsure
	}), nil
}

// selectRefusals returns the fatal problems that are not ignored, and logs the others.
func (c Checker) selectRefusals(problems []shape.Problem, fatal func(shape.Problem) bool) (refused []shape.Problem) {
	for _, p := range problems {
		if fatal(p) && !slices.Contains(c.Ignore, p.Name) {
			refused = append(refused, p)
		} else if !c.Development { // the ordinary check follows, and logs it
			cause, _ := p.Explain() // omit the remedy: following it would discard a later release's data
			c.Logger.Warn("daybook: this release cannot read all stored data, which is expected during a deploy, after a rollback or with AllowDataLoss: "+
				"once a release reads it, rebuild the projections and snapshots that need it", "problem", cause)
		}
	}
	return refused
}
