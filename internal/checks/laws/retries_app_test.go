package laws

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// retryOld and retryNew are a payment in two releases.
type (
	retryOld struct {
		Ref   string
		Needs int
		Lines []struct{ Cents int }
	}
	retryNew struct {
		Coupon string `oldcode:"ignore"`
		Ref    string
		Needs  int
		Lines  []struct {
			Cents int
			Fee   int `oldcode:"wait"`
		}
		Due time.Time `oldcode:"ignore"`
	}
	retryPayment interface {
		terms() (ref string, needs int)
	}
)

func (p retryOld) terms() (string, int) { return p.Ref, p.Needs }
func (p retryNew) terms() (string, int) { return p.Ref, p.Needs }

// Each form of registration has a command type of its own.
type (
	retryDecided[P any] struct {
		Pay    P
		Ticket string `daybook:"id" json:"-"`
	}
	retryHandled[P any]    retryDecided[P]
	retryTransacted[P any] retryDecided[P]
)

type retryPaid struct{ Ref, Ticket string }

var (
	errRetryEarly       = errors.New("the account has too few invoices")
	errRetryInterrupted = aggregate.Transient(errors.New("the attempt is interrupted"))

	retryAccounts = aggregate.Define("account", func(n int, _ retryPaid) int { return n + 1 },
		eventstore.NewCatalog(eventstore.TypeOf[retryPaid]("account.paid")), aggregate.Refuses("too_early", errRetryEarly))
)

func retryDecide(p retryPayment, ticket string, invoices int) ([]retryPaid, error) {
	ref, needs := p.terms()
	if invoices < needs {
		return nil, errRetryEarly
	}
	return []retryPaid{{ref, ticket}}, nil
}

// retryWorld is what one process knows of a database on which both releases run.
type retryWorld struct {
	pool     *pgxpool.Pool
	tenant   string
	planted  retryFault
	releases map[bool]*retryApp
	// armed is the point at which the current attempt is to be interrupted. interrupt is called there.
	armed     atomic.Pointer[string]
	interrupt func()
	// jobs has the attempt that the inbox's handler makes next.
	jobs chan retryJob
}

type retryJob struct {
	body []byte // of the request
	run  func(context.Context) error
}

func retryNewWorld(pool *pgxpool.Pool, tenant string, planted retryFault) (*retryWorld, error) {
	w := &retryWorld{pool: pool, tenant: tenant, planted: planted, interrupt: func() {}, jobs: make(chan retryJob, 1)}
	older, olderErr := retryNewApp[retryOld](w)
	newer, newerErr := retryNewApp[retryNew](w)
	w.releases = map[bool]*retryApp{false: older, true: newer}
	return w, errors.Join(olderErr, newerErr)
}

func (w *retryWorld) context(ctx context.Context) context.Context {
	if w.tenant == "" {
		return ctx
	}
	return daybook.WithTenant(ctx, w.tenant)
}

// pass returns an error, once, if the attempt is to be interrupted at point.
func (w *retryWorld) pass(point string) error {
	if armed := w.armed.Load(); armed == nil || *armed != point || !w.armed.CompareAndSwap(armed, nil) {
		return nil
	}
	w.interrupt()
	return errRetryInterrupted
}

func (w *retryWorld) middleware(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		switch w.planted {
		case retryNewKey:
			c.Key = uuid.NewString()
		case retryNewID:
			c.ID = uuid.New()
		}
		if c.Type != "handled" { // that handler passes the point after it has called its provider
			if err := w.pass(retryCalled); err != nil {
				return bus.Reply{}, err
			}
		}
		reply, err := next(ctx, c)
		if err := w.pass(retryStored); err != nil {
			return bus.Reply{}, err
		}
		return reply, err
	}
}

