package sagamanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/saga"
)

// Manager runs sagas. It applies their events, replies, timers and operator actions, and sends their commands, with the
// guarantees that package saga lists.
//
// Any number of processes may run the same sagas. For each saga, one process handles the events and one handles the
// replies, while the others stand by. All of them fire timers. No transition happens twice.
//
// If a definition fails on an event, the event becomes a dead letter (see package outbox/deadletter) and blocks its
// partition key; other keys continue. If it fails on a timer, the timer is retried with backoff, and then the instance
// is stuck.
//
// A Manager is safe for concurrent use, but only one call of Run may be active at a time.
type Manager struct {
	pool  *pgxpool.Pool
	sagas []*runtime.Saga
	life  service.Lifecycle
	// checking is full while it is not the turn of another waiter to find out whether its instance is stuck.
	checking chan struct{}
}

// New validates the definitions and the configuration, without connecting to the database. It returns all errors
// joined; those in definitions are of type [*saga.DefinitionError].
//
// The source is the store's log or a subscription to its events. Without [saga.FromNow] or [saga.FromBeginning], a new saga
// starts where the source does: at the first event, or at the head if the subscription says so. The sender is usually
// the result of dispatch.ForSagas. A running manager shares a bounded set of connections with the other components
// created from pool.
//
// You may pass several versions of a saga. New instances use the highest, and existing instances keep their own. The
// versions must all be a [saga.Process] or all be a [saga.Flow]. Their state types may differ, because each version
// reads only the state that it stored.
func New(pool *pgxpool.Pool, source Source, sender Sender, cfg Config, definitions ...saga.Definition) (*Manager, error) {
	configErrs := service.ConfigErrors{Prefix: "saga: new manager: "}
	settings := cfg.resolve(&configErrs)
	names, versions := groupByName(&configErrs, definitions)
	for _, name := range names {
		checkVersions(&configErrs, name, versions[name], sender)
	}
	if err := configErrs.Err(); err != nil {
		return nil, err
	}
	m := &Manager{pool: pool, checking: make(chan struct{}, 1)}
	for _, name := range names {
		s, err := runtime.New(name, versions[name], source, sender, settings)
		if err != nil {
			return nil, fmt.Errorf("saga: new manager: %w", err)
		}
		m.sagas = append(m.sagas, s)
	}
	return m, nil
}

// Run runs the sagas until ctx is cancelled, and then returns nil within two seconds. Work in progress gets one second
// to finish. If a definition does not return in that time, Run returns an error that names it.
//
// Run fails immediately with an error for each saga that is not installed or whose tables are missing. If
// the database is unavailable, Run waits for it.
func (m *Manager) Run(ctx context.Context) error {
	ctx = tenancy.WholeLog(ctx)
	return m.life.Run(ctx, "saga: run: the manager", m.pool, m.setup, func(pool *service.Pool) error {
		var all sync.WaitGroup
		var workers []*consumer.Worker
		errs := make([]error, len(m.sagas))
		for n, s := range m.sagas {
			workers = append(workers, s.Events, s.Replies)
			s.Attach(ctx, pool)
			defer s.AddReport(pool)()
			all.Go(func() { errs[n] = s.Run(ctx, pool) })
		}
		err := consumer.Run(ctx, pool, workers...)
		for _, s := range m.sagas {
			all.Go(s.WaitForLocalSteps)
		}
		all.Wait()
		if err := errors.Join(append(errs, err)...); err != nil {
			return fmt.Errorf("saga: run: %w", err)
		}
		return nil
	})
}

// setup checks that all sagas are installed, and records their versions.
func (m *Manager) setup(ctx context.Context, db *pgxpool.Pool) error {
	var configErrs service.ConfigErrors
	for _, s := range m.sagas {
		if ok, err := isInstalled(ctx, db, s.Store); err != nil {
			configErrs.Add(err)
		} else if !ok {
			configErrs.Add(notInstalled(s.Store, "the saga is not installed"))
		} else {
			tenants, err := s.Store.HasTenants(ctx, db)
			s.HasTenants.Store(tenants)
			configErrs.Add(cmp.Or(err, s.Announce(ctx, db)))
		}
	}
	return configErrs.Err()
}

// Wake makes the manager check immediately for operator actions, buffered inputs and due timers. It never blocks.
// Calling it is optional, because the manager also checks every Config.Poll.
func (m *Manager) Wake() {
	for _, s := range m.sagas {
		s.Wake()
	}
}

// Pending describes work that is due now, or returns "" if there is none: unprocessed events and replies, due timers and
// retries, buffered inputs and running operator plans. It does not count commands in flight, dead letters, or inputs
// that wait for an operator. It queries the database, so it covers all processes. It is meant for tests.
func (m *Manager) Pending(ctx context.Context) (string, error) {
	for _, s := range m.sagas {
		if work, err := s.Pending(ctx, m.life.DB(m.pool)); err != nil {
			return "", err
		} else if work != "" {
			return fmt.Sprintf("saga %s has %s", s.Store.Saga, work), nil
		}
	}
	return "", nil
}

// Health reports the state of the manager's sagas as this process knows it, without querying the database. Each saga
// has four parts: events, replies, timers and operator actions.
//
// A part is not ready while it waits for an unavailable dependency, keeps retrying, or has stopped. Other states are:
//
//   - "standby" (ready): another process does the work, or a newer version of the saga is installed.
//   - "degraded" (ready): partition keys are blocked or instances are stuck. The reason counts up to 1,000 stuck
//     instances, as of the last poll. admin.List finds them.
//   - "overdue" (not ready): timers have been due for 30 s. The reason says why timers wait, even before that.
//   - "outdated" (not ready): a newer version is installed, and no process has handled its events for six times
//     Config.Lease. The reason has the remedy.
//
// The reason also counts abandoned reactions that are still running, and names the oldest; see Config.Timeout. It
// includes an [*eventstore.HistoryError], with its remedy, if the log is not the one that the saga has read.
func (m *Manager) Health(ctx context.Context) eventstore.Health {
	running := m.life.Running()
	h := eventstore.Health{Component: "sagas", Ready: running, State: "running"}
	if !running {
		h.State, h.Reason = "not running", "call Run"
	}
	for _, s := range m.sagas {
		s.AddHealth(ctx, &h, running)
	}
	return h
}

// Totals returns the value of a counter in this process for each saga, in the order of the definitions.
func (m *Manager) Totals(c runtime.Counter) []int64 {
	totals := make([]int64, len(m.sagas))
	for n, s := range m.sagas {
		totals[n] = s.Total(c)
	}
	return totals
}
