package laws

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

// wholePart is one event of an append.
type wholePart struct {
	Append string
	Fault  wholeFault
}

type (
	wholeDebit  wholePart
	wholeCredit wholePart
	// wholePause makes its append wait in the middle of its insert; see wholePauseSQL.
	wholePause struct{}
)

var wholeEvents = eventstore.NewCatalog(
	eventstore.TypeOf[wholeDebit]("whole.debit"), eventstore.TypeOf[wholeCredit]("whole.credit"), eventstore.TypeOf[wholePause]("whole.pause"))

// wholeFault is what a handler does when it first gets an event. A fold panics instead, unless it is inline.
type wholeFault string

const (
	wholeError      wholeFault = "error"
	wholeLasting    wholeFault = "lasting" // an error in the first wholeLastingRuns runs
	wholeOutage     wholeFault = "outage"
	wholeDisconnect wholeFault = "disconnect"
)

const wholeLastingRuns = 4

// wholeRuns counts the runs of each append's faulty event in one projection.
type wholeRuns struct{ sync.Map }

func (r *wholeRuns) fails(part wholePart) bool {
	if part.Fault == "" {
		return false
	}
	runs, _ := r.LoadOrStore(part.Append, new(atomic.Int64))
	n := runs.(*atomic.Int64).Add(1)
	return n == 1 || part.Fault == wholeLasting && n <= wholeLastingRuns
}

var errWholeOutage = errors.New("the provider is down")

// wholeRow counts the events of an append that a projection has seen.
type wholeRow struct{ Debits, Credits int }

type wholeForm string

const (
	wholeView    wholeForm = "view"
	wholeInline  wholeForm = "inline"
	wholeHandler wholeForm = "handler"
)

type wholeProjection struct {
	Form    wholeForm
	Credits bool // it selects credits too
	// BatchSize, unless it is 0, is a setting of its own. An inline view ignores it.
	BatchSize int
}

// wholeProgram is an App.
type wholeProgram struct {
	Projections []wholeProjection
	BatchSize   int
	Tenants     bool
	Stop, Park  bool // Stop takes precedence
	Subscribes  bool // its projections then have FromLog
	FixedClock  bool
	Timeout     time.Duration

	ViewInterval time.Duration
}

func wholePrograms() *rapid.Generator[wholeProgram] {
	projections := rapid.Custom(func(t *rapid.T) wholeProjection {
		return wholeProjection{
			Form:    rapid.SampledFrom([]wholeForm{wholeView, wholeHandler, wholeInline}).Draw(t, "form"),
			Credits: rapid.Bool().Draw(t, "credits"),

			BatchSize: rapid.SampledFrom([]int{0, 0, 3}).Draw(t, "own batch size"),
		}
	})
	return rapid.Custom(func(t *rapid.T) wholeProgram {
		return wholeProgram{
			Projections: rapid.SliceOfN(projections, 2, 3).Draw(t, "projections"),
			BatchSize:   rapid.SampledFrom([]int{0, 7, 64, 1}).Draw(t, "batch size"),
			Tenants:     rapid.Bool().Draw(t, "tenants"),
			Stop:        rapid.IntRange(0, 3).Draw(t, "stop") == 3,
			Park:        rapid.IntRange(0, 7).Draw(t, "park") == 7,
			Subscribes:  rapid.IntRange(0, 3).Draw(t, "source") == 3,
			FixedClock:  rapid.Bool().Draw(t, "fixed clock"),

			ViewInterval: drawViewInterval(t),
		}
	})
}

func wholeName(i int) string { return fmt.Sprint("parts", i) }

// wholeHooks are the parts of an App that the test supplies.
type wholeHooks struct {
	logger   *slog.Logger
	observer eventstore.Observer
	// handle runs before a handler's own statement.
	handle func(context.Context, pgx.Tx, wholePart) error
	// fold runs before a view's fold of a debit.
	fold func()
}

