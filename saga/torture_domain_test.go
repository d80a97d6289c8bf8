package saga_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/saga"
)

var aggregates = inner.Of(new(aggregate.Work))

// The domain of the torture tests. Several orders share goods and purses, while each paper belongs to one order. The
// handlers have no duplicate checks of their own, because deduplication is under test. The undo handlers are
// idempotent.
type (
	placement struct {
		N      int
		Fate   fate
		Goods  string
		Purse  string
		Pieces int
		Cents  int
	}
	settled struct{ How string }

	held struct {
		Order  string
		Pieces int
	}
	soldOut struct{ Order string }
	freed   struct {
		Order  string
		Pieces int
	}

	paid struct {
		Order string
		Cents int
	}
	declined struct{ Order string }
	repaid   struct {
		Order string
		Cents int
	}

	issued struct{ Kind string }
	busy   struct{ Kind string }
	voided struct{ Kind string }
	signed struct{} // is never appended
)

// fate is the planned outcome of an order.
type fate string

const (
	fateSmooth     fate = "smooth"
	fateBusyOnce   fate = "busy once"      // a step fails once, and the saga completes
	fateDeclined   fate = "declined"       // refused by an answer matched by key
	fateSoldOut    fate = "sold out"       // refused by an answer matched by causation
	fateRefused    fate = "refused"        // refused by the handler's error, in a group
	fateUnanswered fate = "never answered" // a deadline passes
)

func fateOf(n int) fate {
	switch n %= 50; {
	case n < 3:
		return fateBusyOnce
	case n < 6:
		return fateDeclined
	case n < 8:
		return fateSoldOut
	case n < 10:
		return fateRefused
	case n < 11:
		return fateUnanswered
	}
	return fateSmooth
}

func (f fate) completes() bool { return f == fateSmooth || f == fateBusyOnce }

// orderOf returns order n of a test with the given total.
func orderOf(n, total int) placement {
	shared := max(1, total/10)
	return placement{
		N: n, Fate: fateOf(n), Goods: fmt.Sprint("g", n%shared), Purse: fmt.Sprint("p", (n/7)%shared), Pieces: 1 + n%4, Cents: 100 + n%977,
	}
}

func keyOf(n int) string { return fmt.Sprintf("o%d", n) }

type (
	hold struct {
		Goods, Order string
		Pieces       int
		None         bool
	}
	free struct{ Goods, Order string }
	pay  struct {
		Purse, Order string
		Cents        int
		Poor         bool
	}
	repay struct{ Purse, Order string }
	issue struct {
		Kind, Order  string
		Busy, Denied bool
	}
	void   struct{ Kind, Order string }
	settle struct{ Order, How string }
)

type (
	goodsEvent interface{ goods() }
	purseEvent interface{ purse() }
	paperEvent interface{ paper() }
	orderEvent interface{ order() }
)

func (held) goods()      {}
func (soldOut) goods()   {}
func (freed) goods()     {}
func (paid) purse()      {}
func (declined) purse()  {}
func (repaid) purse()    {}
func (issued) paper()    {}
func (busy) paper()      {}
func (voided) paper()    {}
func (signed) paper()    {}
func (placement) order() {}
func (settled) order()   {}

// paper counts the copies of a document that are issued and not voided, and how often its issuer was busy.
type paper struct{ Issued, Busy int }

