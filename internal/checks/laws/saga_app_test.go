package laws

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

// The commands. Their target names the piece of work.
type (
	sagaDecide struct{ Fate sagaFate }
	sagaWrite  struct{ Fate sagaFate }
	sagaCredit struct{} // takes one effect back, whether or not there is one
	sagaRevert struct{}
	sagaCharge struct{ Fate sagaFate }
	sagaRefund struct{ Fate sagaFate }
)

// The events.
type (
	sagaBooked    struct{ Count int }
	sagaCancelled struct{ Process, Order string }
)

var (
	errSagaDeclared = errors.New("no cover")
	errSagaOutage   = errors.New("the provider is down")

	sagaEvents = eventstore.Join(sagaSignalEvents(), eventstore.NewCatalog(
		eventstore.TypeOf[sagaOrder]("input.ordered"), eventstore.TypeOf[sagaScript]("input.scripted"),
		eventstore.TypeOf[sagaCancelled]("input.cancelled"), eventstore.TypeOf[sagaBooked]("book.booked")))
)

// sagaBook counts the effects that a piece of work has in the store.
type sagaBook struct{ Count int }

func (b sagaBook) evolve(e any) sagaBook {
	booked, _ := e.(sagaBooked)
	return sagaBook{b.Count + booked.Count}
}

// sagaProviderSQL holds the effects outside the store, by their idempotency keys.
const sagaProviderSQL = `CREATE TABLE charges (key text PRIMARY KEY, work text NOT NULL, refunded boolean NOT NULL DEFAULT false)`

// sagaApp runs a program.
type sagaApp struct {
	*daybook.App
	program     sagaProgram
	pool        *pgxpool.Pool
	books       *aggregate.Repository[sagaBook, any]
	skipped     atomic.Int64 // nanoseconds
	afterEffect func()
}

// now is in the past, so that what is overdue by this clock is also overdue by the database's.
func (a *sagaApp) now() time.Time {
	return time.Now().Add(time.Duration(a.skipped.Load()) - 30*24*time.Hour)
}

func sagaNewApp(pool *pgxpool.Pool, p sagaProgram, lease time.Duration, afterEffect func()) *sagaApp {
	a := &sagaApp{program: p, pool: pool, afterEffect: afterEffect}
	cfg := daybook.Config{Tenants: len(p.Tenants) > 1, Logger: slog.New(slog.DiscardHandler)}
	cfg.Sagas = saga.Config{Clock: a.now, Poll: 50 * time.Millisecond, Lease: lease, LocalBudget: time.Second}
	cfg.Store.ViewInterval = p.ViewInterval
	cfg.Commands.Lease = lease
	if p.Queued {
		cfg.Sagas.LocalBudget = -1
	}
	a.App = daybook.New(pool, cfg)
	a.books = daybook.Aggregate(a.App, aggregate.Define("book", sagaBook.evolve, sagaEvents, aggregate.Refuses("cover", errSagaDeclared)))
	if p.Planted == sagaUndoesBlindly {
		daybook.Handle(a.App, "decide", func(ctx context.Context, work string, c sagaDecide) (bus.Reply, error) {
			_, err := a.books.Handle(ctx, work, c.decide)
			return bus.Reply{}, bus.Permanent(err)
		}, bus.CallsOut())
	} else {
		daybook.Command(a.App, "decide", a.books, sagaDecide.decide)
	}
	daybook.Command(a.App, "credit", a.books, func(sagaCredit, sagaBook) ([]any, error) { return []any{sagaBooked{-1}}, nil })
	daybook.Command(a.App, "report", a.books, sagaReport.decide)
	daybook.Command(a.App, "revert", a.books, func(_ sagaRevert, b sagaBook) ([]any, error) { return []any{sagaBooked{-b.Count}}, nil })
	daybook.Handle(a.App, "write", a.write, bus.CallsOut())
	daybook.Handle(a.App, "charge", func(ctx context.Context, work string, c sagaCharge) (bus.Reply, error) {
		command, _ := bus.CommandFrom(ctx)
		return bus.Reply{}, a.charge(ctx, command.ID.String(), work, c.Fate)
	}, bus.WithoutKey(), bus.CallsOut())
	daybook.Handle(a.App, "refund", func(ctx context.Context, work string, c sagaRefund) (bus.Reply, error) {
		command, _ := bus.CommandFrom(ctx)
		return bus.Reply{}, a.refund(ctx, command.Undoes.String(), work, c.Fate)
	}, bus.WithoutKey(), bus.CallsOut())
	for _, process := range p.Processes {
		a.Sagas(a.defineProcess(process))
	}
	a.Sagas(sagaDefineFlow(false, p.Planted), sagaDefineFlow(true, p.Planted))
	return a
}

