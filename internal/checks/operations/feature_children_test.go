package operations

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

type (
	BasketEvent any
	Submitted   struct {
		Order   string
		Sellers []string
		Person  string `privacy:"subject"`
		Email   string `privacy:"personal"`
		// Expiry counts from the shop's midnight. A seller must accept by then.
		Expiry time.Duration
	}
	Confirmed struct{}
	// Accepted names the person who signs for the seller's parcel.
	Accepted struct {
		Seller string
		Person string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}

	Submit  Submitted
	Confirm Confirmed
	Accept  Accepted
)

func (c Submit) Decide(int) ([]BasketEvent, error) { return []BasketEvent{Submitted(c)}, nil }
func (Confirm) Decide(int) ([]BasketEvent, error)  { return []BasketEvent{Confirmed{}}, nil }
func (c Accept) Decide(int) ([]BasketEvent, error) { return []BasketEvent{Accepted(c)}, nil }

var (
	basketEvents = eventstore.NewCatalog(
		eventstore.TypeOf[Submitted]("basket.submitted"), eventstore.TypeOf[Confirmed]("basket.confirmed"), eventstore.TypeOf[Accepted]("basket.accepted"))
	basketType = aggregate.Define("basket", func(n int, _ BasketEvent) int { return n + 1 }, basketEvents)
)

// The baskets. The children of the second one have not started.
const splitBasket, unconfirmedBasket = "split", "unconfirmed"

// The sellers. Some keys are escaped in stored names.
const (
	promptSeller  = "prompt"   // has finished
	soldOutSeller = "sold:out" // is left out
	slowSeller    = "100%slow" // accepts after the operation
	silentSeller  = "silent"   // misses its deadline after the operation
	busySeller    = "busy:1"   // has a call that waits for its next attempt
)

// basket has personal values only in its parts.
type basket struct {
	Order   string
	Sellers []string
	Parts   map[string]basketPart
	LeftOut []string
}

type basketPart struct {
	Order  string // with the seller
	Seller string
	Expiry time.Duration
	// Each contact has another origin: the start event, an answer and the result of a call.
	Buyer, Signer, Label contact
}

type contact struct {
	Person string `privacy:"subject"`
	Email  string `privacy:"personal"`
}

func (p basketPart) contacts() string {
	return strings.Join(strings.Fields(p.Buyer.Email+" "+p.Signer.Email+" "+p.Label.Email), " ")
}

func startBasket(e saga.Event[Submitted]) basket {
	s := e.Payload
	b := basket{Order: s.Order, Sellers: s.Sellers, Parts: map[string]basketPart{}}
	for _, seller := range s.Sellers {
		b.Parts[seller] = basketPart{Order: s.Order + " at " + seller, Seller: seller, Expiry: s.Expiry, Buyer: contact{s.Person, s.Email}}
	}
	return b
}

func (b basket) leaveOut(seller, code string) basket {
	b.LeftOut = append(b.LeftOut, seller+" ("+code+")")
	return b
}

// fulfilment has the steps of one seller.
func fulfilment(s *shop) []saga.Step[basketPart] {
	type part = basketPart
	forItem := func(action string) saga.Command[part] {
		return saga.Call(func(ctx context.Context, p part, call saga.Invocation) (struct{}, error) {
			if action == "reserve" && p.Seller == soldOutSeller && call.Item == soldOutItem {
				return struct{}{}, bus.Refuse("sold_out", fmt.Errorf("there is no %s for %s", call.Item, p.Buyer.Email))
			}
			s.outside.record(tenantOf(ctx), action+" "+call.Item+" of "+p.Order, p.contacts())
			return struct{}{}, nil
		}, nil)
	}
	items := func(p part) []string {
		if p.Seller == soldOutSeller {
			return []string{"tea", soldOutItem}
		}
		return []string{"tea"}
	}
	bySeller := saga.ItemKeyOf(func(e saga.Event[Accepted]) (key, item string) { return e.Stream.ID, e.Payload.Seller })
	accepted := func(p part, e saga.Event[Accepted]) part {
		p.Signer = contact{e.Payload.Person, e.Payload.Email}
		return p
	}
	label := func(ctx context.Context, p part, _ saga.Invocation) (contact, error) {
		if p.Seller == busySeller && s.outside.rejects("bad label of "+p.Order) {
			return contact{}, bus.RetryAfter(time.Hour, fmt.Errorf("cannot reach %s", p.Signer.Email))
		}
		s.outside.record(tenantOf(ctx), "label of "+p.Order, p.contacts())
		return p.Buyer, nil
	}
	labelled := func(p part, label contact) part {
		p.Label = label
		return p
	}
	return []saga.Step[part]{
		{Name: "reserve", Each: items, Do: forItem("reserve"), Undo: forItem("release")},
		{
			Name: "accept", Do: saga.Wait[part](), Earlier: saga.IgnoreEarlier, NothingToUndo: "only waits",
			DeadlineAt: part.deadline,
			Succeeded:  []saga.Answer[part]{saga.OnKey(bySeller, accepted)},
		},
		{Name: "label", Do: saga.Call(label, labelled), NothingToUndo: "an unused label is free"},
	}
}

// deadline lets only the silent seller miss it within the story.
func (p basketPart) deadline() time.Time {
	if p.Seller == silentSeller {
		return midnight.Add(p.Expiry)
	}
	return midnight.AddDate(1, 0, 0)
}