func (p wholeProgram) newApp(pool *pgxpool.Pool, hooks wholeHooks) (_ *daybook.App, closeApp func()) {
	cfg := daybook.Config{Tenants: p.Tenants, Logger: hooks.logger, Observer: hooks.observer, MaxConns: 10, Lease: 2 * time.Second}
	cfg.Projections = projection.Config{BatchSize: p.BatchSize, Timeout: p.Timeout, Classify: func(err error) eventstore.FailureKind {
		if errors.Is(err, errWholeOutage) {
			return eventstore.Environment
		}
		return eventstore.Transient
	}}
	cfg.Store.ViewInterval = p.ViewInterval
	cfg.Projections.RetryBase = 10 * time.Millisecond
	if p.Stop {
		cfg.Projections.OnFailure = projection.Stop
	} else if p.Park {
		cfg.Projections.OnFailure = projection.Park
	}
	if p.FixedClock {
		start := time.Now()
		cfg.Store.Clock = func() time.Time { return start }
	}
	app := daybook.New(pool, cfg)
	for i, v := range p.Projections {
		project := app.Project
		if v.BatchSize > 0 && v.Form != wholeInline {
			project = func(all ...projection.Definition) {
				app.ProjectWith(func(c *projection.Config) { c.BatchSize = v.BatchSize }, all...)
			}
		}
		if v.Form == wholeHandler {
			project(p.handler(wholeName(i), v, hooks))
		} else {
			project(p.view(wholeName(i), v, hooks))
		}
	}
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	if p.Subscribes {
		app.Publish("parts", broker)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "parts"})
	}
	return app, func() {
		app.Close()
		_ = broker.Close() // never fails
	}
}

func (p wholeProgram) view(name string, v wholeProjection, hooks wholeHooks) projection.View[string, wholeRow] {
	view := projection.View[string, wholeRow]{Name: name, Version: 1, Events: wholeEvents, Inline: v.Form == wholeInline}
	view.FromLog = p.Subscribes
	var runs wholeRuns
	view.Folds = append(view.Folds, projection.On(
		func(e projection.Event[wholeDebit]) string { return e.Payload.Append },
		func(r wholeRow, e projection.Event[wholeDebit]) wholeRow {
			if !view.Inline && runs.fails(wholePart(e.Payload)) {
				panic("the fold has failed")
			}
			if hooks.fold != nil {
				hooks.fold()
			}
			return wholeRow{r.Debits + 1, r.Credits}
		}))
	if v.Credits {
		view.Folds = append(view.Folds, projection.On(
			func(e projection.Event[wholeCredit]) string { return e.Payload.Append },
			func(r wholeRow, _ projection.Event[wholeCredit]) wholeRow { return wholeRow{r.Debits, r.Credits + 1} }))
	}
	return view
}

func (p wholeProgram) handler(name string, v wholeProjection, hooks wholeHooks) projection.Projection {
	var runs wholeRuns
	handle := func(ctx context.Context, tx pgx.Tx, part wholePart, add wholeRow) error {
		if hooks.handle != nil {
			if err := hooks.handle(ctx, tx, part); err != nil {
				return err
			}
		} else if runs.fails(part) {
			return part.Fault.raise(ctx, tx)
		}
		_, err := tx.Exec(ctx, "INSERT INTO "+name+" (key, debits, credits, tenant) VALUES ($1, $2, $3, $4)",
			part.Append, add.Debits, add.Credits, eventstore.MetadataFrom(ctx).Tenant)
		return err
	}
	h := projection.Projection{Name: name, Version: 1, Effects: projection.FromBeginning, Events: wholeEvents, Tables: []string{name}}
	h.FromLog = p.Subscribes
	h.Setup = func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "CREATE TABLE "+name+" (key text, debits int, credits int, tenant text)")
		return err
	}
	h.Handlers = append(h.Handlers, projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[wholeDebit]) error {
		return handle(ctx, tx, wholePart(e.Payload), wholeRow{Debits: 1})
	}))
	if v.Credits {
		h.Handlers = append(h.Handlers, projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[wholeCredit]) error {
			return handle(ctx, tx, wholePart(e.Payload), wholeRow{Credits: 1})
		}))
	}
	return h
}

func (f wholeFault) raise(ctx context.Context, tx pgx.Tx) error {
	switch f {
	case wholeOutage:
		return errWholeOutage
	case wholeDisconnect:
		_, err := tx.Exec(ctx, "SELECT pg_terminate_backend(pg_backend_pid())")
		return err
	}
	return errors.New("the handler has failed")
}
