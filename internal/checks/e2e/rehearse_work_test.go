package e2e_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

type (
	permitFiled     struct{}
	permitGranted   struct{}
	permitSigned    struct{}
	permitWithdrawn struct{}
	permitRemind    struct{ Text string }
	permitArchive   struct{}
	permitState     struct{}
)

// permitRelease is the code of a release with a process, a flow, a delayed command, a reactor and a job.
type permitRelease struct {
	cfg              daybook.Config
	granted          eventstore.EventType[permitGranted]
	start, answer    func(id string) string // key functions
	cancel           func(id string) string
	signs, onlySigns bool // the sagas also or only wait for permitSigned
	timer            string
	remind           []bus.TypeOption
	without          []string
}

func deployedPermits() permitRelease {
	same := func(id string) string { return id }
	r := permitRelease{granted: eventstore.TypeOf[permitGranted]("permit.granted"), start: same, answer: same, cancel: same, timer: "lapse"}
	r.cfg = oneAttempt()
	r.cfg.MaxConns = apptest.FewConns
	return r
}

func (r permitRelease) events() *eventstore.Catalog {
	return eventstore.NewCatalog(r.granted, eventstore.TypeOf[permitFiled]("permit.filed"),
		eventstore.TypeOf[permitSigned]("permit.signed"), eventstore.TypeOf[permitWithdrawn]("permit.withdrawn"))
}

func permitKey[E any](key func(string) string) saga.Key[E] {
	return saga.KeyOf(func(e saga.Event[E]) string { return key(e.Stream.ID) })
}

func permitAnswer[E any](key func(string) string) saga.Answer[permitState] {
	return saga.OnKey(permitKey[E](key), func(s permitState, _ saga.Event[E]) permitState { return s })
}

func permitReaction[E any](key func(string) string) saga.Reaction[permitState] {
	return saga.ReactKey(permitKey[E](key), func(s permitState, _ saga.Event[E], fx *saga.Effects) permitState {
		fx.Complete()
		return s
	})
}

