package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// projections rehearses one view at a time, so that memory holds the rows of one.
func (r *run) projections(ctx context.Context) (parts []Part, _ error) {
	defer r.view.Store(nil)
	for _, p := range r.Projections {
		found, err := r.projection(ctx, p)
		if err != nil {
			return parts, wrap("projection", p.Ref.Name, err)
		}
		parts = append(parts, found...)
	}
	unregistered, err := r.unregistered(ctx)
	return append(parts, unregistered...), err
}

// unregistered names the stored projections that the code lacks. They may belong to another application.
func (r *run) unregistered(ctx context.Context) (parts []Part, _ error) {
	builds, err := versions.List(ctx, pgsql.Maintenance(r.Pool), r.Schema)
	for _, b := range builds {
		if b.Role == versions.Active && !slices.ContainsFunc(r.Projections, func(p Projection) bool { return p.Ref.Name == b.Name }) {
			part := Part{Kind: "projection", Name: b.Name, Version: b.Version, Summary: "is stored, but this code does not register it, and will not keep it up to date"}
			if b.IsView() {
				part.Kind = "view"
			}
			parts = append(parts, part)
		}
	}
	return parts, err
}

// projection compares a view with the active version, and with its own if that is being built.
func (r *run) projection(ctx context.Context, p Projection) ([]Part, error) {
	builds, err := versions.List(ctx, pgsql.Maintenance(r.Pool), r.Schema, p.Ref.Name)
	if err != nil {
		return nil, err
	}
	own, installed := versions.Find(builds, p.Ref.Version)
	part := Part{Kind: "view", Name: p.Ref.Name, Version: p.Ref.Version}
	if !installed {
		part.Summary = "will be built"
	} else if own.Role == versions.Building {
		part.Summary = "is installed, but not active yet"
	}
	switch {
	case p.NewWorker == nil && p.Table != "":
		part.Kind = "window"
		part.omit("its rows")
		return []Part{part}, nil
	case p.NewWorker == nil:
		part.Kind = "projection"
		part.omit("SQL handlers")
		return []Part{part}, nil
	case p.Filtered:
		part.omit("it reads a topic that lacks or changes events")
		return []Part{part}, nil
	case !installed && p.Lossy != nil:
		part.Summary = "its installation is refused: " + p.Lossy.Error()
		part.Problem = startRefused
		part.refusal = p.Lossy
		return []Part{part}, nil
	}
	var stored []*versions.Build
	if active, ok := versions.ActiveOf(builds); ok && active.IsView() {
		stored = append(stored, &active)
	}
	if installed && own.Role == versions.Building && own.IsView() {
		stored = append(stored, &own)
	}
	if len(stored) == 0 {
		stored = append(stored, nil)
	}
	var parts []Part
	for _, b := range stored {
		compared, err := r.compareView(ctx, p, b, part)
		if err != nil {
			return nil, err
		}
		parts = append(parts, compared)
	}
	return parts, nil
}

// compareView adds the result of one comparison to part. stored is nil if there is no table.
func (r *run) compareView(ctx context.Context, p Projection, stored *versions.Build, part Part) (Part, error) {
	progress := func(done float64) { r.view.Store(new(fmt.Sprintf("%s: %.0f%%", part.Name, 100*done))) }
	progress(0)
	if stored != nil && r.HasKeys && slices.ContainsFunc(stored.Types, func(t string) bool { return !slices.Contains(p.Types, t) }) {
		p.Personal = true // the stored keys may come from personal events that this code does not fold
	}
	o, err := viewcheck.Rehearsal{
		Pool: r.Pool, Subject: p.Subject, Stored: stored, HasTenants: r.HasTenants, Tenant: r.Tenant, Progress: progress,
	}.Run(ctx)
	var result string
	switch {
	case errors.Is(err, viewcheck.ErrInconclusive):
		part.Inconclusive = true
		part.omit("inconclusive, because %v; rehearse again later", err)
		return part, nil
	case errors.Is(err, viewcheck.ErrGlobal):
		part.omit("%v; rehearse without a tenant", err)
		return part, nil
	case err != nil:
		return part, err
	case o.Failure != nil:
		result = "cannot fold the stored events: " + causeOf(o.Failure, o.Personal)
		part.flag(viewFails, "correct the fold or the upcaster", r.Accept)
		part.omit("its rows")
	case !o.Compared:
		result = "the events fold into " + count(o.Rows, "row")
		part.Checked = o.Rows
		if stored != nil {
			part.omit("its rows, because v%d has another key", stored.Version)
		}
	default:
		result = r.describeRows(&part, o, *stored)
	}
	part.Summary = strings.TrimPrefix(part.Summary+"; "+result, "; ")
	return part, nil
}

func (r *run) describeRows(part *Part, o viewcheck.Outcome, stored versions.Build) (result string) {
	part.Checked = o.Rows + o.Missing
	part.Affected = o.Different
	part.Fields = o.Columns
	if !o.Personal {
		for _, d := range o.Differences {
			part.Keys = append(part.Keys, d.Key)
		}
	}
	result = fmt.Sprintf("%d of %d rows change", part.Affected, part.Checked)
	if stored.Version != part.Version {
		result += fmt.Sprintf(" from v%d", stored.Version)
	} else if part.Affected > o.Unordered {
		part.flag(rowsChange, "raise Version", r.Accept)
	} else if part.Affected > 0 {
		part.flag(rowsUnordered, "a fold has changed, or depends on the order of events from different streams: raise Version", r.Accept)
	}
	if o.Missing+o.Extra > 0 {
		result += fmt.Sprintf(", of which %d appear and %d disappear", o.Missing, o.Extra)
	}
	result += part.examples()
	if o.Personal && part.Affected > 0 {
		result += "; the keys are hidden, because they may come from personal fields"
	}
	if len(o.Omitted) > 0 {
		part.omit("the new, removed or retyped columns %s", strings.Join(o.Omitted, ", "))
	}
	if stored.Parked > 0 {
		part.omit("the events that wait behind dead letters")
	}
	if o.Late > 0 {
		part.Inconclusive = true
		part.omit("a difference in %s, whose events a dead letter may have put into another order", count(o.Late, "row"))
	}
	return result
}