var (
	goodsType = aggregate.Define("goods", func(s map[string]int, e goodsEvent) map[string]int {
		switch e := e.(type) {
		case held:
			s = with(s, e.Order, e.Pieces)
		case freed:
			delete(s, e.Order)
		}
		return s
	}, eventstore.NewCatalog(eventstore.TypeOf[held]("goods.held"), eventstore.TypeOf[soldOut]("goods.sold-out"), eventstore.TypeOf[freed]("goods.freed")))
	purseType = aggregate.Define("purse", func(s map[string]int, e purseEvent) map[string]int {
		switch e := e.(type) {
		case paid:
			s = with(s, e.Order, e.Cents)
		case repaid:
			delete(s, e.Order)
		}
		return s
	}, eventstore.NewCatalog(eventstore.TypeOf[paid]("purse.paid"), eventstore.TypeOf[declined]("purse.declined"), eventstore.TypeOf[repaid]("purse.repaid")))
	paperType = aggregate.Define("paper", func(s paper, e paperEvent) paper {
		switch e.(type) {
		case issued:
			s.Issued++
		case voided:
			s.Issued--
		case busy:
			s.Busy++
		}
		return s
	}, eventstore.NewCatalog(eventstore.TypeOf[issued]("paper.issued"), eventstore.TypeOf[busy]("paper.busy"), eventstore.TypeOf[voided]("paper.voided"), eventstore.TypeOf[signed]("paper.signed")))
	orderType = aggregate.Define("order", func(n int, _ orderEvent) int { return n + 1 },
		eventstore.NewCatalog(eventstore.TypeOf[placement]("order.placed"), eventstore.TypeOf[settled]("order.settled")))

	orderEvents = eventstore.Join(goodsType.Catalog(), purseType.Catalog(), paperType.Catalog(), orderType.Catalog())
)

func with(s map[string]int, key string, n int) map[string]int {
	if s == nil {
		s = map[string]int{}
	}
	s[key] = n
	return s
}

var errDenied = errors.New("no carrier goes there")

func (c hold) decide(map[string]int) ([]goodsEvent, error) {
	if c.None {
		return []goodsEvent{soldOut{c.Order}}, nil
	}
	return []goodsEvent{held{c.Order, c.Pieces}}, nil
}

func (c free) decide(s map[string]int) ([]goodsEvent, error) {
	if s[c.Order] == 0 {
		return nil, nil
	}
	return []goodsEvent{freed{c.Order, s[c.Order]}}, nil
}

func (c pay) decide(map[string]int) ([]purseEvent, error) {
	if c.Poor {
		return []purseEvent{declined{c.Order}}, nil
	}
	return []purseEvent{paid{c.Order, c.Cents}}, nil
}

func (c repay) decide(s map[string]int) ([]purseEvent, error) {
	if s[c.Order] == 0 {
		return nil, nil
	}
	return []purseEvent{repaid{c.Order, s[c.Order]}}, nil
}

func (c issue) decide(s paper) ([]paperEvent, error) {
	switch {
	case c.Denied:
		return nil, errDenied
	case c.Busy && s.Busy == 0:
		return []paperEvent{busy{c.Kind}}, nil
	}
	return []paperEvent{issued{c.Kind}}, nil
}

func (c void) decide(s paper) ([]paperEvent, error) {
	if s.Issued == 0 {
		return nil, nil
	}
	return []paperEvent{voided{c.Kind}}, nil
}

// ordersBus returns a bus with the handlers. The middleware runs before the idempotency middleware.
func ordersBus(store *postgres.Store, forgetful bool, middleware ...bus.Middleware) *bus.Bus {
	if forgetful {
		middleware = append(middleware, randomKey)
	} else {
		middleware = append(middleware, bus.Idempotent(store))
	}
	b := buses.New(buses.Config{}, middleware...)
	goods, purses := aggregate.NewRepository(store, goodsType), aggregate.NewRepository(store, purseType)
	papers, orders := aggregate.NewRepository(store, paperType), aggregate.NewRepository(store, orderType)
	bus.HandleAggregate(b, bus.TypeOf[hold]("goods.hold"), goods, func(c hold) string { return c.Goods }, hold.decide)
	bus.HandleAggregate(b, bus.TypeOf[free]("goods.free"), goods, func(c free) string { return c.Goods }, free.decide)
	bus.HandleAggregate(b, bus.TypeOf[pay]("purse.pay"), purses, func(c pay) string { return c.Purse }, pay.decide)
	bus.HandleAggregate(b, bus.TypeOf[repay]("purse.repay"), purses, func(c repay) string { return c.Purse }, repay.decide)
	bus.HandleAggregate(b, bus.TypeOf[issue]("paper.issue"), papers, func(c issue) string { return c.Kind + "-" + c.Order }, issue.decide)
	bus.HandleAggregate(b, bus.TypeOf[void]("paper.void"), papers, func(c void) string { return c.Kind + "-" + c.Order }, void.decide)
	bus.HandleAggregate(b, bus.TypeOf[settle]("order.settle"), orders, func(c settle) string { return c.Order },
		func(c settle, _ int) ([]orderEvent, error) { return []orderEvent{settled{c.How}}, nil })
	return b
}

