package service

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// The timeouts for writing a report, and for the last one at shutdown.
const reportTimeout, lastReportTimeout = time.Second, 250 * time.Millisecond

// reporters holds the reporter of each store that a pool serves.
type reporters struct {
	mu       sync.Mutex
	bySchema map[string]*report.Reporter
	stops    []func(context.Context)
	stopped  bool
}

// Reporter returns the reporter of the pool's workers on the store in schema. It runs until the pool is closed.
func (p *Pool) Reporter(schema string) *report.Reporter {
	all, schema := &p.reports, cmp.Or(schema, pgsql.DefaultSchema)
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.bySchema[schema] == nil {
		if all.bySchema == nil {
			all.bySchema = map[string]*report.Reporter{}
		}
		r := newReporter(schema, p.Roles, p.Leases, p.Latency, reportTimeout)
		r.ID += p.Session
		if all.bySchema[schema] = r; !all.stopped {
			all.stops = append(all.stops, r.Start())
		}
	}
	return all.bySchema[schema]
}

func (all *reporters) stop(latency *pgsql.Latency) {
	all.mu.Lock()
	stops := all.stops
	all.stops, all.stopped = nil, true
	all.mu.Unlock()
	stopReporters(latency, stops...)
}

func stopReporters(latency *pgsql.Latency, stops ...func(context.Context)) {
	ctx, cancel := latency.WithTimeout(context.Background(), lastReportTimeout)
	defer cancel()
	for _, stop := range stops {
		stop(ctx)
	}
}

func newReporter(schema string, roles []string, db *pgxpool.Pool, latency *pgsql.Latency, timeout time.Duration) *report.Reporter {
	return &report.Reporter{
		ID: OwnerName(), Schema: schema, Roles: roles,
		Connect: func(ctx context.Context, use func(context.Context, pgsql.Conn) error) error {
			return latency.WithConn(ctx, db, timeout, use)
		},
	}
}

// Reporter returns the reporter for a component that has no [Pool]. In an App with workers, that is their reporter.
// Otherwise it is a new one, which writes through db until leave is called.
func Reporter(ctx context.Context, schema string, db *pgxpool.Pool) (r *report.Reporter, leave func()) {
	env, _ := instrument.EnvFrom(ctx)
	if p, ok := env.Pool.(*Pool); ok {
		return p.Reporter(schema), func() {}
	}
	latency := new(pgsql.Latency)
	r = newReporter(schema, env.Roles, db, latency, 10*reportTimeout) // db can be busy, and serves no lease
	stop := r.Start()
	return r, func() { stopReporters(latency, stop) }
}
