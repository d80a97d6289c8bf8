package banktest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// call is one execution of an order. Its times are ticks of the journal's clock.
type call struct {
	Order            Order
	Answer           Answer
	Called, Returned int64
}

// loss is a period whose commits may be lost.
type loss struct {
	from, to     int64
	acknowledged bool // also those that a caller was told of
}

// undoes reports whether the answer to c may rest on a commit that was lost.
func (l loss) undoes(c call) bool {
	onlyRead := !c.Order.Keyed && c.Answer.Token.IsZero()
	return c.Returned > l.from && c.Called < l.to && (l.acknowledged || onlyRead)
}

// Journal records calls for [Journal.Audit]. It is safe for concurrent use, and the zero value is ready to use.
type Journal struct {
	clock  atomic.Int64
	orders atomic.Int64 // numbers the random orders
	done   atomic.Int64 // counts the calls that have stored an order
	vetoes atomic.Int64 // the highest Veto that random orders may have

	mu     sync.Mutex
	calls  []call
	losses []loss
}

// Call executes an order and records the answer.
func (j *Journal) Call(ctx context.Context, teller Teller, o Order, patience time.Duration) Answer {
	ctx, cancel := context.WithTimeout(ctx, livetest.Timeout)
	defer cancel()
	c := call{Order: o, Called: j.clock.Add(1)}
	c.Answer = teller(ctx, o, patience)
	c.Returned = j.clock.Add(1)
	if !c.Answer.Token.IsZero() && !c.Answer.Repeated {
		j.done.Add(1)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.calls = append(j.calls, c)
	return c.Answer
}

// Losing runs a failover that may lose commits. The audit ignores the answers to the calls that overlap it, and still
// checks their surviving events.
func (j *Journal) Losing(failover func()) { j.noteLoss(true, failover) }

// LosingUnconfirmed runs a failover to a synchronous standby. A commit whose caller gives up is visible before the
// standby has it, and can still be lost. The audit therefore ignores the overlapping answers that have stored nothing.
// failover must first let a new order be acknowledged, which proves that the standby has all that earlier calls have read.
func (j *Journal) LosingUnconfirmed(failover func()) { j.noteLoss(false, failover) }

func (j *Journal) noteLoss(acknowledged bool, failover func()) {
	from := j.clock.Add(1)
	failover()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.losses = append(j.losses, loss{from, j.clock.Add(1), acknowledged})
}

// Advance waits until n more orders are stored and acknowledged.
func (j *Journal) Advance(t *testing.T, n int) {
	t.Helper()
	want := j.done.Load() + int64(n)
	livetest.Eventually(t, "more orders are acknowledged", func() bool { return j.done.Load() >= want }, func() string {
		j.mu.Lock()
		defer j.mu.Unlock()
		return fmt.Sprintf("the last calls: %+v", j.calls[max(0, len(j.calls)-5):])
	})
}

// Load starts clients that send random orders on two hot accounts to the tellers. stop waits for their last orders.
// Set BANK_TEST_SEED to repeat the orders of a run.
func (j *Journal) Load(t *testing.T, clients int, tellers ...Teller) (stop func()) {
	t.Helper()
	seed := rand.Uint64()
	if text := os.Getenv("BANK_TEST_SEED"); text != "" {
		var err error
		seed, err = strconv.ParseUint(text, 10, 64)
		livetest.Check(t, err)
	}
	t.Logf("BANK_TEST_SEED=%d", seed)
	// The last orders must finish, so sending is not their context.
	sending, cancel := context.WithTimeout(t.Context(), 5*livetest.Timeout)
	var running sync.WaitGroup
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	for i := range clients {
		c := client{journal: j, tellers: tellers, random: rand.New(rand.NewPCG(seed, uint64(i)))}
		running.Go(func() {
			for sending.Err() == nil {
				c.send(t.Context(), c.newOrder())
			}
		})
	}
	return stop
}

// client sends one order at a time.
type client struct {
	journal *Journal
	tellers []Teller
	random  *rand.Rand
}

func (c client) oneIn(n int) bool { return c.random.IntN(n) == 0 }

func (c client) teller() Teller { return c.tellers[c.random.IntN(len(c.tellers))] }

// newOrder returns a random order. A few large debits keep the balances low, so that refusals continue.
func (c client) newOrder() Order {
	hot := "cash"
	other := "fees"
	if c.oneIn(4) {
		hot, other = other, hot
	}
	customer := fmt.Sprint("customer", c.random.IntN(12))
	cents := 1 + c.random.Int64N(40)
	o := Order{ID: fmt.Sprint("order", c.journal.orders.Add(1)), Keyed: !c.oneIn(3), Sent: c.oneIn(2), Preload: c.oneIn(4)}
	switch n := c.random.IntN(100); {
	case n < 25:
		o.Moves = []Move{Debit(customer, cents), Credit(hot, cents)}
	case n < 50:
		o.Moves = []Move{Debit(hot, cents), Credit(customer, cents)}
	case n < 56: // a refusal must discard the credit
		o.Moves = []Move{Credit(hot, 3*cents), Debit(customer, 3*cents)}
	case n < 62:
		o.Moves = []Move{{Account: hot, Cents: []int64{-cents, -1}}, Credit(customer, cents), Credit(other, 1)}
	case n < 66:
		o.Moves = []Move{{Account: hot}, Debit(other, cents), Credit(customer, cents)}
	case n < 72:
		o.Moves = []Move{Credit(customer, 3*cents)}
	case n < 82:
		o.Moves = []Move{Credit(hot, 2*cents)}
	case n < 90:
		o.Moves = []Move{Debit(hot, cents)}
	case n < 95:
		o.Moves = []Move{Debit(hot, 10*cents)}
	case n < 98:
		o.Moves = []Move{{Account: hot}}
	default: // the bus would turn the panic into an error
		o = Order{ID: o.ID, Moves: []Move{Credit(other, cents), {Account: hot, Panic: true}}}
	}
	if vetoes := c.journal.vetoes.Load(); vetoes > 0 && c.oneIn(25) {
		o.Moves[len(o.Moves)-1].Veto = Veto(1 + c.random.Int64N(vetoes))
	}
	return o
}

// send executes an order, and sometimes cancels it. It repeats a keyed order until it has an outcome, and sometimes
// sends a duplicate beside it or after it.
func (c client) send(ctx context.Context, o Order) {
	var duplicate sync.WaitGroup
	defer duplicate.Wait()
	if o.Keyed && c.oneIn(10) {
		teller := c.teller()
		duplicate.Go(func() { c.journal.Call(ctx, teller, o, 0) })
	}
	var patience time.Duration
	if c.oneIn(12) {
		patience = 20 * time.Microsecond << c.random.IntN(12)
	}
	for ctx.Err() == nil {
		answer := c.journal.Call(ctx, c.teller(), o, patience)
		if answer.Outage {
			backoff.Sleep(ctx, 50*time.Millisecond) // leaves the processor to the recovery
		}
		if !o.Keyed || answer.Verdict != Failed && answer.Verdict != Unknown {
			break
		}
		patience = 0
	}
	if o.Keyed && c.oneIn(10) {
		c.journal.Call(ctx, c.teller(), o, 0)
	}
}