// market waits for the confirmation of a basket, runs a child for each seller, and charges for those that remain.
func market(s *shop) saga.Definition {
	confirmed := saga.KeyOf(func(e saga.Event[Confirmed]) string { return e.Stream.ID })
	charge := func(ctx context.Context, b basket, _ saga.Invocation) (struct{}, error) {
		s.outside.record(tenantOf(ctx), "charge for "+b.Order, fmt.Sprint("without ", b.LeftOut))
		return struct{}{}, nil
	}
	return saga.Define(saga.Process[basket]{
		Name: "market", Version: 1, Events: basketEvents, Start: saga.StartOn(startBasket),
		Steps: []saga.Step[basket]{
			{
				Name: "confirm", Do: saga.Wait[basket](), Earlier: saga.IgnoreEarlier, Deadline: 365 * day, NothingToUndo: "only waits",
				Succeeded: []saga.Answer[basket]{saga.OnKey(confirmed, func(b basket, _ saga.Event[Confirmed]) basket { return b })},
			},
			{
				Name: "seller", Each: func(b basket) []string { return b.Sellers }, Optional: true, OnItemRefusal: basket.leaveOut,
				Do: saga.Child(func(b *basket) *map[string]basketPart { return &b.Parts }, fulfilment(s)),
			},
			{Name: "charge", Do: saga.Call(charge, nil), Pivot: true},
		},
	})
}

// expiryNotice mails the buyer a minute before a basket expires.
var expiryNotice = saga.After("expiry-notice", -time.Minute, basketEvents,
	saga.When(func(e saga.Event[Submitted]) (string, SendMail) {
		return e.Stream.ID, SendMail{"the expiry of " + e.Payload.Order, e.Payload.Person, e.Payload.Email}
	}),
	saga.Unless(),
	saga.CountFrom(func(e saga.Event[Submitted]) time.Time { return midnight.Add(e.Payload.Expiry) }))

// splitOrders has children in every state, an early answer for a child that has not started, and timers whose times come
// from the state and the event. The feature sagas lets those times pass when it finishes.
var splitOrders = feature{
	name: "split orders",
	register: func(s *shop) {
		baskets := daybook.Aggregate(s.App, basketType)
		daybook.Command(s.App, "basket.submit", baskets, Submit.Decide)
		daybook.Command(s.App, "basket.confirm", baskets, Confirm.Decide)
		daybook.Command(s.App, "basket.accept", baskets, Accept.Decide)
		s.Sagas(saga.FromNow(market(s)), saga.FromNow(expiryNotice))
	},
	fill: func(t *tenant) {
		submit := func(id string, sellers ...string) {
			t.mustSend(id, Submit{t.mark(id), sellers, "ann", t.email("ann"), t.orderTime() + paymentPeriod})
		}
		submit(splitBasket, promptSeller, soldOutSeller, slowSeller, silentSeller, busySeller)
		t.mustSend(splitBasket, Confirm{})
		submit(unconfirmedBasket, slowSeller, promptSeller)
		t.catchUp()
		for _, seller := range []string{promptSeller, busySeller} {
			t.mustSend(splitBasket, Accept{seller, "ann", t.email("ann")})
		}
		t.mustSend(unconfirmedBasket, Accept{slowSeller, "ann", t.email("ann")})
		t.mustSend(unconfirmedBasket, Accept{promptSeller, "bob", t.email("bob")})
		t.catchUp()
	},
	read: func(t *tenant) {
		for _, id := range []string{splitBasket, unconfirmedBasket} {
			e, err := sagaadmin.Explain(t.Context(), t.shop().pool, "market", t.sagaKey(id))
			t.note("instance "+id, []any{e.State, "stuck:", e.Stuck, "timers:", len(e.Timers)}, err)
			p, err := daybook.ReadSaga[basket](t.ctx(), t.shop().App, "market", id)
			t.note("progress of "+id, describeProgress(p.Steps), err)
			var parts []string
			for _, seller := range p.State.Sellers {
				parts = append(parts, seller+": "+p.State.Parts[seller].contacts())
			}
			t.note("parts of "+id, strings.Join(parts, ", "), err)
		}
	},
	finish: func(t *tenant) {
		_, err := t.send(splitBasket, Accept{slowSeller, "bob", t.email("bob")})
		t.note("accept", "done", err)
		_, err = t.send(unconfirmedBasket, Confirm{})
		t.note("confirm", "done", err)
		t.outside.repair("bad label of " + t.mark(splitBasket) + " at " + busySeller)
		_, err = t.sagaOperator().Retry(t.Context(), sagaadmin.Of("market", t.sagaKey(splitBasket)), "label:busy%3A1")
		t.note("retry of a child's call accepted", err == nil, nil)
		t.catchUp()
	},
	proceed: func(t *tenant) {
		_, err := t.send("new", Submit{t.mark("new"), []string{soldOutSeller, promptSeller}, "bob", t.email("bob"), 0})
		t.note("submit", "done", err)
		_, err = t.send("new", Accept{promptSeller, "bob", t.email("bob")})
		t.note("accept", "done", err)
		_, err = t.send("new", Confirm{})
		t.note("confirm", "done", err)
	},
}

// describeProgress names the status of each step, with its items or steps in brackets.
func describeProgress(steps []saga.StepProgress) string {
	var parts []string
	for _, s := range steps {
		text := s.Name + " " + string(s.Status)
		if len(s.Items) > 0 {
			text += " [" + describeProgress(s.Items) + "]"
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, ", ")
}
