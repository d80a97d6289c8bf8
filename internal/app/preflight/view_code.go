package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/projection"
)

// rowsChange is the problem of a rehearsal by which a program accepts that its code gives other rows under the same version.
const rowsChange = "rows-change"

// checkCompatibility refuses a new version of a view whose columns fit those of the active one, until it says whether they
// mean the same.
func checkCompatibility(ctx context.Context, in input, _ *outcome) error {
	subjects, builds, err := installedProjections(ctx, in)
	if err != nil {
		return err
	}
	var open several
	for _, s := range subjects {
		active, ok := versions.ActiveOf(versions.Named(builds, s.Ref.Name))
		if ok && versions.NeedsCompatibility(s.Declared(active.WithTenants()), active) {
			open = append(open, fmt.Errorf("projection %s has columns that fit those of the active version %d, so the code of one could read the rows of the other: "+
				"add `CompatibleWith: %[2]d` if they mean the same in both, or `CompatibleWith: projection.NoVersion` if a unit or a meaning has changed",
				s.Ref, active.Version))
		}
	}
	if len(open) == 0 {
		return nil
	}
	if exempt, err := mayKeepRows(ctx, in); err != nil || exempt {
		return err
	}
	return open
}

// checkViewCode refuses code that would continue the rows of an installed version, although it computes other rows from the
// same events. A sample can prove that. A new upcaster counts as such code, unless a sample with its events shows no change.
func checkViewCode(ctx context.Context, in input, out *outcome) error {
	subjects, builds, err := installedProjections(ctx, in)
	if err != nil || out.incompatible {
		return err
	}
	subjects = slices.DeleteFunc(subjects, func(s viewcheck.Subject) bool {
		stored, ok := versions.Find(versions.Named(builds, s.Ref.Name), s.Ref.Version)
		want := s.Declared(stored.WithTenants())
		return !ok || stored.Fingerprint != want.Fingerprint || stored.IsWindow() && !slices.Equal(stored.Fields, want.Fields)
	})
	if len(subjects) == 0 {
		return nil
	}
	if exempt, err := mayKeepRows(ctx, in); err != nil || exempt {
		return err
	}
	var refused several
	for i, verdict := range admitViews(ctx, in, subjects) {
		s := subjects[i]
		if in.rehearses && verdict.Difference != nil { // its replay reports that
			continue
		}
		reason, err := explainOtherRows(ctx, in, s, verdict)
		if err != nil {
			return err
		}
		stored, _ := versions.Find(versions.Named(builds, s.Ref.Name), s.Ref.Version)
		// Before an upgrade, no other check looks at the fields of documents. Afterwards, one reports any change of shape.
		asksFields := !in.migrated && stored.IsView() && stored.Fields != nil && len(stored.ChangedTypes(s.Types)) == 0
		if reason == nil && !asksFields {
			continue
		}
		if reshaped := checkShapeOf(ctx, in, s); reshaped != nil && asksFields {
			refused = append(refused, reshaped)
		} else if reshaped == nil && reason != nil {
			refused = append(refused, reason)
		}
	}
	if len(refused) == 0 {
		return ctx.Err()
	}
	return refused
}

// installedProjections returns the projections of the release and the stored versions of their names, or neither.
func installedProjections(ctx context.Context, in input) ([]viewcheck.Subject, []versions.Build, error) {
	builds, err := in.Program.Deployed().Builds(ctx, in.Pool, in.Schema)
	if err != nil || len(builds) == 0 {
		return nil, nil, err
	}
	subjects, err := wiring.InspectAll(in.Program.Projections())
	return subjects, builds, err
}

// mayKeepRows reports whether the release has started before, or the database rebuilds its projections for each edit.
func mayKeepRows(ctx context.Context, in input) (bool, error) {
	if started, err := in.findingStore(in.Pool).HasStarted(ctx); err != nil || started {
		return started, err
	}
	return development.IsMarked(ctx, in.Pool)
}

// admitViews audits the subjects whose differences are not accepted. What it cannot read refuses nothing.
func admitViews(ctx context.Context, in input, subjects []viewcheck.Subject) []viewcheck.Verdict {
	subjects = slices.Clone(subjects)
	for i, s := range subjects {
		if definitionOf(auditable(in.Program), s) == nil || in.accepts(viewcheck.Differs, s) || in.accepts(rowsChange, s) {
			subjects[i].NewSample = nil
		}
	}
	if slices.ContainsFunc(subjects, func(s viewcheck.Subject) bool { return s.NewSample != nil && s.Personal }) {
		if _, root, _ := (keyring.Table{DB: in.Pool, Schema: in.Schema}).Root(ctx); root != nil { // opening must not create the keys
			if keys, _ := in.Program.OpenKeys(ctx, in.Pool, in.Privacy); keys != nil {
				defer keys.Close()
			}
		}
	}
	safeHead := in.safeHead(ctx, in.Pool, false)
	return viewcheck.Admit(ctx, viewcheck.Log{Pool: in.Pool, SafeHead: func(context.Context) (eventstore.Position, error) {
		if len(in.Program.Inline) == 0 || !in.migrated { // only inline views need it, and zero is always safe
			return eventstore.Position{}, nil
		}
		head, err := safeHead()
		return eventstore.PositionAt(head), err
	}}, subjects)
}

// explainOtherRows returns the reason why the code of s needs a new version, or nil.
func explainOtherRows(ctx context.Context, in input, s viewcheck.Subject, verdict viewcheck.Verdict) (reason, _ error) {
	if f := verdict.Difference; f != nil {
		f.Remedy = "raise its Version; if its code is unchanged, run `" + safetext.Command("daybook projection rebuild %s", s.Ref.Name) + "` first"
		return refusal(*f), nil
	}
	if in.accepts(rowsChange, s) {
		return nil, nil
	}
	scopes, err := in.Scopes()
	if err != nil {
		return nil, err
	}
	converted, err := in.Records(in.Pool).NewUpcasts(ctx, scopes, "projection "+s.Ref.Name, s.Types)
	converted = slices.DeleteFunc(converted, func(name string) bool { return slices.Contains(verdict.Unchanged, name) })
	if err != nil || len(converted) == 0 {
		return nil, err
	}
	stored, err := eventlog.Reader{DB: pgsql.Maintenance(in.Pool), Schema: in.Schema}.FindType(ctx, converted, 0)
	if errors.Is(err, eventstore.ErrHistory) { // the missing events may have that type
		stored = converted[0]
	} else if err != nil || stored == "" {
		return nil, err
	}
	return fmt.Errorf("projection %s reads the stored events %q through a new Upcast, which its rows have not passed: raise its Version, "+
		"or add %q to Config.Accept if it computes the same from them as before", s.Ref, stored, rowsChange+":"+s.Ref.Name), nil
}

// checkShapeOf returns the [*projection.ShapeError] of s, or nil.
func checkShapeOf(ctx context.Context, in input, s viewcheck.Subject) error {
	if reshaped, ok := errors.AsType[*projection.ShapeError](projector.Check(ctx, in.Pool, definitionOf(in.Program.Projections(), s))); ok {
		return reshaped
	}
	return nil
}

// definitionOf returns nil if s is not among all.
func definitionOf(all []projection.Definition, s viewcheck.Subject) projection.Definition {
	for _, d := range all {
		if ref := d.ConsumerRef(); ref.Name == s.Ref.Name && ref.Version == s.Ref.Version {
			return d
		}
	}
	return nil
}

func (rel Release) accepts(code string, s viewcheck.Subject) bool {
	return slices.Contains(rel.Accept, code) || slices.Contains(rel.Accept, code+":"+s.Ref.Name)
}
