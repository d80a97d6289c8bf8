package daybook

import (
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/appview"
)

// Describe returns the App's settings and registrations. It neither connects nor ends registration. It exists for
// packages console and telemetry; applications do not need it.
func (a *App) Describe() appview.App {
	return appview.App{
		Pool: a.pool, Schema: a.cfg.Schema, Logger: a.cfg.Logger, Latency: &a.latency,
		Pooler: a.cfg.Store.TransactionPooler, SessionPooler: a.cfg.Store.SessionPooler,
		Commands: func() []string { return a.bus.Types() }, Projections: a.projectionNames, Aggregate: a.findAggregate,
	}
}

func (a *App) projectionNames() (names []string) {
	for _, p := range a.wiring.projections() {
		names = append(names, p.ConsumerRef().Name)
	}
	return names
}

func (a *App) findAggregate(category string) (appview.Aggregate, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range a.wiring.aggregates {
		if r.category == category {
			return r.view, true
		}
	}
	return appview.Aggregate{}, false
}

// aggregateView returns the untyped form of typ, with which the console folds a stream.
func aggregateView[S, E any](typ *aggregate.Type[S, E]) appview.Aggregate {
	return appview.Aggregate{Events: typ.Catalog(), NewState: func() (any, func(any)) {
		var state S
		return &state, func(event any) { state = typ.Fold(state, event.(E)) }
	}}
}
