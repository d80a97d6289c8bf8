package saga

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/saga/internal/runtime"
)

// Manager runs sagas: it follows the events that concern them, sends their commands, takes what became of those, lets due
// timers fire, and carries out what operators decide. Any number of processes may run the same sagas: one of them takes the
// events of each, one its replies, and all of them fire timers; the others wait to take over. No transition happens twice.
//
// What an event brings about is committed in one transaction: the state of the instances and their history, the commands,
// the timers, and the place in the log. An event at which a definition fails sets its sequence aside, which are the events
// with its partition key, and everything else goes on, as with a projection; it is a letter for package outbox/deadletter. A
// timer at which it fails is tried again with pauses, and then its instance is stuck.
//
// A Manager is safe for concurrent use, but Run only once at a time.
type Manager struct {
	pool  *pgxpool.Pool
	sagas []*runtime.Saga
	life  service.Lifecycle
}

// NewManager checks definitions and configuration; it does not touch the database. Several versions of one saga may be
// passed: new instances begin with the highest, and each keeps its own. They are of one kind, a [Process] or a [Flow]; the
// type of the state may differ, for what is stored is read by the version that it was stored by.
// While it runs, it shares a bounded set of connections with the other components made from pool.
//
// source is the log of the store or what is published of it. Without [FromNow] or [FromBeginning], a new saga begins where
// the source does: at the first event, or at the head if a subscription says so. sender is commands.ForSagas. The errors of
// all faults are joined; those of definitions are [*DefinitionError].
func NewManager(pool *pgxpool.Pool, source Source, sender Sender, cfg Config, definitions ...Definition) (*Manager, error) {
	faults := service.ConfigErrors{Prefix: "saga: new manager: "}
	faults.Require(pool != nil, "pool is nil: pass the pool of the store's database")
	faults.Require(source != nil, "source is nil: pass the store's Log, or an outbox.Subscription")
	faults.Require(sender != nil, "sender is nil: pass what commands.ForSagas returns")
	faults.Require(len(definitions) > 0, "there are no definitions: pass at least one")
	settings := cfg.resolve(&faults)
	names, versions := groupByName(&faults, definitions)
	for _, name := range names {
		checkVersions(&faults, name, versions[name], sender)
	}
	if err := faults.Err(); err != nil {
		return nil, err
	}
	m := &Manager{pool: pool}
	for _, name := range names {
		s, err := runtime.New(name, versions[name], source, sender, settings)
		if err != nil {
			return nil, fmt.Errorf("saga: new manager: %w", err)
		}
		m.sagas = append(m.sagas, s)
	}
	return m, nil
}

// Run works until ctx ends, and then returns nil within two seconds: what is in hand may finish for one second. It returns
// at once with a [*NotInstalledError] for each saga that is not registered or whose tables are missing, and with an error
// that names definitions that do not return when the end is asked for. A database that is away is waited for.
func (m *Manager) Run(ctx context.Context) error {
	return m.life.Run(ctx, "saga: run: the manager", m.pool, m.setup, func(pool *service.Pool) error {
		var all sync.WaitGroup
		var workers []*consumer.Worker
		errs := make([]error, len(m.sagas))
		for n, s := range m.sagas {
			workers = append(workers, s.Events, s.Replies)
			all.Go(func() { errs[n] = s.Run(ctx, pool) })
		}
		err := consumer.Run(ctx, pool, workers...)
		all.Wait()
		if err := errors.Join(append(errs, err)...); err != nil {
			return fmt.Errorf("saga: run: %w", err)
		}
		return nil
	})
}

// setup checks that all sagas are installed, and records their versions.
func (m *Manager) setup(ctx context.Context, db *pgxpool.Pool) error {
	var faults service.ConfigErrors
	for _, s := range m.sagas {
		if ok, err := registered(ctx, db, s.Store); err != nil {
			faults.Add(err)
		} else if !ok {
			faults.Add(&NotInstalledError{s.Store.Schema, s.Store.Saga, missingRows})
		} else {
			faults.Add(s.Announce(ctx, db))
		}
	}
	return faults.Err()
}

// Wake makes the manager look at once for what operators have decided, and for inputs and timers that can be taken. It never
// blocks, and nothing depends on it: Config.Poll bounds how late the manager is.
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
