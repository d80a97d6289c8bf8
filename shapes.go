package daybook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/wiring"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// ErrIncompatibleChange matches the error of [App.Migrate], [App.Run] and [CheckShapes] if the code would lose or
// misread stored data. The error's text shows the declaration that resolves each change.
var ErrIncompatibleChange = shape.ErrIncompatible

// Shapes lists the parts of an application that read stored data, for [CheckShapes].
type Shapes struct {
	// Aggregates holds the catalog of each stream category. It must read every event of the category in full.
	Aggregates map[string]*eventstore.Catalog
	// Projections and Sagas may declare their own types for events, with only the fields that they need.
	Projections []projection.Definition
	Sagas       []saga.Definition
	// Bus has the handlers of queued commands.
	Bus *bus.Bus

	// Schema, Logger, Accept and AllowDataLoss are as in [Config].
	Schema        string
	Logger        *slog.Logger
	AllowDataLoss []string
	Accept        []string
}

// CheckShapes checks that the code can read all stored data, and records the shapes of its types: their field names and
// types. An [App] does this at start. Without an App, call CheckShapes after [postgres.Migrate], and before installing
// or serving anything.
//
// It fails with [ErrIncompatibleChange] in these cases:
//
//   - A field of a stored event, an unfinished saga's state or a queued command was renamed, dropped or retyped without
//     a declaration.
//   - A field of the result of a saga.Call was renamed or retyped while a saga has yet to read such a result.
//   - An aggregate lacks a stored event type or version.
//   - A new category has the events of a stored category that is no longer registered.
//   - An unmarshal method rejects a stored value.
//   - An event field is renamed while a worker runs, and no stored event has that field yet.
//
// The first call reads all stored payloads. Later calls read at most 1,000 events per aggregate, unless they find an
// undeclared change. If events have fields with your own unmarshal method, a call also reads a sample and the events
// since the last call.
//
// Code that has passed before can start again after a later release has added fields, types, versions or values. The
// check cannot detect a change of meaning, and does not inspect custom codecs.
func CheckShapes(ctx context.Context, pool *pgxpool.Pool, shapes Shapes) error {
	if pool == nil {
		return errors.New("daybook: check shapes: the pool is nil: pass the pool of the store's database")
	}
	if len(shapes.Aggregates)+len(shapes.Projections)+len(shapes.Sagas) == 0 && shapes.Bus == nil {
		return errors.New("daybook: check shapes: nothing to check: set Aggregates, Projections, Sagas or Bus")
	}
	shapes.Logger = cmp.Or(shapes.Logger, slog.Default())
	record, err := shapes.check(ctx, pool, shapeCheck{})
	if err == nil {
		// Without an App, only the aggregates' names are known, so no names are recorded.
		_, err = names.Checker{Shapes: shapes.checker(pool, nil), Claims: shapes.aggregateClaims(), Accept: shapes.Accept}.Check(ctx)
	}
	if err == nil {
		err = record()
	}
	if err != nil {
		return explainDenied(listMistakes(err))
	}
	scopes, _ := shapes.scopes() // check has already returned any error
	found, err := shapes.checker(pool, nil).LostTags(ctx, scopes...)
	if err != nil {
		return explainDenied(err)
	}
	found = append(found, shapes.tagFindings()...)
	finding.Accept(found, shapes.Accept)
	for _, f := range found {
		finding.Log(shapes.Logger, f)
	}
	return nil
}

// Shapes returns the stored types that the App registers, and any registration mistakes. It does not connect.
// It exists for daybooktest.CheckShapes, which applications call instead.
func (a *App) Shapes() ([]shape.Scope, error) {
	scopes, err := a.storedShapes().scopes()
	all := make([]shape.Scope, len(scopes))
	for i, s := range scopes {
		all[i] = s.Scope
	}
	return all, errors.Join(err, errors.Join(a.wiring.Mistakes...))
}

func (a *App) storedShapes() Shapes {
	s := Shapes{
		Aggregates: map[string]*eventstore.Catalog{}, Projections: a.wiring.Projections(), Sagas: a.wiring.Sagas, Bus: a.bus,
		Schema: a.cfg.Schema, Logger: a.cfg.Logger, AllowDataLoss: a.cfg.AllowDataLoss,
	}
	for _, r := range a.wiring.Aggregates {
		s.Aggregates[r.Category] = r.Events
	}
	return s
}

// checkImports repeats the check of [App.Open] if history may have been imported since.
func (a *App) checkImports(ctx context.Context) error {
	pool, _, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer pool.Close()
	if imported, err := shapecheck.HasImports(ctx, pool, a.cfg.Schema); err != nil || !imported {
		return err
	}
	return a.storedShapes().checkAndRecord(ctx, pool)
}

