package daybook

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
	"github.com/daybook-go/daybook/internal/wiring"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/projection"
)

// viewFindings reports the risks in the definitions of views, windows and saga keys.
func (a *App) viewFindings(context.Context, *pgxpool.Pool) ([]Finding, error) {
	subjects, err := inspectAll(a.wiring.Projections())
	found := a.mergedAggregates(subjects, a.declaredSources())
	for _, s := range subjects {
		found = append(found, s.Findings...)
	}
	return found, err
}

// auditKeys reports keys that merge different aggregates, in the cases that only the stored events reveal.
func (a *App) auditKeys(ctx context.Context, pool *pgxpool.Pool) ([]Finding, error) {
	subjects, err := inspectAll(a.wiring.Projections())
	if err != nil || len(subjects)+len(a.wiring.Sagas) == 0 {
		return nil, err
	}
	sources := a.declaredSources()
	atStart := a.mergedAggregates(subjects, sources)
	if err := sources.Read(ctx, pool, a.cfg.Schema); err != nil {
		return nil, fmt.Errorf("audit the keys of projections and sagas: %w", err)
	}
	return slices.DeleteFunc(a.mergedAggregates(subjects, sources), func(f Finding) bool {
		return slices.ContainsFunc(atStart, func(known Finding) bool { return known.ID() == f.ID() })
	}), nil
}

// auditViews compares a few rows of each view and window with a replay.
func (a *App) auditViews(ctx context.Context, pool *pgxpool.Pool) ([]Finding, error) {
	projections := a.wiring.Inline
	if a.consumesWholeLog() {
		projections = a.wiring.Projections()
	}
	subjects, err := inspectAll(projections)
	r := a.opened.Load()
	if err != nil || r == nil {
		return nil, err
	}
	if r.pool != nil && pool == r.pool.Background && len(subjects) > 0 { // every start runs the audit, and with it the folds
		notes := crash.Notes{Pool: r.pool, Ref: registry.Ref{Store: a.cfg.Schema, Name: "view audit"}, Log: a.cfg.Logger}
		end, ok := notes.BeginOptional(ctx, crash.IDOf([]byte(report.BuildID())))
		if !ok {
			return nil, errors.New("skipped the audit of views: two audits by this build are still running, or their processes died")
		}
		defer end()
	}
	return a.viewAudits.Run(ctx, viewcheck.Log{Pool: pool, SafeHead: r.store.SafeHead}, subjects)
}

// consumesWholeLog reports whether asynchronous projections receive every event of the log, unchanged.
func (a *App) consumesWholeLog() bool {
	s := a.wiring.EventTopic
	return s == nil || slices.ContainsFunc(a.wiring.Routes, func(r eventstore.Route) bool {
		return r.Topic == s.Config.Topic && len(r.Categories)+len(r.Types)+len(r.Patterns) == 0 && r.Where == nil && r.Map == nil
	})
}

func inspectAll(projections []projection.Definition) (subjects []viewcheck.Subject, err error) {
	for _, p := range projections {
		s, err := projection.Inspect(p)
		if err != nil {
			return nil, err
		}
		subjects = append(subjects, s)
	}
	return subjects, nil
}

// declaredSources maps each event type to the categories that declare it. It skips a catalog of several types that
// aggregates share, because that does not show which aggregate appends which type.
func (a *App) declaredSources() viewcheck.Sources {
	sources := viewcheck.Sources{}
	for _, r := range a.wiring.Aggregates {
		types := r.Events.Types()
		shares := func(o wiring.Aggregate) bool {
			return o.Category != r.Category && slices.Equal(o.Events.Types(), types)
		}
		if len(types) > 1 && slices.ContainsFunc(a.wiring.Aggregates, shares) {
			continue
		}
		for _, t := range types {
			sources[t] = append(sources[t], r.Category)
		}
	}
	return sources
}

// mergedAggregates reports projections and sagas that are keyed by stream ID but read several categories.
func (a *App) mergedAggregates(subjects []viewcheck.Subject, sources viewcheck.Sources) (found []Finding) {
	report := func(kind, name string, keys viewcheck.Keys, remedy string) {
		if categories := keys.Merged(sources); len(categories) > 0 {
			found = append(found, Finding{
				Code: "key-merges-aggregates", Subject: name, Remedy: remedy,
				Cause: fmt.Sprintf("%s %q is keyed by stream ID and reads the categories %q, so aggregates with the same ID are merged", kind, name, categories),
			})
		}
	}
	for _, s := range subjects {
		report("projection", s.Ref.Name, s.Keys, "key it by projection.ByStreamName or e.Stream.String() in a new Version")
	}
	for _, d := range a.wiring.Sagas {
		parts, err := d.Parts()
		if err != nil || parts.Machine == nil {
			continue
		}
		keys := viewcheck.Keys{}
		for _, t := range parts.StartTypes {
			if viewcheck.ReturnsID(func(stream eventstore.StreamID) string {
				// Without a payload, only the default key succeeds.
				key, _, _ := parts.Machine.Starts(&eventstore.RecordedEvent{Stream: stream, EventData: eventstore.EventData{Type: t}}, nil)
				return key
			}) {
				keys.Add(viewcheck.StreamID, t)
			}
		}
		report("saga", d.Name(), keys, "give its start events a key function, such as one that returns e.Stream.String()")
	}
	return found
}