func (c sagaDecide) Validate() error {
	if c.Fate == sagaPanicsEarly {
		panic(errSagaOutage)
	}
	if c.Fate == sagaIsInvalid {
		return errors.New("the command is invalid")
	}
	return nil
}

func (c sagaCharge) Validate() error { return sagaDecide(c).Validate() }

func (c sagaDecide) decide(sagaBook) ([]any, error) {
	switch c.Fate {
	case sagaRefuses, sagaRefusesLate:
		return nil, errSagaDeclared
	case sagaIsSilent, sagaIsFree:
		return nil, nil
	case sagaIsDown:
		panic(errSagaOutage)
	}
	return []any{sagaBooked{1}}, nil
}

// write has its effect under a key of its own, and then appends under the command's key. A later attempt may skip the effect.
func (a *sagaApp) write(ctx context.Context, work string, c sagaWrite) (bus.Reply, error) {
	if c.Fate == sagaRefuses {
		return bus.Reply{}, bus.Refuse("cover", errSagaDeclared)
	}
	book, err := a.books.Load(ctx, work)
	if err != nil {
		return bus.Reply{}, err
	}
	first := book.State.Count == 0
	if first {
		command, _ := bus.CommandFrom(ctx)
		key := aggregate.WithIdempotencyKey(command.Key+"/effect", aggregate.ForRequest(nil))
		if _, err := a.books.Handle(ctx, work, sagaDecide{}.decide, key); err != nil {
			return bus.Reply{}, err
		}
		a.afterEffect()
	}
	if err := c.Fate.fault(first); err != nil {
		return bus.Reply{}, err
	}
	_, err = a.books.Handle(ctx, work+".receipt", sagaDecide{c.Fate}.decide)
	if errors.Is(err, errSagaDeclared) {
		err = bus.Permanent(err)
	}
	return bus.Reply{}, err
}

// fault returns the error that follows the effect in an attempt, unless that is a refusal.
func (f sagaFate) fault(first bool) error {
	switch {
	case f == sagaBreaks:
		return bus.Permanent(errSagaOutage)
	case f == sagaIsDown, f == sagaRecovers && first:
		return errSagaOutage
	}
	return nil
}

func (a *sagaApp) charge(ctx context.Context, key, work string, fate sagaFate) error {
	if fate == sagaRefuses {
		return bus.Refuse("cover", errSagaDeclared)
	}
	if a.program.Planted == sagaChangesKeys {
		key = uuid.NewString()
	}
	tag, err := a.pool.Exec(ctx, `INSERT INTO charges (key, work) VALUES ($1, $2) ON CONFLICT DO NOTHING`, key, work)
	if err != nil {
		return err
	}
	a.afterEffect()
	if fate == sagaIsVague && a.program.Planted == sagaPresumesNoEffect {
		return bus.Refuse("cover", errSagaDeclared)
	} else if fate == sagaIsVague {
		return errSagaDeclared
	}
	return fate.fault(tag.RowsAffected() == 1)
}

func (a *sagaApp) refund(ctx context.Context, key, work string, fate sagaFate) error {
	if fate == sagaIrreversible {
		return bus.Refuse("final", errSagaDeclared)
	}
	_, err := a.pool.Exec(ctx, `UPDATE charges SET refunded = true WHERE key = $1 AND work = $2`, key, work)
	return err
}