func (r permitRelease) sagas() []saga.Definition {
	events := r.events()
	start := saga.StartOnKey(func(saga.Event[permitFiled]) permitState { return permitState{} }, permitKey[permitFiled](r.start))
	var answers []saga.Answer[permitState]
	reactions := []saga.Reaction[permitState]{
		saga.React(func(s permitState, _ saga.Event[permitFiled], fx *saga.Effects) permitState {
			fx.After(r.timer, time.Hour)
			return s
		}),
		saga.ReactTimer(r.timer, func(s permitState, _ *saga.Effects) permitState { return s }),
		permitReaction[permitWithdrawn](r.cancel),
	}
	if !r.onlySigns {
		answers = append(answers, permitAnswer[permitGranted](r.answer))
		reactions = append(reactions, permitReaction[permitGranted](r.answer))
	}
	if r.signs || r.onlySigns {
		answers = append(answers, permitAnswer[permitSigned](r.answer))
		reactions = append(reactions, permitReaction[permitSigned](r.answer))
	}
	return []saga.Definition{
		saga.Define(saga.Process[permitState]{
			Name: "process", Version: 1, Events: events, Start: start,
			CancelRefused: saga.Send(func(permitState) (string, permitRemind) { return "clerk", permitRemind{} }),
			CancelOn:      []saga.Answer[permitState]{permitAnswer[permitWithdrawn](r.cancel)},
			Steps: []saga.Step[permitState]{
				{Name: "decide", Do: saga.Wait[permitState](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "only waits", Succeeded: answers},
			},
		}),
		saga.Define(saga.Flow[permitState]{Name: "flow", Version: 1, Events: events, Start: start, Reactions: reactions}),
		saga.After("after", time.Hour, events,
			saga.When(func(e saga.Event[permitFiled]) (string, permitRemind) {
				return r.start(e.Stream.ID), permitRemind{"late"}
			}),
			saga.Unless(permitKey[permitGranted](r.answer), permitKey[permitWithdrawn](r.cancel))),
		saga.NewReactor("reactor", events, saga.WhenEach(func(e saga.Event[permitWithdrawn], send func(string, any)) {
			if e.Stream.ID == "unknown" {
				panic("no such permit")
			}
			send(e.Stream.ID, permitArchive{})
		})),
	}
}

func (r permitRelease) app(t *testing.T, pool *pgxpool.Pool) *daybook.App {
	app := daybook.New(pool, r.cfg)
	t.Cleanup(app.Close)
	daybook.Handle(app, "permit.remind", func(context.Context, string, permitRemind) (bus.Reply, error) { return bus.Reply{}, nil }, append(r.remind, bus.CallsOut())...)
	if !slices.Contains(r.without, "archive") {
		daybook.Handle(app, "permit.archive", func(context.Context, string, permitArchive) (bus.Reply, error) { return bus.Reply{}, nil }, bus.CallsOut())
	}
	if !slices.Contains(r.without, "job") {
		app.Schedule(schedule.Job{Name: "census", Cron: "0 0 29 2 *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error { return nil }})
	}
	app.Sagas(slices.DeleteFunc(r.sagas(), func(d saga.Definition) bool { return slices.Contains(r.without, d.Name()) })...)
	return app
}

func (r permitRelease) record(ctx context.Context, t *testing.T, app *daybook.App, id string, payload any) {
	data, err := r.events().Encode(payload)
	livetest.Check(t, err)
	stream := eventstore.NewStreamID("permit", id)
	if r.cfg.Tenants {
		stream = stream.InTenant("acme")
	}
	_, err = app.Store().Append(ctx, eventstore.To(stream, eventstore.AnyVersion, data))
	livetest.Check(t, err)
}

// fill leaves the permits 1 and 2 undecided, 3 granted and 4 withdrawn. Three commands
// to archive wait: one of the reactor, one in the queue, and one that no dispatcher has read.
func (r permitRelease) fill(t *testing.T) *pgxpool.Pool {
	pool := pgtest.New(t)
	livetest.Exec(t, pool, "INSERT INTO daybook.command_types (type, paused_at) VALUES ('permit.archive', now())")
	app := apptest.Start(t, r.app(t, pool))
	ctx := t.Context()
	if r.cfg.Tenants {
		apptest.AddTenant(t, app, "idle")
		ctx = apptest.AddTenant(t, app, "acme")
	}
	for _, id := range []string{"1", "2", "3", "4"} {
		r.record(ctx, t, app, id, permitFiled{})
	}
	r.record(ctx, t, app, "3", permitGranted{})
	r.record(ctx, t, app, "4", permitWithdrawn{})
	r.record(ctx, t, app, "unknown", permitWithdrawn{})
	_, err := app.Enqueue(ctx, "5", permitArchive{})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the work waits", `
SELECT count(ended_at) = 6 AND count(*) = 12 AND (SELECT count(*) = 2 FROM daybook.queued_commands)
   AND EXISTS (SELECT FROM daybook.letters) AND EXISTS (SELECT FROM daybook.schedules)
  FROM daybook.sagas`)
	app.Close()
	sender := r.app(t, pool)
	_, err = sender.Enqueue(ctx, "6", permitArchive{})
	livetest.Check(t, err)
	sender.Close()
	return pool
}

func otherPermitKey(id string) string { return "permit-" + id }

func TestRehearseStoredWork(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	deployed := deployedPermits()
	deployed.cfg.Tenants = true
	pool := deployed.fill(t)
	livetest.Exec(t, pool, "INSERT INTO daybook.schedule_firings (job, tenant, slot, state) VALUES ('census', '', now(), 'retrying')")
	next := func(t *testing.T, change func(*permitRelease), problems ...string) daybook.Rehearsal {
		t.Helper()
		r := deployed
		change(&r)
		return wantProblems(t.Context(), t, r.app(t, pool), problems...)
	}
	allSagas := []string{"saga-stranded:after", "saga-stranded:flow", "saga-stranded:process"}

	t.Run("unchanged", func(t *testing.T) {
		defer keepsContents(t, pool)()
		report := next(t, func(*permitRelease) {})
		for title, n := range map[string]int64{"saga process": 2, "saga flow": 2, "saga after": 2, "command permit.remind": 2, "command permit.archive": 3} {
			if p := wantPart(t, report, title, n); p.NotCompared != "" {
				t.Errorf("%s: not compared: %s", title, p.NotCompared)
			}
		}
	})
	for text, change := range map[string]func(*permitRelease){
		"their start events no longer have these keys": func(r *permitRelease) {
			r.start = otherPermitKey
			r.answer = otherPermitKey
			r.cancel = otherPermitKey
		},
		`the key of "permit.granted" has changed`:   func(r *permitRelease) { r.answer = otherPermitKey },
		`the key of "permit.withdrawn" has changed`: func(r *permitRelease) { r.cancel = func(string) string { panic("no key") } },
	} {
		t.Run(text, func(t *testing.T) {
			report := next(t, change, allSagas...)
			wantPart(t, report, "saga process", 2, "acme/1", "acme/2")
			wantInReport(t, report, text)
		})
	}
	t.Run("no further starts", func(t *testing.T) {
		next(t, func(r *permitRelease) { r.start = func(string) string { return "" } })
	})
	t.Run("timer", func(t *testing.T) {
		wantInReport(t, next(t, func(r *permitRelease) { r.timer = "expire" }, "saga-stranded:flow"), `no longer has timer "lapse"`)
	})
	t.Run("removed code", func(t *testing.T) {
		report := next(t, func(r *permitRelease) { r.without = []string{"archive", "job", "reactor"} },
			"start-refused", "command-stranded:permit.archive", "job-stranded:census", "saga-stranded:reactor")
		wantInReport(t, report, "3 of 3 waiting commands", "no handler", "1 unfinished firing", "1 dead letter")
		wantInReport(t, report, livetest.QueryColumn[string](t, pool, "SELECT id::text FROM daybook.queued_commands")...)
	})
	t.Run("one tenant", func(t *testing.T) {
		r := deployed
		r.without = []string{"archive"}
		wantProblems(daybook.WithTenant(t.Context(), "idle"), t, r.app(t, pool))
		report := wantProblems(daybook.WithTenant(t.Context(), "acme"), t, r.app(t, pool), "command-stranded:permit.archive")
		wantInReport(t, report, "3 of 3 waiting commands")
	})
	t.Run("unreadable command", func(t *testing.T) {
		type before permitRemind
		fails := eventstore.Upcast(1, func(before) (permitRemind, error) { return permitRemind{}, errors.New("no language") })
		report := next(t, func(r *permitRelease) { r.remind = []bus.TypeOption{bus.Upcasters(fails)} }, "command-stranded:permit.remind")
		wantPart(t, report, "command permit.remind", 2, "after acme/1", "after acme/2")
		wantInReport(t, report, "no language")
	})
	t.Run("handler of another program", func(t *testing.T) {
		livetest.Exec(t, pool, `UPDATE daybook.shapes SET record = jsonb_set(record, '{command permit.archive,programs}', '["archiver"]') WHERE scope = 'names'`)
		wantInReport(t, next(t, func(r *permitRelease) { r.without = []string{"archive"} }), "which another program handles")
	})
	t.Run("moved instances", func(t *testing.T) {
		livetest.Exec(t, pool, "UPDATE daybook.sagas SET began = 0; UPDATE daybook.saga_history SET position = 0")
		report := next(t, func(r *permitRelease) { r.start = otherPermitKey }, allSagas...)
		wantInReport(t, report, `not compared: the key of "permit.granted"`)
		report = next(t, func(r *permitRelease) { r.start = func(string) string { return "" } }) // no key is known to differ
		wantInReport(t, report, `not compared: the key of "permit.granted"`)
	})
	t.Run("buffered event", func(t *testing.T) {
		livetest.Exec(t, pool, "UPDATE daybook.sagas SET paused_at = now() WHERE saga = 'process' AND key = 'acme/2'")
		app := apptest.Start(t, deployed.app(t, pool))
		deployed.record(daybook.WithTenant(t.Context(), "acme"), t, app, "2", permitGranted{})
		livetest.Until(t, pool, "the event is buffered", "SELECT sum(held) = 1 FROM daybook.sagas")
		app.Close()
		next(t, func(*permitRelease) {})
		type before permitGranted
		fails := eventstore.Upcast(1, func(before) (permitGranted, error) { return permitGranted{}, errors.New("no clerk") })
		report := next(t, func(r *permitRelease) { r.granted = eventstore.TypeOf[permitGranted]("permit.granted", fails) }, "saga-stranded:process")
		wantPart(t, report, "saga process", 2, "acme/2")
	})
	t.Run("removed inbox", func(t *testing.T) {
		livetest.Exec(t, pool, `
INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('appeals', 1, 'inbox');
UPDATE daybook.letters SET consumer = 'appeals', version = 1`)
		next(t, func(*permitRelease) {}, "inbox-stranded:appeals")
	})
}

func TestAnotherAwaitedEventIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	deployed := deployedPermits()
	pool := deployed.fill(t)
	changed := deployed
	changed.onlySigns = true
	added := deployed
	added.signs = true
	renamed := deployed
	renamed.granted = eventstore.TypeOf[permitGranted]("permit.issued", eventstore.RenamedFrom("permit.granted"))
	findings := []string{"saga-steps-changed:process", "saga-steps-changed:flow"}
	check := func(t *testing.T) {
		wantInReport(t, wantProblems(t.Context(), t, added.app(t, pool)), `not compared: the key of "permit.signed"`)
		wantProblems(t.Context(), t, renamed.app(t, pool))
		report := wantProblems(t.Context(), t, changed.app(t, pool), append(findings, "saga-stranded:flow", "saga-stranded:process")...)
		wantPart(t, report, "saga process", 2, "1", "2")
		wantInReport(t, report, `"permit.granted"`, `step "decide"`)

		for range 2 { // the first start records the new types
			livetest.Check(t, changed.app(t, pool).Migrate(t.Context()))
			wantStoredFindings(t, pool, slices.Sorted(slices.Values(findings))...)
		}
		livetest.Check(t, deployed.app(t, pool).Migrate(t.Context()))
		wantStoredFindings(t, pool)
	}
	t.Run("recorded routes", check)
	livetest.Exec(t, pool, `
UPDATE daybook.sagas SET progress = convert_to((convert_from(progress, 'UTF8')::jsonb #- '{extra,routes:}')::text, 'UTF8');
DELETE FROM daybook.shapes WHERE scope LIKE 'former %'`)
	t.Run("instances of an earlier release", check)
}
