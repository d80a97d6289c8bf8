package laws

import (
	"cmp"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
)

// sagaSignal addresses an answer by key. Item is the item of a plain Each, the key of a child, or empty.
type sagaSignal struct{ Process, Order, Item string }

// The answers by key. An event type can answer only one step of a process, so N makes several types of each.
type (
	sagaSignaled[N any] sagaSignal
	sagaVetoed[N any]   sagaSignal
)

// sagaChannel is a pair of event types that answer one step.
type sagaChannel struct {
	events        *eventstore.Catalog
	success, veto func(sagaSignal) any
	answers       func(sagaBuilder, sagaStep) (succeeded, refused []saga.Answer[sagaOrder])
}

var sagaChannels = []sagaChannel{
	sagaNewChannel[[0]int]("a"), sagaNewChannel[[1]int]("b"), sagaNewChannel[[2]int]("c"),
	sagaNewChannel[[3]int]("d"), sagaNewChannel[[4]int]("e"),
}

func sagaNewChannel[N any](name string) sagaChannel {
	return sagaChannel{
		events:  eventstore.NewCatalog(eventstore.TypeOf[sagaSignaled[N]]("input.signaled_"+name), eventstore.TypeOf[sagaVetoed[N]]("input.vetoed_"+name)),
		success: func(s sagaSignal) any { return sagaSignaled[N](s) },
		veto:    func(s sagaSignal) any { return sagaVetoed[N](s) },
		answers: func(b sagaBuilder, s sagaStep) (succeeded, refused []saga.Answer[sagaOrder]) {
			succeeded = append(succeeded, saga.OnKey(sagaSignalKey[sagaSignaled[N]](b, s), sagaUnchanged[sagaSignaled[N]]))
			if s.Vetoed {
				hear := func(o sagaOrder, e saga.Event[sagaVetoed[N]]) sagaOrder {
					return o.hear(s.Name + o.Key + strings.TrimPrefix(e.Payload.Item, o.Key))
				}
				refused = append(refused, saga.OnKey(sagaSignalKey[sagaVetoed[N]](b, s), hear))
			}
			return succeeded, refused
		},
	}
}

func sagaSignalEvents() *eventstore.Catalog {
	var catalogs []*eventstore.Catalog
	for _, c := range sagaChannels {
		catalogs = append(catalogs, c.events)
	}
	return eventstore.Join(catalogs...)
}

func sagaSignalKey[E ~struct{ Process, Order, Item string }](b sagaBuilder, s sagaStep) saga.Key[E] {
	address := func(e saga.Event[E]) (key, item string) {
		signal := sagaSignal(e.Payload)
		return sagaKeyIf(signal.Process == b.process, signal.Order), signal.Item
	}
	if b.inChild || s.Items != nil {
		return saga.ItemKeyOf(address)
	}
	return saga.KeyOf(func(e saga.Event[E]) string {
		key, _ := address(e)
		return key
	})
}

// sagaReport is a command whose events answer by key.
type sagaReport struct {
	Fate    sagaFate
	Channel int
	Signal  sagaSignal
}

func (c sagaReport) decide(sagaBook) ([]any, error) {
	switch c.Fate {
	case sagaRefuses:
		return []any{sagaChannels[c.Channel].veto(c.Signal)}, nil
	case sagaIsSilent:
		return []any{sagaBooked{1}}, nil
	}
	return []any{sagaBooked{1}, sagaChannels[c.Channel].success(c.Signal)}, nil
}

func (a *sagaApp) signalAll(t *testing.T, moment sagaMoment) {
	for _, p := range a.program.Processes {
		for n, o := range p.Orders {
			a.signal(a.tenant(t, n), t, p, o, moment)
		}
	}
}

// signal appends the events from outside that an order gets at a moment. It answers every wait that is not skipped or
// overdue, whether or not the order ever reaches it.
func (a *sagaApp) signal(ctx context.Context, t *testing.T, p sagaProcess, o sagaOrder, moment sagaMoment) {
	onTime := moment == cmp.Or(o.Signals, sagaAtOnce)
	sagaVisit(p.Steps, "", func(s sagaStep, key string) bool {
		if fate := o.fate(s.Name + key); fate == sagaIsSkipped || fate == sagaIsOverdue {
			return false
		}
		if !s.waits() {
			return true
		}
		channel := sagaChannels[s.Channel]
		overdue := time.Duration(a.skipped.Load()) - s.DeadlineAt
		justPassed := moment == sagaAfterLeap && overdue > 0 && overdue < sagaLeap
		if onTime && o.Strays && (key != "" || s.Items != nil) {
			a.record(ctx, t, o.ID, channel.success(sagaSignal{p.Name, o.ID, "no:body"}))
		}
		for _, work := range s.parts(key) {
			signal := sagaSignal{p.Name, o.ID, strings.TrimPrefix(work, s.Name)}
			fate := o.fate(work)
			if onTime && fate.refusesEarly() {
				a.record(ctx, t, o.ID, channel.veto(signal))
			}
			if onTime && (fate.succeeds() || fate == sagaRelents) || moment == sagaAfterwards && fate == sagaIsLate || justPassed && fate == sagaOvertakes {
				if s.Form == sagaTransfer {
					_, err := a.books.Handle(ctx, o.ID+work, sagaDecide{}.decide)
					livetest.Check(t, err)
				}
				a.record(ctx, t, o.ID, channel.success(signal))
			}
			if onTime && fate == sagaRetracts {
				a.record(ctx, t, o.ID, channel.veto(signal))
			}
		}
		return true
	})
	if o.Cancel == moment {
		a.record(ctx, t, o.ID, sagaCancelled{p.Name, o.ID})
	}
}