func (s Shapes) checkAndRecord(ctx context.Context, pool *pgxpool.Pool) error {
	record, err := s.check(ctx, pool, shapeCheck{budget: shapecheck.StartBudget()})
	if err != nil {
		return listMistakes(err)
	}
	return listMistakes(record())
}

// shapeCheck holds the options of a check of shapes; see [shapecheck.Checker].
type shapeCheck struct {
	budget      shapecheck.Budget
	development bool
}

// check compares the shapes with the stored data. It writes nothing but the progress of a long scan. The returned
// function records the shapes.
func (s Shapes) check(ctx context.Context, pool *pgxpool.Pool, options shapeCheck) (record func() error, err error) {
	scopes, err := s.scopes()
	if err != nil {
		return nil, err
	}
	safeHead := sync.OnceValues(func() (int64, error) {
		// Migrate has no open store, so open a temporary one. These settings work with and without a pooler.
		store, err := postgres.New(ctx, pool, postgres.Config{Schema: s.Schema, Logger: s.Logger, TransactionPooler: true})
		if errors.Is(err, eventstore.ErrHistory) { // a restored database may be migrated before an operator sets its epoch
			return 0, nil
		} else if err != nil {
			return 0, err
		}
		defer store.Close()
		head, err := store.SafeHead(ctx)
		return head.Ordinal(), err
	})
	checker := s.checker(pool, safeHead)
	checker.Budget = options.budget
	checker.Development = options.development
	tagsErr := checker.CheckTags(ctx, scopes...)
	if tagsErr != nil && !errors.Is(tagsErr, ErrIncompatibleChange) {
		return nil, tagsErr
	}
	record, err = checker.Check(ctx, scopes...)
	if err != nil && !errors.Is(err, ErrIncompatibleChange) {
		return nil, err
	}
	return record, errors.Join(tagsErr, err)
}

func (s Shapes) checker(pool *pgxpool.Pool, safeHead func() (int64, error)) shapecheck.Checker {
	return shapecheck.Checker{DB: pgsql.Maintenance(pool), Schema: cmp.Or(s.Schema, pgsql.DefaultSchema), Logger: s.Logger, Ignore: s.AllowDataLoss, SafeHead: safeHead}
}

// scopes returns the groups of types to check: one for each aggregate, consumer and saga state, one for the results of
// each saga version's calls, and one for all commands.
func (s Shapes) scopes() (scopes []shapecheck.Scope, err error) {
	for _, category := range slices.Sorted(maps.Keys(s.Aggregates)) {
		if s.Aggregates[category] == nil || (eventstore.StreamID{Category: category, ID: "1"}).Validate() != nil {
			return nil, fmt.Errorf("Shapes.Aggregates: entry %q is invalid: use the Category and Catalog of an aggregate type", category)
		}
		scopes = append(scopes, shapecheck.Aggregate(category, upcast.Of(s.Aggregates[category])))
	}
	aggregates := scopes
	addConsumer := func(name string, events *eventstore.Catalog) {
		if scope := shapecheck.Consumer(name, upcast.Of(events), aggregates); len(scope.Types) > 0 {
			scopes = append(scopes, scope)
		}
	}
	for i, p := range s.Projections {
		if wiring.IsNil(p) {
			return scopes, fmt.Errorf("Shapes.Projections: element %d is nil: pass a View or a Projection", i)
		}
		if p.Catalog() != nil {
			addConsumer("projection "+p.ConsumerRef().Name, p.Catalog())
		}
	}
	for i, d := range s.Sagas {
		if wiring.IsNil(d) {
			return scopes, fmt.Errorf("Shapes.Sagas: element %d is nil: pass a definition", i)
		}
		parts, err := d.Parts()
		if err != nil {
			return scopes, err
		}
		addConsumer("saga events "+d.Name(), parts.Events)
		if parts.State != nil {
			scopes = append(scopes, shapecheck.State(d.Name(), parts.Version(), parts.State))
		}
		results := upcast.Types{}
		for _, call := range parts.Calls {
			if call.Result != nil {
				results[call.Type] = &upcast.Type{Name: call.Type, Chain: call.Result}
			}
		}
		if len(results) > 0 {
			scopes = append(scopes, shapecheck.Results(d.Name(), parts.Version(), results))
		}
	}
	if s.Bus != nil {
		scopes = append(scopes, shapecheck.Commands(s.Bus.StoredTypes()))
	}
	return scopes, nil
}
