package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var aggregates = inner.Of(new(aggregate.Work))

// lapsedQuotes has the quotes that have expired. Each test uses its own.
var lapsedQuotes sync.Map

var errQuoteLapsed = errors.New("the quote has expired")

type payQuote struct {
	Quote string
	Cents int64
	Payer string `privacy:"subject"`
	Card  string `privacy:"personal"`
}

func (c payQuote) Validate() error {
	if _, lapsed := lapsedQuotes.Load(c.Quote); lapsed {
		return errQuoteLapsed
	}
	return nil
}

// quoteDesk is an App whose handler of payQuote writes to a stream that the command does not name.
type quoteDesk struct {
	*daybooktest.App
	ctx     context.Context
	tenant  string
	command payQuote
	wallets *aggregate.Repository[apptest.Order, apptest.Event]
}

func forEachQuoteDesk(t *testing.T, test func(*testing.T, *quoteDesk)) {
	for name, tenant := range map[string]string{"plain": "", "tenants": "acme"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := &quoteDesk{tenant: tenant, command: payQuote{t.Name(), 5, "ada", "4242"}}
			t.Cleanup(func() { lapsedQuotes.Delete(t.Name()) })
			d.App = daybooktest.Start(t, daybook.Config{Tenants: tenant != "", MaxConns: apptest.FewConns}, func(app *daybook.App) {
				d.wallets = daybook.Aggregate(app, aggregate.Define("wallet", apptest.Order.Evolve, apptest.Events))
				daybook.Handle(app, "quote.pay", func(ctx context.Context, _ string, _ payQuote) (bus.Reply, error) {
					result, err := d.wallets.Handle(ctx, "shop", func(apptest.Order) ([]apptest.Event, error) { return []apptest.Event{apptest.Paid{}}, nil })
					return bus.Reply{Result: int(result.Version)}, err
				})
			})
			if tenant != "" {
				livetest.Check(t, d.Tenants().Add(t.Context(), tenant))
			}
			d.ctx = eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: tenant, Actor: "ada"})
			test(t, d)
		})
	}
}

func (d *quoteDesk) lapse() { lapsedQuotes.Store(d.command.Quote, true) }

func (d *quoteDesk) wantPayments(t *testing.T, want eventstore.Version) {
	t.Helper()
	d.Settle(t)
	if wallet, err := d.wallets.Load(d.ctx, "shop"); err != nil || wallet.Version != want {
		t.Errorf("got %d payments and %v, want %d", wallet.Version, err, want)
	}
}

