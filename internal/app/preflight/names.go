package preflight

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"runtime/debug"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga/admin"
)

// comparedNames is a comparison of the release's names with the stored ones. The checks of one start share it.
type comparedNames struct {
	checker names.Checker
	renames []Finding
}

func (in input) hasComparedNames() bool { return in.names != nil && in.names.checker.Shapes.DB != nil }

// nameChecker returns the checker that this occasion has already used, or a new one.
func (in input) nameChecker(ctx context.Context) (names.Checker, error) {
	if in.hasComparedNames() {
		return in.names.checker, nil
	}
	return in.NameChecker(ctx, in.Pool)
}

// checkStored compares the code's names and types with the stored ones. The returned function records them.
func checkStored(ctx context.Context, in input, check shapeCheck) (record func() error, err error) {
	recordShapes, shapesErr := in.checkShapes(ctx, in.Pool, check)
	if shapesErr != nil && !errors.Is(shapesErr, shape.ErrIncompatible) {
		return nil, shapesErr
	}
	checker, err := in.NameChecker(ctx, in.Pool)
	if err != nil {
		return nil, err
	}
	renames, recordNames, namesErr := checker.CheckWithRenames(ctx)
	if in.names != nil {
		*in.names = comparedNames{checker: checker, renames: renames}
	}
	return func() error {
		// Record the names first. A name with recorded shapes looks established, which would hide its rename from a
		// process that starts at the same time.
		if err := recordNames(); err != nil {
			return err
		}
		if err := recordShapes(); err != nil {
			return err
		}
		return checker.Shapes.RecordReaders(ctx, in.eventReaders(), in.sagaOutlines())
	}, errors.Join(namesErr, shapesErr)
}

// eventReaders returns the consumers of events by their key in the ledger of names. The definitions must be valid.
func (rel Release) eventReaders() map[string]shapecheck.Reader {
	readers := map[string]shapecheck.Reader{}
	add := func(claim names.Kind, r shapecheck.Reader) {
		key := string(claim) + " " + r.Name
		r.Types = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.Types, readers[key].Types)))) // of all versions
		readers[key] = r
	}
	for _, p := range rel.Program.Projections() {
		subject, _ := projector.Inspect(p)
		r := shapecheck.Reader{Kind: "view", Name: p.ConsumerRef().Name, Types: subject.Types}
		if subject.Table == "" {
			r.Kind = "projection"
		}
		add(names.Projection, r)
	}
	for _, d := range rel.Program.Sagas {
		if parts, err := flow.PartsOf(d); err == nil && parts.Reactor != nil {
			add(names.Saga, shapecheck.Reader{Kind: "reactor", Name: d.Name(), Types: parts.Types()})
		} else if err == nil {
			add(names.Saga, shapecheck.Reader{Kind: "saga", Name: d.Name(), Types: parts.Types()})
		}
	}
	for _, r := range rel.Program.Routes {
		add(names.Topic, shapecheck.Reader{Kind: "topic", Name: r.Topic, Types: r.Types, Patterns: r.Patterns, Categories: r.Categories})
	}
	return readers
}

// sagaOutlines returns the outline of each saga's newest version, by its key in the ledger of names.
func (rel Release) sagaOutlines() map[string]flow.Outline {
	outlines := map[string]flow.Outline{}
	for _, d := range rel.Program.Sagas {
		key := string(names.Saga) + " " + d.Name()
		if parts, err := flow.PartsOf(d); err == nil && parts.Outline.Version > outlines[key].Version {
			outlines[key] = parts.Outline
		}
	}
	return outlines
}

// renameFindings reports suspected renames that checkStored does not refuse, renames that were accepted, and the pauses
// that a rename leaves behind.
func renameFindings(ctx context.Context, in input) ([]Finding, error) {
	checker, err := in.nameChecker(ctx)
	if err != nil {
		return nil, err
	}
	var found []Finding
	if in.hasComparedNames() {
		found = slices.Clone(in.names.renames)
	} else if found, err = checker.Renames(ctx); err != nil {
		return nil, err
	}
	found, err = outsideDevelopment(ctx, in.Pool, found, func(f Finding) bool { return f.Guess })
	if err != nil {
		return nil, err
	}
	for i := range found {
		found[i].Guess = false // only the program can say that this is no rename
	}
	bypassed, err := pauseFindings(ctx, in, checker)
	return append(found, bypassed...), err
}

