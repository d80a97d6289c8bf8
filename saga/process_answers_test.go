package saga_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// askSellers replaces the children by a plain step with Each, which waits for every seller.
func askSellers(p *marketProcess) {
	p.Steps[0] = saga.Step[marketOrder]{
		Name: "accept", Each: marketOrder.sellers, Do: saga.Wait[marketOrder](), Deadline: time.Hour, Earlier: saga.CountEarlier,
		Undo:      saga.SendEach(func(_ marketOrder, seller string) (string, marketDismiss) { return seller, marketDismiss{seller} }),
		Succeeded: []saga.Answer[marketOrder]{saga.OnKey(acceptedBy, keepState[marketOrder, marketAccepted])},
		Refused:   []saga.Answer[marketOrder]{saga.OnKey(declinedBy, keepState[marketOrder, marketDeclined])},
	}
}

// bothKinds runs a test with children and with a plain Each, each after the step "check".
func bothKinds(t *testing.T, test func(*testing.T, saga.Definition)) {
	t.Run("children", func(t *testing.T) { test(t, marketWith(afterCheck)) })
	t.Run("items", func(t *testing.T) {
		test(t, marketWith(func(p *marketProcess) {
			askSellers(p)
			afterCheck(p)
		}))
	})
}

func TestAnAnswerNamesItsItem(t *testing.T) {
	t.Parallel()
	def := marketWith(askSellers)
	placeMarketOrder(t, def, "a", "b:c").When(marketAccepted{"b:c"}).When(marketAccepted{"b:c"}).ThenAwaits("an answer to accept:a").
		When(marketAccepted{"a"}).ThenSends(marketCharge{[]string{"a", "b:c"}})
	// A refusal does not wait for an item that only waits.
	placeMarketOrder(t, def, "a", "b", "c").When(marketAccepted{"a"}).When(marketDeclined{"b"}).ThenCompensates("accept:a").ThenCompensated()
}

func TestAnEarlyAnswerReachesItsChild(t *testing.T) {
	t.Parallel()
	placeMarketOrder(t, marketWith(afterCheck), "a", "b").ThenSends(marketReserve{"check"}).When(marketAccepted{"b"}).
		WhenReply("check", saga.ReplyDone).ThenSends(marketReserve{"a"}, marketReserve{"b"}).
		WhenReply("reserve", saga.ReplyDone).ThenSends(sagatest.Call("label:b"))
}

func TestAFoldMayChangeTheListWhileItsItemsStart(t *testing.T) {
	t.Parallel()
	removeInPlace := func(o marketOrder, e saga.Event[marketDeclined]) marketOrder {
		o.Sellers = slices.DeleteFunc(o.Sellers, func(s string) bool { return s == e.Payload.Seller })
		return o
	}
	def := marketWith(func(p *marketProcess) {
		askSellers(p)
		p.Steps[0].Optional, p.Steps[0].OnItemRefusal = true, marketOrder.leaveOut
		p.Steps[0].Refused = []saga.Answer[marketOrder]{saga.OnKey(declinedBy, removeInPlace)}
		afterCheck(p)
	})
	placeMarketOrder(t, def, "a", "b", "c").ThenSends(marketReserve{"check"}).When(marketDeclined{"a"}).WhenReply("check", saga.ReplyDone).
		When(marketAccepted{"c"}).ThenNothing().When(marketAccepted{"b"}).ThenSends(marketCharge{[]string{"b", "c"}})
}

func TestASuccessIsUndoneAlthoughItsItemNeverStarted(t *testing.T) {
	t.Parallel()
	bothKinds(t, func(t *testing.T, def saga.Definition) {
		placeMarketOrder(t, def, "a", "b").ThenSends(marketReserve{"check"}).When(marketAccepted{"a"}).When(marketAccepted{"nobody"}).
			WhenHandlerReturns("check", errSoldOut).ThenCompensates("accept:a").ThenCompensated().
			When(marketAccepted{"nobody"}).ThenNothing().
			When(marketAccepted{"b"}).ThenCompensates("accept:b").ThenCompensated()
	})
}

func TestStrayAnswersAreCountedAndBounded(t *testing.T) {
	t.Parallel()
	bothKinds(t, func(t *testing.T, def saga.Definition) {
		m := marketMachine(t, def)
		i, begun := beginMarket(t, m, marketPlaced{Lines: map[string][]string{"a": nil}})
		strays := func(in flow.Input) int {
			t.Helper()
			fx, err := m.React(t.Context(), treePreparer{}, i, in)
			if err != nil || i.Stuck.Reason != "" {
				t.Fatalf("got %v and %+v, want the instance to go on", err, i.Stuck)
			}
			return len(fx.Strays)
		}
		accept := func(seller string) int { return strays(treeEvent("market.accepted", marketAccepted{seller})) }
		for _, seller := range []string{"", "a\x00", "\xff", strings.Repeat("x", 201)} {
			if got := accept(seller); got != 1 {
				t.Errorf("%q: got %d strays, want 1", seller, got)
			}
		}
		dropped := 0
		for n := range 250 {
			dropped += accept(fmt.Sprint("nobody-", n))
		}
		if got := accept("a"); got != 0 {
			t.Errorf("got %d strays for a known item, want it stored beyond the limit", got)
		}
		check := begun.Commands[0]
		atStart := strays(flow.Input{Reply: &flow.Reply{State: flow.ReplyDone}, Origin: flow.Origin{Step: check.Step, Direction: flow.Do, Intent: 1}})
		if later := accept("nobody"); dropped != 50 || atStart != 200 || later != 1 {
			t.Errorf("got %d, %d and %d strays, want 50 beyond the limit, 200 when the step starts, and 1 later", dropped, atStart, later)
		}
		if i.Step("accept:a").State != flow.Done {
			t.Errorf("got the steps %+v, want accept:a done", i.Steps)
		}
	})
}

