// Package ledger compares transfers between accounts on a default App with a ledger in hand-written SQL.
package ledger

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	callerCount = 32
	accounts    = 10_000
	// hotAccount has the highest number, so that the baseline locks it last and holds it for the shortest time.
	hotAccount = accounts - 1
	// funds is the opening balance of each account. No run can overdraw it.
	funds = 1_000_000_000
)

// Entry is a workload with its targets.
type Entry struct {
	name    string
	hot     bool    // every transfer credits hotAccount
	split   bool    // half of Daybook's callers run in a second process
	minRate float64 // divided by the baseline's
	maxP99  float64 // divided by the baseline's; 0 if there is no target
}

// The entries of the group.
var (
	Hot       = Entry{name: "one hot account", hot: true, minRate: 1.3, maxP99: 2}
	Processes = Entry{name: "one hot account, two processes", hot: true, split: true, minRate: 0.8}
	Spread    = Entry{name: "no hot account", minRate: 0.7}
)

// Side is one contestant. Rate runs a round, and returns its transfers per second.
type Side struct {
	Name string
	Rate func() (float64, error)
}

// Compare measures two sides alternately.
type Compare func(own, baseline Side) error

// Result is a figure with its target.
type Result struct {
	Name, Against string
	Bound         float64
	AtMost        bool
	Rounds        []float64
}

// Measure runs the entry in the database of pool. Each side of a round sends transfers for the duration slot.
func (e Entry) Measure(ctx context.Context, pool *pgxpool.Pool, slot time.Duration, compare Compare) (_ []Result, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	plain, err := openPlain(ctx, pool)
	if err != nil {
		return nil, err
	}
	defer plain.pool.Close()
	bank := newBank(pool)
	defer bank.app.Close()
	if err := bank.app.Migrate(ctx); err != nil {
		return nil, err
	}
	stop := bank.start(ctx)
	defer func() { err = errors.Join(err, stop()) }()
	if err := bank.fund(ctx); err != nil {
		return nil, err
	}

	work := load{Callers: callerCount, Hot: e.hot, Duration: slot}
	send := func() (tally, error) { return bank.send(ctx, work), nil }
	if e.split {
		second, startErr := startProcess(ctx, pool)
		if startErr != nil {
			return nil, startErr
		}
		defer func() { err = errors.Join(err, second.stop()) }()
		send = func() (tally, error) { return second.sendBeside(ctx, bank, work) }
	}
	own := &contestant{name: "Daybook", run: func() (tally, error) {
		sent, err := send()
		return sent, errors.Join(err, bank.awaitView(ctx))
	}}
	baseline := &contestant{name: "pgx", run: func() (tally, error) { return plain.send(ctx, work), nil }}

	if err := errors.Join(own.warmUp(), baseline.warmUp()); err != nil {
		return nil, err
	}
	if err := compare(Side{own.name, own.round}, Side{baseline.name, baseline.round}); err != nil {
		return nil, err
	}
	own.print()
	baseline.print()
	return e.results(own, baseline), errors.Join(own.failures(), baseline.failures(),
		bank.audit(ctx, own.total), plain.audit(ctx, baseline.total))
}

func (e Entry) results(own, baseline *contestant) []Result {
	const against = "hand-written pgx, one transaction per transfer"
	rate := Result{Name: "transfer rate, " + e.name, Against: against, Bound: e.minRate}
	p99 := Result{Name: "p99 latency, " + e.name, Against: against, Bound: e.maxP99, AtMost: true}
	for round := range own.rates {
		rate.Rounds = append(rate.Rounds, own.rates[round]/baseline.rates[round])
		p99.Rounds = append(p99.Rounds, own.p99s[round]/baseline.p99s[round])
	}
	if e.maxP99 == 0 {
		return []Result{rate}
	}
	return []Result{rate, p99}
}

// contestant records the rounds of one side.
type contestant struct {
	name  string
	run   func() (tally, error)
	rates []float64
	p99s  []float64 // in milliseconds
	total tally     // includes the warm-up
}