// randomKey gives each attempt a new idempotency key, so that duplicates are never detected.
func randomKey(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		return next(aggregates.ContextWithIdempotencyKey(ctx, uuid.NewString()), c)
	}
}

// afterExecution reports the crash point "executed" after each command, before the dispatcher records its result.
func afterExecution(reached func(place string)) bus.Middleware {
	return func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
			reply, err := next(ctx, c)
			reached("executed")
			return reply, err
		}
	}
}

// orderState is the state of the saga.
type orderState struct {
	Order string
	Of    placement
	Seen  int // number of answers
}

func answer[E any](r orderState, _ saga.Event[E]) orderState { r.Seen++; return r }

// longDeadline is longer than any delay that the test causes.
const longDeadline = time.Hour

func papersStep(kind string) saga.Step[orderState] {
	return saga.Step[orderState]{
		Name: kind,
		Do: saga.Send(func(r orderState) (string, issue) {
			label := kind == "label"
			return "", issue{Kind: kind, Order: r.Order, Busy: label && r.Of.Fate == fateBusyOnce, Denied: label && r.Of.Fate == fateRefused}
		}),
		Undo:      saga.Send(func(r orderState) (string, void) { return "", void{kind, r.Order} }),
		Succeeded: []saga.Answer[orderState]{saga.On(answer[issued])}, Failed: []saga.Answer[orderState]{saga.On(answer[busy])},
		Retry: saga.Retry{Attempts: 3, Base: 100 * time.Millisecond}, Deadline: longDeadline,
	}
}

var orderSaga = saga.Define(saga.Process[orderState]{
	Name: "order", Version: 1, Events: orderEvents,
	Start: saga.StartOn(func(e saga.Event[placement]) orderState { return orderState{Order: e.Stream.ID, Of: e.Payload} }),
	Steps: []saga.Step[orderState]{
		{
			Name: "goods",
			Do: saga.Send(func(r orderState) (string, hold) {
				return "", hold{r.Of.Goods, r.Order, r.Of.Pieces, r.Of.Fate == fateSoldOut}
			}),
			Undo:      saga.Send(func(r orderState) (string, free) { return "", free{r.Of.Goods, r.Order} }),
			Succeeded: []saga.Answer[orderState]{saga.On(answer[held])}, Refused: []saga.Answer[orderState]{saga.On(answer[soldOut])},
			Deadline: longDeadline,
		},
		{
			Name: "money",
			Do: saga.Send(func(r orderState) (string, pay) {
				return "", pay{r.Of.Purse, r.Order, r.Of.Cents, r.Of.Fate == fateDeclined}
			}),
			Undo:      saga.Send(func(r orderState) (string, repay) { return "", repay{r.Of.Purse, r.Order} }),
			Succeeded: []saga.Answer[orderState]{saga.OnKey(saga.KeyOf(func(e saga.Event[paid]) string { return e.Payload.Order }), answer[paid])},
			Refused:   []saga.Answer[orderState]{saga.OnKey(saga.KeyOf(func(e saga.Event[declined]) string { return e.Payload.Order }), answer[declined])},
			Deadline:  longDeadline,
		},
		{ // the paper is issued, but never signed
			Name: "consent", If: func(r orderState) bool { return r.Of.Fate == fateUnanswered },
			Do:        saga.Send(func(r orderState) (string, issue) { return "", issue{Kind: "consent", Order: r.Order} }),
			Undo:      saga.Send(func(r orderState) (string, void) { return "", void{"consent", r.Order} }),
			Succeeded: []saga.Answer[orderState]{saga.On(answer[signed])}, Deadline: time.Second,
		},
		{Name: "papers", Together: []saga.Step[orderState]{papersStep("label"), papersStep("invoice")}},
		{
			Name: "parcel", Pivot: true,
			Do: saga.Send(func(r orderState) (string, issue) { return "", issue{Kind: "parcel", Order: r.Order} }),
		},
	},
	Completed:   saga.Send(func(r orderState) (string, settle) { return "", settle{r.Order, "completed"} }),
	Compensated: saga.Send(func(r orderState) (string, settle) { return "", settle{r.Order, "compensated"} }),
})
