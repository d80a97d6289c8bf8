package daybook

import (
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/appview"
)

var _ appview.Source = lazyStore{}

// AppView describes the App to the console.
func (l lazyStore) AppView() appview.App {
	a := l.app
	a.mu.Lock()
	defer a.mu.Unlock()
	aggregates := map[string]appview.Aggregate{}
	for _, r := range a.wiring.aggregates {
		aggregates[r.category] = r.view
	}
	return appview.App{
		Pool: a.pool, Schema: a.cfg.Schema, Logger: a.cfg.Logger, Aggregates: aggregates,
		Pooler: a.cfg.Store.TransactionPooler, SessionPooler: a.cfg.Store.SessionPooler,
	}
}

func aggregateView[S, E any](typ *aggregate.Type[S, E]) appview.Aggregate {
	return appview.Aggregate{Events: typ.Catalog(), NewState: func() (any, func(any)) {
		var state S
		return &state, func(event any) { state = typ.Fold(state, event.(E)) }
	}}
}