// sagaKeyIf returns the key of an instance, or none for the event of another saga.
func sagaKeyIf(own bool, key string) string {
	if own {
		return key
	}
	return ""
}

// sagaPayout is the state of a flow. It sends a wave when it has heard all of the previous one. If a command has gone
// wrong, it undoes that command's wave and ends.
type sagaPayout struct {
	Script  sagaScript
	Sent    map[string][]sagaSend // by name, in order
	Paid    []saga.Reply          // in this wave
	Unheard int
	Failed  bool
}

func sagaFlowName(deaf bool) string {
	if deaf {
		return "deaf"
	}
	return "payout"
}

func sagaDefineFlow(deaf bool, planted sagaFault) saga.Definition {
	key := saga.KeyOf(func(e saga.Event[sagaScript]) string { return sagaKeyIf(e.Payload.Deaf == deaf, e.Payload.ID) })
	flow := saga.Flow[sagaPayout]{
		Name: sagaFlowName(deaf), Version: 1, Events: sagaEvents,
		Start: saga.StartOnKey(func(e saga.Event[sagaScript]) sagaPayout {
			return sagaPayout{Script: e.Payload, Sent: map[string][]sagaSend{}}
		}, key),
		Reactions: []saga.Reaction[sagaPayout]{
			saga.React(func(p sagaPayout, _ saga.Event[sagaScript], fx *saga.Effects) sagaPayout { return p.proceed(fx) }),
		},
	}
	if !deaf {
		flow.Reactions = append(flow.Reactions, saga.ReactReply(sagaPayout.hear), saga.ReactCancel(sagaPayout.giveUp))
	}
	if planted == sagaEndsOverEffects {
		flow.Notifications = []string{"pay"}
	}
	return saga.Define(flow)
}

func (p sagaPayout) send(s sagaSend, fx *saga.Effects) sagaPayout {
	p.Sent[s.Name] = append(p.Sent[s.Name], s)
	fx.Send(saga.Item(s.Name, fmt.Sprint(len(p.Sent[s.Name]))), p.Script.ID+s.To, sagaCharge{s.Fate})
	p.Unheard++
	return p
}

func (p sagaPayout) undo(r saga.Reply, fx *saga.Effects) sagaPayout {
	s := p.Sent[r.Name][r.Attempt-1]
	fx.Undo(saga.Item(r.Name, r.Item), p.Script.ID+s.To, sagaRefund{s.Fate})
	p.Unheard++
	return p
}

func (p sagaPayout) hear(r saga.Reply, fx *saga.Effects) sagaPayout {
	if r.Undo && r.State != saga.ReplyDone {
		return p
	}
	p.Unheard--
	if r.Undo {
		return p.proceed(fx)
	}
	switch s := p.Sent[r.Name][r.Attempt-1]; {
	case r.State == saga.ReplyDone:
		p.Paid = append(p.Paid, r)
	case r.State == saga.ReplyFailed:
		p.Failed = true
		p = p.undo(r, fx)
	case p.Script.Retry:
		s.Fate = sagaSucceeds
		p = p.send(s, fx)
	default:
		p.Failed = true
	}
	return p.proceed(fx)
}

func (p sagaPayout) giveUp(fx *saga.Effects) sagaPayout {
	p.Failed = true
	return p.proceed(fx)
}

func (p sagaPayout) proceed(fx *saga.Effects) sagaPayout {
	switch {
	case p.Failed && p.Script.Hasty:
		for _, s := range p.Paid {
			p = p.undo(s, fx)
		}
		fx.Compensated()
	case p.Unheard > 0:
		return p
	case p.Failed && len(p.Paid) == 0:
		fx.Compensated()
	case p.Failed:
		for _, s := range p.Paid {
			p = p.undo(s, fx)
		}
	case len(p.Script.Waves) == 0:
		fx.Complete()
	default:
		for _, r := range p.Paid {
			fx.NothingToUndo(saga.Item(r.Name, r.Item))
		}
		for _, s := range p.Script.Waves[0] {
			p = p.send(s, fx)
		}
		p.Script.Waves = p.Script.Waves[1:]
	}
	p.Paid = nil
	return p
}