// post sends the command over HTTP, and describes the response.
func (d *quoteDesk) post(t *testing.T, actor, key, prefer string) string {
	t.Helper()
	api, err := commandhttp.New(commandhttp.Config{Bus: d.Bus(), Operations: d.Queue(), Caller: func(*http.Request) (commandhttp.Caller, error) {
		return commandhttp.Caller{Tenant: d.tenant, Actor: actor}, nil
	}})
	livetest.Check(t, err)
	commandhttp.Command(api, "POST /pay", commandhttp.Endpoint[payQuote]{})
	body := fmt.Sprintf(`{"Quote": %q, "Cents": %d, "Payer": "ada", "Card": "4242"}`, d.command.Quote, d.command.Cents)
	r := httptest.NewRequest(http.MethodPost, "/pay", strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(commandhttp.KeyHeader, key)
	r.Header.Set("Prefer", prefer)
	w := httptest.NewRecorder()
	api.ServeHTTP(w, r)
	if w.Code == http.StatusOK {
		return "200 " + strings.TrimSpace(w.Body.String())
	}
	return strings.TrimSpace(fmt.Sprint(w.Code, " ", w.Header().Get("Location")))
}

func TestInvalidDuplicateGetsItsFirstOutcome(t *testing.T) {
	t.Parallel()
	forEachQuoteDesk(t, func(t *testing.T, d *quoteDesk) {
		_, err := d.Send(d.ctx, "1", d.command, bus.WithKey("sent"))
		livetest.Check(t, err)
		queued, err := d.Enqueue(d.ctx, "1", d.command, bus.WithKey("queued"))
		livetest.Check(t, err)
		d.wantPayments(t, 2)
		posted := d.post(t, "ada", "posted", "")
		d.lapse()

		for key, want := range map[string]int{"sent": 1, "queued": 2} {
			if reply, err := d.Send(d.ctx, "1", d.command, bus.WithKey(key)); err != nil || !reply.Repeated || reply.Result != want {
				t.Errorf("%s: got %+v, %v; want the result %d again", key, reply, err, want)
			}
		}
		if again, err := d.Enqueue(d.ctx, "1", d.command, bus.WithKey("queued")); err != nil || again != queued {
			t.Errorf("got the operation %s and %v, want %s", again, err, queued)
		}
		late, err := d.Enqueue(d.ctx, "1", d.command, bus.WithKey("sent"))
		livetest.Check(t, err)
		d.Settle(t)
		scope := aggregates.ScopeOf(eventstore.MetadataFrom(d.ctx))
		if op, err := d.Queue().Operation(d.ctx, scope, late); err != nil || op.State != bus.OperationDone {
			t.Errorf("got the operation %+v and %v, want the first success", op, err)
		}
		if again, other := d.post(t, "ada", "posted", ""), d.post(t, "bob", "posted", ""); again != posted || posted != "200 3" || other != "422" {
			t.Errorf("got %q, then %q, and %q for another caller; want 200 3 twice, and 422", posted, again, other)
		}

		bob := eventstore.WithMetadata(d.ctx, eventstore.Metadata{Actor: "bob"})
		otherCard := d.command
		otherCard.Card = "1111"
		for _, key := range []string{"sent", "queued"} {
			for name, other := range map[string]struct {
				ctx     context.Context
				id      string
				command payQuote
			}{"caller": {bob, "1", d.command}, "address": {d.ctx, "2", d.command}, "card": {d.ctx, "1", otherCard}} {
				_, sendErr := d.Send(other.ctx, other.id, other.command, bus.WithKey(key))
				_, enqueueErr := d.Enqueue(other.ctx, other.id, other.command, bus.WithKey(key))
				if !errors.Is(sendErr, errQuoteLapsed) || !errors.Is(enqueueErr, errQuoteLapsed) {
					t.Errorf("%s, another %s: got %v and %v, want an invalid command", key, name, sendErr, enqueueErr)
				}
			}
		}
		d.wantPayments(t, 3)
	})
}

func TestInvalidDuplicateInTheCallersTransaction(t *testing.T) {
	t.Parallel()
	forEachQuoteDesk(t, func(t *testing.T, d *quoteDesk) {
		tx, err := d.Pool.Begin(d.ctx)
		livetest.Check(t, err)
		defer func() { _ = tx.Rollback(d.ctx) }()
		inTx := d.WithTx(tx)
		_, err = inTx.Send(d.ctx, "1", d.command, bus.WithKey("sent"))
		livetest.Check(t, err)
		queued, err := inTx.Enqueue(d.ctx, "1", d.command, bus.WithKey("queued"))
		livetest.Check(t, err)
		d.lapse()
		if reply, err := inTx.Send(d.ctx, "1", d.command, bus.WithKey("sent")); !errors.Is(err, bus.ErrDuplicate) || !reply.Repeated {
			t.Errorf("got %+v, %v; want the first success", reply, err)
		}
		if again, err := inTx.Enqueue(d.ctx, "1", d.command, bus.WithKey("queued")); !errors.Is(err, bus.ErrDuplicate) || again != queued {
			t.Errorf("got the operation %s and %v, want %s", again, err, queued)
		}
		_, sendErr := inTx.Send(d.ctx, "1", d.command, bus.WithKey("new"))
		_, enqueueErr := inTx.Enqueue(d.ctx, "1", d.command, bus.WithKey("new"))
		if !errors.Is(sendErr, errQuoteLapsed) || !errors.Is(enqueueErr, errQuoteLapsed) {
			t.Errorf("got %v and %v, want an invalid command", sendErr, enqueueErr)
		}
		livetest.Check(t, tx.Commit(d.ctx))
		d.wantPayments(t, 1) // the queued command is invalid when its turn comes
	})
}
