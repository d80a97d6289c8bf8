package wiring

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/projection/eventtable"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/projection"
)

// InspectAll returns the untyped forms of projections.
func InspectAll(projections []projection.Definition) (subjects []viewcheck.Subject, err error) {
	for _, p := range projections {
		s, err := projector.Inspect(p)
		if err != nil {
			return nil, err
		}
		subjects = append(subjects, s)
	}
	return subjects, nil
}

// ConsumesWholeLog reports whether p receives every event of its types in the log, unchanged.
func (w *Program) ConsumesWholeLog(p projection.Definition) bool {
	if s := w.TopicOf(p.ConsumerRef()); s != nil {
		return w.MatchesLog(s)
	}
	s := w.EventTopic
	return s == nil || p.IsInline() || slices.ContainsFunc(w.Routes, func(r eventstore.Route) bool {
		return r.Topic == s.Config.Topic && len(r.Categories)+len(r.Types)+len(r.Patterns) == 0 && r.Where == nil && r.Map == nil
	})
}

// Tags returns the admin of the App's tags and unique keys. Only aggregates declare them, because only they append.
func (w *Program) Tags(pool *pgxpool.Pool, schema string) tagadmin.Admin {
	admin := tagadmin.Admin{DB: pool, Schema: schema}
	for _, r := range w.Aggregates {
		admin.Writers = append(admin.Writers, tagadmin.Writer{Category: r.Category, Events: r.Events})
	}
	return admin
}

// EventSources returns the catalogs of all aggregates, followed by more.
func (w *Program) EventSources(more []*eventstore.Catalog) (sources []eventtable.Source) {
	for _, r := range w.Aggregates {
		sources = append(sources, eventtable.Source{Category: r.Category, Events: r.Events})
	}
	for _, events := range more {
		sources = append(sources, eventtable.Source{Events: events})
	}
	return sources
}

// OpenKeys opens the privacy keys. It returns nil if they are neither needed nor configured.
func (w *Program) OpenKeys(ctx context.Context, pool *pgxpool.Pool, cfg privacy.Config) (*privacy.Keys, error) {
	if !w.NeedsKeys && cfg.KMS == nil {
		return nil, nil
	}
	return privacy.Open(ctx, pool, cfg)
}

// InstallSagas installs the sagas. With dryRun, it only returns the reasons not to.
func (w *Program) InstallSagas(ctx context.Context, pool *pgxpool.Pool, schema string, accept []string, dryRun bool) error {
	cfg := sagamanager.InstallConfig{RequireStart: true, RefuseRename: true, Accept: accept, DryRun: dryRun}
	return sagamanager.Schema(schema).InstallWith(ctx, pool, cfg, w.Sagas...)
}