// warmUp opens the connections and prepares the statements.
func (c *contestant) warmUp() error {
	sent, err := c.run()
	c.total.add(sent)
	return err
}

func (c *contestant) round() (float64, error) {
	start := time.Now()
	sent, err := c.run()
	rate := float64(len(sent.Latencies)) / time.Since(start).Seconds()
	c.total.add(sent)
	if err != nil || len(sent.Latencies) == 0 {
		return 0, errors.Join(err, c.failures())
	}
	slices.Sort(sent.Latencies)
	c.rates = append(c.rates, rate)
	c.p99s = append(c.p99s, sent.Latencies[len(sent.Latencies)*99/100].Seconds()*1000)
	return rate, nil
}

func (c *contestant) print() {
	median := func(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
	fmt.Printf("  %s: %.0f transfers/s, p99 %.1f ms, %.2f attempts per transfer, %d failed\n", c.name, median(c.rates), median(c.p99s),
		float64(c.total.Attempts)/float64(len(c.total.Latencies)+c.total.Failed), c.total.Failed)
}

func (c *contestant) failures() error {
	if c.total.Failed == 0 {
		return nil
	}
	return fmt.Errorf("%s: %d transfers failed, one of them with: %s", c.name, c.total.Failed, c.total.Failure)
}

// request is one transfer between numbered accounts.
type request struct {
	key      string
	from, to int
	cents    int64
}

// load describes the transfers of one round.
type load struct {
	Callers  int
	Hot      bool
	Duration time.Duration
}

func (l load) next() request {
	r := request{key: rand.Text(), from: mathrand.N(hotAccount), to: hotAccount, cents: 1 + mathrand.Int64N(1000)}
	if !l.Hot {
		r.to = (r.from + 1 + mathrand.N(accounts-1)) % accounts
	}
	return r
}

// run lets each caller send one transfer after another. A failed transfer is counted, and its caller continues.
func (l load) run(ctx context.Context, transfer func(context.Context, request) error) tally {
	tallies := make([]tally, l.Callers)
	end := time.Now().Add(l.Duration)
	var running sync.WaitGroup
	for caller := range tallies {
		running.Go(func() {
			t := &tallies[caller]
			for start := time.Now(); start.Before(end) && ctx.Err() == nil; start = time.Now() {
				r := l.next()
				if err := transfer(ctx, r); err != nil {
					t.add(tally{Failed: 1, Failure: err.Error()})
					continue
				}
				t.Latencies = append(t.Latencies, time.Since(start))
				t.Cents += r.cents
			}
		})
	}
	running.Wait()
	var sum tally
	for _, t := range tallies {
		sum.add(t)
	}
	return sum
}

// tally is what the callers saw.
type tally struct {
	Latencies []time.Duration // one for each acknowledged transfer
	Cents     int64           // the sum of those transfers
	Attempts  int64
	Failed    int
	Failure   string // the error of one failed transfer
}

func (t *tally) add(other tally) {
	t.Latencies = append(t.Latencies, other.Latencies...)
	t.Cents += other.Cents
	t.Attempts += other.Attempts
	t.Failed += other.Failed
	if t.Failure == "" {
		t.Failure = other.Failure
	}
}

// books is what a ledger has stored.
type books struct {
	Debits, Credits   int64 // the number of entries, without the opening balances
	Debited, Credited int64 // their sums
	Money             int64 // the sum of the balances
	WrongBalances     int64 // the accounts that are overdrawn, or whose balance is not the sum of their entries
}

// audit returns an error unless the books hold exactly the acknowledged transfers.
func (got books) audit(name string, sent tally) error {
	transfers := int64(len(sent.Latencies))
	want := books{Debits: transfers, Credits: transfers, Debited: sent.Cents, Credited: sent.Cents, Money: accounts * funds}
	if got != want {
		return fmt.Errorf("audit %s: stored %+v, want %+v", name, got, want)
	}
	return nil
}
