package daybook

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/speedups"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/saga/scheduler"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox/commands"
)

type component interface {
	Run(context.Context) error
	Health(context.Context) eventstore.Health
}

// workers are the background components of one process.
type workers struct {
	// components are in shutdown order: each stops before those that consume its output.
	components []component
	// These are set for every role, because WaitIdle and package daybooktest query them. Each is nil if nothing is
	// registered for it.
	schedules  *scheduler.Runner
	sagas      *sagamanager.Manager
	dispatcher *dispatch.Dispatcher
}

// sources create a reader of the log or the outbox for each component.
type sources struct {
	log    func() consumer.Source
	outbox func() delivery.Rows
}

var replyTopics = sagamanager.ReplyTopic("*")

func isInternalTopic(topic string) bool {
	reply, _ := path.Match(replyTopics, topic) // the pattern is well formed
	return reply || topic == commands.Topic
}

// newWorkers constructs the components of all roles, so that every process reports the same mistakes. It keeps only
// those that this process runs. It does no I/O.
func (a *App) newWorkers(from sources) (workers, error) {
	w, cfg := &a.wiring, a.cfg
	var all workers
	var errs []error
	add := func(role Role, c component, err error) {
		if errs = append(errs, err); cfg.hasRole(role) {
			all.components = append(all.components, c)
		}
	}

	// subscribe returns nil if the subscription is invalid. matchesLog is set if the topic gives its readers what the log would.
	subscribe := func(s *wiring.Subscription, matchesLog bool) *delivery.Subscription {
		config := delivery.SubscriptionConfig{SubscriptionConfig: s.Config}
		if matchesLog {
			types := w.TypesReadFrom(s)
			config.CatchUp = from.log()
			config.Unrouted = func(ctx context.Context, db *pgxpool.Pool, after, through int64) (bool, error) {
				log := eventlog.Reader{DB: db, Schema: cfg.Schema, Mode: pgx.QueryExecModeExec}
				return log.HasUnrouted(ctx, s.Config.Topic, types, after, through)
			}
		}
		topic, err := delivery.NewSubscription(from.outbox(), s.Broker, config)
		errs = append(errs, err)
		s.Active.Store(topic)
		return topic
	}
	events, queued := from.log, dispatch.Local(from.outbox())
	if s := w.EventTopic; s != nil && (cfg.hasRole(Projections) || cfg.hasRole(Sagas)) {
		if topic := subscribe(s, true); topic != nil {
			events = func() consumer.Source { return topic }
		}
	}
	relay := delivery.Config{Config: cfg.Relay, LocalTopics: []string{replyTopics}, CleanEvery: inner.Of(&cfg).RelayCleanEvery}
	if s := w.CommandTopic; s == nil {
		relay.LocalTopics = append(relay.LocalTopics, commands.Topic)
	} else if cfg.hasRole(Sagas) {
		if topic := subscribe(s, false); topic != nil {
			queued = topic
		}
	}
	ownTopics := map[*wiring.Subscription]*delivery.Subscription{}
	for _, s := range w.ProjectionTopics {
		if cfg.hasRole(Projections) {
			ownTopics[s] = subscribe(s, w.MatchesLog(s))
		}
	}

	for _, name := range slices.Sorted(maps.Keys(w.Inboxes)) {
		add(Messaging, w.Inboxes[name], nil)
	}
	if len(w.Jobs) > 0 {
		runner, err := scheduler.NewRunner(a.pool, scheduler.Config{Config: cfg.Schedules, Refresh: inner.Of(&cfg).ScheduleRefresh}, w.Jobs...)
		add(Sagas, runner, err)
		all.schedules = runner
	}
	if len(w.Sagas) > 0 {
		manager, err := sagamanager.New(a.pool, events(), dispatch.ForSagas(a.bus, from.outbox()), sagamanager.Config{Config: cfg.Sagas, Wake: a.wake}, w.Sagas...)
		add(Sagas, manager, err)
		all.sagas = manager
	}
	if len(a.bus.Types()) > 0 {
		dispatcher, err := dispatch.NewDispatcher(a.pool, queued, a.bus, dispatch.Config{Config: cfg.Commands, Tuning: inner.Of(&cfg).Commands, Wake: a.wake})
		add(Sagas, dispatcher, err)
		all.dispatcher = dispatcher
	}
	for _, r := range w.Runners() {
		config, source := *cmp.Or(r.Settings, &cfg.Projections), events()
		if topic := ownTopics[r.Topic]; topic != nil {
			source = topic
		}
		runner, err := projector.NewRunner(a.pool, source, config, slices.Concat(r.Async, r.Inline)...)
		if err == nil {
			err = runner.Mirror(r.Mirrors...)
		}
		add(Projections, runner, err)
	}
	if len(w.Brokers.Brokers) > 0 {
		relay, err := delivery.NewRelay(a.pool, from.outbox(), w.Brokers, relay)
		add(Messaging, relay, err)
	}
	return all, errors.Join(errs...)
}

// reportSpeedups logs the speed-ups that are off, and adds them to the report of the process.
func (a *App) reportSpeedups(store *pgstore.Store, cfg pgstore.Config, conns *pgxpool.Config) {
	speedups.Setup{
		Program: &a.wiring, Bus: a.bus, Middleware: a.cfg.givenMiddleware,
		Unshared: ability.Of(store).Unshared, Inline: cfg.Inline,
		LocalBudget: a.cfg.Sagas.LocalBudget, RunsSagas: a.cfg.hasRole(Sagas),
		Pooler: cfg.TransactionPooler, QueryMode: conns.ConnConfig.DefaultQueryExecMode,
	}.Explain(&a.speedups)
	a.speedups.Start(a.cfg.Logger)
	a.tally.IncludeSpeedups(&a.speedups)
}