// auditNames reports stored names that no code registers. It is an audit, not a start-up check, because every removal
// leaves such names for a while.
func auditNames(ctx context.Context, in input) ([]Finding, error) {
	checker, err := in.NameChecker(ctx, in.Pool)
	if err != nil {
		return nil, err
	}
	found, err := checker.Unclaimed(ctx)
	if err != nil {
		return nil, err
	}
	return outsideDevelopment(ctx, in.Pool, found, func(f Finding) bool {
		return f.Code == "unclaimed-"+string(names.Topic) || f.Code == "unclaimed-"+string(names.Group)
	})
}

// NameChecker returns the comparison of the release's names with the stored ones.
func (rel Release) NameChecker(ctx context.Context, pool *pgxpool.Pool) (names.Checker, error) {
	checker := names.Checker{Shapes: rel.Records(pool), Claims: rel.Claims(), Program: MainPackage(), Accept: rel.Accept}
	installed, err := sagatools.ListInstalled(ctx, pool, admin.InSchema(rel.Schema))
	for _, s := range installed {
		checker.Sagas = append(checker.Sagas, names.InstalledSaga{Name: s.Name, Retired: s.Retired, Unfinished: s.Unfinished})
	}
	return checker, err
}

// MainPackage returns the import path of the program. It returns "" for a program that was built from a list of files,
// because all such programs have the same path.
func MainPackage() string {
	if build, ok := debug.ReadBuildInfo(); ok && build.Path != "command-line-arguments" {
		return build.Path
	}
	return ""
}

// Claims returns the stored names that the App registers. They are the same in all roles.
func (rel Release) Claims() []names.Claim {
	w, claims := rel.Program, rel.aggregateClaims()
	add := func(kind names.Kind, name string, triggers ...string) {
		claims = append(claims, names.Claim{Name: names.Name{Kind: kind, Name: name}, Triggers: triggers})
	}
	commands := inner.Of(rel.Bus).StoredTypes()
	for _, name := range slices.Sorted(maps.Keys(commands)) {
		add(names.Command, name)
		claims[len(claims)-1].Types = shape.Set{Kind: shape.Command, Types: upcast.Types{name: {Name: name, Chain: commands[name]}}}
	}
	for _, p := range w.Projections() {
		var triggers []string
		if p.Catalog() != nil { // an event table has no catalog; it sends nothing, so it may replace another projection
			triggers = projector.HandlerTypes(p)
		}
		add(names.Projection, p.ConsumerRef().Name, triggers...)
	}
	for _, m := range w.Mirrors {
		add(names.Mirror, m.Name())
	}
	for _, d := range w.Sagas {
		add(names.Saga, d.Name())
	}
	for _, in := range w.InboxConfigs {
		add(names.Inbox, in.Name, in.Topic)
	}
	for _, j := range w.Jobs {
		add(names.Job, j.Name, names.Schedule(j.Cron, cmp.Or(j.Zone, "UTC")))
	}
	for _, r := range w.Routes {
		add(names.Topic, r.Topic)
	}
	if w.EventTopic != nil {
		add(names.Group, w.EventTopic.Config.Group)
	}
	for _, s := range w.ProjectionTopics {
		if group := (names.Name{Kind: names.Group, Name: s.Config.Group}); !slices.ContainsFunc(claims, func(c names.Claim) bool { return c.Name == group }) {
			add(group.Kind, group.Name)
		}
	}
	return claims
}

func (rel Release) aggregateClaims() (claims []names.Claim) {
	catalogs := rel.catalogs()
	for _, category := range slices.Sorted(maps.Keys(catalogs)) {
		claims = append(claims, names.Claim{
			Name:  names.Name{Kind: names.Aggregate, Name: category},
			Types: shape.Set{Kind: shape.Event, Types: upcast.Of(catalogs[category])},
		})
	}
	return claims
}