func (w *retryWorld) handleMessage(ctx context.Context, _ pgx.Tx, m inbox.Message) error {
	select {
	case job := <-w.jobs:
		if !bytes.Equal(job.body, m.Data) { // the last process was killed before it had committed an earlier message
			w.jobs <- job
			return nil
		}
		return job.run(ctx)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (w *retryWorld) invoices(ctx context.Context, account string) (all []retryPaid, _ error) {
	for e, err := range w.releases[false].Store().ReadStream(ctx, retryAccounts.Stream(account).InTenant(w.tenant), eventstore.Range{}) {
		var paid retryPaid
		if err == nil {
			err = eventstore.Msgpack.Unmarshal(e.Data, &paid)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, paid)
	}
	return all, nil
}

// retryApp is one release of the program.
type retryApp struct {
	*daybook.App
	world  *retryWorld
	api    *commandhttp.API
	decode map[string]func(body []byte) (any, error) // by form
}

func retryNewApp[P retryPayment](w *retryWorld) (_ *retryApp, err error) {
	logger := slog.New(slog.DiscardHandler)
	a := &retryApp{world: w, decode: map[string]func([]byte) (any, error){}}
	a.App = daybook.New(w.pool, daybook.Config{Tenants: w.tenant != "", Lease: time.Second, Logger: logger, Middleware: []bus.Middleware{w.middleware}})
	accounts := daybook.Aggregate(a.App, retryAccounts)

	daybook.Command(a.App, "decided", accounts,
		func(c retryDecided[P], invoices int) ([]retryPaid, error) {
			return retryDecide(c.Pay, c.Ticket, invoices)
		},
		aggregate.Returns(func(_ string, events []retryPaid, invoices int) retryReceipt {
			return retryReceipt{invoices, events[0].Ticket}
		}))

	daybook.Transaction(a.App, "transacted", func(ctx context.Context, work *aggregate.Work, c retryTransacted[P]) (retryReceipt, error) {
		command, _ := bus.CommandFrom(ctx)
		account := accounts.In(work, command.Target)
		if err := account.Decide(func(invoices int) ([]retryPaid, error) { return retryDecide(c.Pay, c.Ticket, invoices) }); err != nil {
			return retryReceipt{}, err
		}
		invoices, err := account.State()
		return retryReceipt{invoices, c.Ticket}, err
	})

	var options []bus.TypeOption
	if w.planted == retryWholeBytes {
		options = append(options, bus.EncodedAs(struct{ eventstore.Codec }{eventstore.Msgpack}))
	}
	daybook.Handle(a.App, "handled", func(ctx context.Context, id string, c retryHandled[P]) (bus.Reply, error) {
		command, _ := bus.CommandFrom(ctx)
		ref, _ := c.Pay.terms()
		if _, err := w.pool.Exec(ctx, "INSERT INTO charges VALUES ($1, $2) ON CONFLICT DO NOTHING", ref, command.ID.String()); err != nil {
			return bus.Reply{}, err
		}
		if err := w.pass(retryCalled); err != nil {
			return bus.Reply{}, err
		}
		receipt := retryReceipt{Ticket: c.Ticket}
		_, err := accounts.Handle(ctx, id, func(invoices int) ([]retryPaid, error) {
			receipt.Invoice = invoices + 1
			return retryDecide(c.Pay, c.Ticket, invoices)
		})
		if w.planted == retryLaterState && err == nil {
			latest, err := accounts.Load(ctx, id)
			return bus.Reply{Result: retryReceipt{latest.State, c.Ticket}}, err
		}
		return bus.Reply{Result: receipt}, err
	}, options...)

	broker := retryBroker{w.pool}
	a.Relay(broker)
	a.Inbox(broker, inbox.Config{Name: "payments", Topic: "payments", Attempts: 100, RetryBase: 5 * time.Millisecond, RetryCap: 50 * time.Millisecond}, w.handleMessage)

	a.api, err = commandhttp.New(commandhttp.Config{
		Bus: a.Bus(), Logger: logger, Time: livetest.Timeout,
		Caller: func(*http.Request) (commandhttp.Caller, error) {
			return commandhttp.Caller{Tenant: w.tenant, Actor: "ada"}, nil
		},
	})
	if err != nil {
		return nil, err
	}
	retryServe[retryDecided[P]](a, "decided")
	retryServe[retryHandled[P]](a, "handled")
	retryServe[retryTransacted[P]](a, "transacted")
	return a, nil
}

func retryServe[C any](a *retryApp, form string) {
	commandhttp.Command(a.api, "POST /"+form+"/{id}", commandhttp.Endpoint[C]{To: func(r *http.Request, _ C) string { return r.PathValue("id") }})
	a.decode[form] = func(body []byte) (any, error) {
		var command C
		err := json.Unmarshal(body, &command)
		return command, err
	}
}

func (w *retryWorld) close() {
	for _, a := range w.releases {
		a.api.Close()
		a.Close()
	}
}