func TestAPersonalItemIsNotStored(t *testing.T) {
	t.Parallel()
	type signedBy struct {
		User  string `privacy:"subject"`
		Email string `privacy:"personal"`
	}
	m := marketMachine(t, marketWith(func(p *marketProcess) {
		askSellers(p)
		byEmail := saga.ItemKeyOf(func(e saga.Event[signedBy]) (string, string) { return "1", e.Payload.Email })
		p.Events = eventstore.Join(marketEvents, eventstore.NewCatalog(eventstore.TypeOf[signedBy]("signed")))
		p.Steps[0].Succeeded = []saga.Answer[marketOrder]{saga.OnKey(byEmail, keepState[marketOrder, signedBy])}
		afterCheck(p)
	}))
	i, _ := beginMarket(t, m, marketPlaced{})
	fx, err := m.React(t.Context(), treePreparer{}, i, treeEvent("signed", signedBy{"7", "quill@example.org"}))
	if stored := fmt.Sprint(i.Extra, fx.History); err != nil || len(fx.Strays) != 1 || strings.Contains(stored, "quill") {
		t.Errorf("got %v, %d strays and %s, want one stray and no trace of its item", err, len(fx.Strays), stored)
	}
}

func TestAnOperatorsEventMustNameItsOwnItem(t *testing.T) {
	t.Parallel()
	m := marketMachine(t, marketWith(nil))
	i, _ := beginMarket(t, m, marketPlaced{Lines: map[string][]string{"a": nil, "b": nil}})
	a := &flow.Action{Name: flow.ActionAnswer, Step: "accept:a", Actor: "operator", Reason: "test"}
	a.Event = treeEvent("market.accepted", marketAccepted{"b"}).Event
	if _, err := m.React(t.Context(), treePreparer{}, i, flow.Input{Action: a}); err == nil || !strings.Contains(err.Error(), "names the item of accept:b") {
		t.Errorf("got %v, want the answer refused", err)
	}
}

func TestTheFirstFinalAnswerWinsWhateverTheTiming(t *testing.T) {
	t.Parallel()
	rejected, approved := basketRejected{}, basketApproved{}
	for name, c := range map[string]struct {
		answers  []any
		optional bool
		end      flow.State
		undos    int
	}{
		"rejected, then approved":           {[]any{rejected, approved}, false, flow.Compensated, 1},
		"rejected twice, then approved":     {[]any{rejected, rejected, approved}, false, flow.Compensated, 1},
		"approved, then rejected":           {[]any{approved, rejected}, false, flow.Completed, 0},
		"optional, rejected, then approved": {[]any{rejected, approved}, true, flow.Completed, 1},
	} {
		for early := range len(c.answers) + 1 {
			t.Run(fmt.Sprint(name, ", ", early, " early"), func(t *testing.T) {
				p := basketProcess()
				p.Steps = p.Steps[:reviewStep+1]
				p.CancelOn, p.CancelRefused = nil, saga.Command[basket]{}
				review := &p.Steps[reviewStep]
				review.NothingToUndo, review.Undo, review.Optional = "", saga.Send(basket.command), c.optional
				if c.optional {
					review.OnRefusal = func(b basket, _ string) basket { return b }
				}
				d, _ := placeBasket(t, p, riskyLine)
				var sent []string
				for _, answer := range c.answers[:early] {
					sent = append(sent, d.event(answer))
				}
				sent = append(sent, d.done("reserve:a"))
				for _, answer := range c.answers[early:] {
					sent = append(sent, d.event(answer))
				}
				for n := 0; n < len(sent); n++ {
					for command := range strings.SplitSeq(sent[n], ", ") {
						if command != "" {
							sent = append(sent, d.done(command))
						}
					}
				}
				if got := strings.Count(strings.Join(sent, ", "), "review undo"); got != c.undos {
					t.Errorf("got %d undos of the review among %q, want %d", got, sent, c.undos)
				}
				d.wantEnd(c.end)
			})
		}
	}
}

func TestAnEarlyRefusalDecidesItsItemOrChild(t *testing.T) {
	t.Parallel()
	bothKinds(t, func(t *testing.T, def saga.Definition) {
		m := marketMachine(t, def)
		i, begun := beginMarket(t, m, marketPlaced{Lines: map[string][]string{"a": nil}})
		inputs := []flow.Input{treeEvent("market.declined", marketDeclined{"a"}), treeEvent("market.accepted", marketAccepted{"a"})}
		dismissed := 0
		for inputs = append(inputs, replyTo(begun.Commands[0], flow.Reply{State: flow.ReplyDone})); len(inputs) > 0; inputs = inputs[1:] {
			fx, err := m.React(t.Context(), treePreparer{}, i, inputs[0])
			if err != nil {
				t.Fatal(err)
			}
			for _, c := range fx.Commands {
				if c.Step == "accept:a" && c.Direction == flow.Undo {
					dismissed++
				}
				inputs = append(inputs, replyTo(c, flow.Reply{State: flow.ReplyDone}))
			}
		}
		if i.State != flow.Compensated || dismissed != 1 {
			t.Errorf("got a %s instance and %d undos of the acceptance, want a compensated one and one undo", i.State, dismissed)
		}
	})
}
