// Package ledger compares transfers between accounts on a default App with hand-written SQL, with Apps that differ in
// one choice, and with the latest release.
//
// The program in the directory teller links this package with that release, so it may use only the release's API.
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
	// loneAccounts is the number of accounts that a lone caller uses. The warm-up loads all of them.
	loneAccounts = 100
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
	Spread    = Entry{name: "no hot account", minRate: 0.4}
)

const againstPlain = "hand-written pgx, one transaction per transfer"

// Side is one contestant. Measure runs a round.
type Side struct {
	Name    string
	Measure func() (float64, error)
}

// Rig is what a measurement needs from the benchmark program.
type Rig struct {
	// Slot is how long one side of a round usually runs.
	Slot time.Duration
	// Compare measures the sides alternately, and returns the values by side and round.
	Compare func(title string, sides ...Side) ([][]float64, error)
	// Database creates an empty database, which lasts until the measurement returns.
	Database func() (*pgxpool.Pool, error)
}

// race warms the contestants up, and then lets them send work alternately.
func (r Rig) race(work load, contestants ...*contestant) error {
	var sides []Side
	for _, c := range contestants {
		if err := c.warmUp(work); err != nil {
			return err
		}
		sides = append(sides, Side{c.name, func() (float64, error) { return c.round(work) }})
	}
	if _, err := r.Compare("transfers/s", sides...); err != nil {
		return err
	}
	for _, c := range contestants {
		c.print()
	}
	return nil
}

// Result is a figure with its target. Without a target, Bound and AtMost are zero.
type Result struct {
	Name, Against string
	Bound         float64
	AtMost        bool
	Rounds        []float64
}

// ratios divides round by round.
func ratios(values, baseline []float64) []float64 {
	list := make([]float64, len(values))
	for round := range values {
		list[round] = values[round] / baseline[round]
	}
	return list
}

// Measure compares a default App with hand-written SQL in the same database.
func (e Entry) Measure(ctx context.Context, rig Rig) (_ []Result, err error) {
	pool, err := rig.Database()
	if err != nil {
		return nil, err
	}
	plain, err := openPlain(ctx, pool)
	if err != nil {
		return nil, err
	}
	defer plain.pool.Close()
	bank, stop, err := openBank(ctx, pool, Choice{})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, stop()) }()

	own := newContestant(ctx, "Daybook", bank.sendUntilCurrent)
	baseline := newContestant(ctx, "pgx", plain.send)
	ceiling := newContestant(ctx, "batching pgx", plain.sendInBatches)
	contestants := []*contestant{own, baseline}
	if e.split {
		second, startErr := startSecondProcess(ctx, pool)
		if startErr != nil {
			return nil, startErr
		}
		defer func() { err = errors.Join(err, second.stop()) }()
		own.run = func(l load) (tally, error) { return second.sendBeside(ctx, bank, l) }
	} else {
		contestants = append(contestants, ceiling)
	}
	if err := rig.race(load{Callers: callerCount, Accounts: accounts, Hot: e.hot, Duration: rig.Slot}, contestants...); err != nil {
		return nil, err
	}
	baseline.total.add(ceiling.total) // they write the same tables
	return e.results(own, baseline, ceiling), errors.Join(bank.audit(ctx, own.total), plain.audit(ctx, baseline.total))
}

func (e Entry) results(own, baseline, ceiling *contestant) []Result {
	list := []Result{{Name: "transfer rate, " + e.name, Against: againstPlain, Bound: e.minRate, Rounds: ratios(own.rates, baseline.rates)}}
	if e.maxP99 != 0 {
		list = append(list, Result{
			Name: "p99 latency, " + e.name, Against: againstPlain, Bound: e.maxP99, AtMost: true, Rounds: ratios(own.p99s, baseline.p99s),
		})
	}
	if !e.split {
		list = append(list, Result{
			Name: "share of the batching ceiling, " + e.name, Against: againstCeiling, Rounds: ratios(own.rates, ceiling.rates),
		})
	}
	return list
}

// contestant records the rounds of one side.
type contestant struct {
	name    string
	run     func(load) (tally, error)
	rates   []float64
	medians []float64 // in milliseconds
	p99s    []float64 // in milliseconds
	total   tally     // includes the warm-up
}

func newContestant(ctx context.Context, name string, send func(context.Context, load) (tally, error)) *contestant {
	return &contestant{name: name, run: func(l load) (tally, error) { return send(ctx, l) }}
}

// warmUp opens the connections and prepares the statements. It discards the figures of earlier rounds.
func (c *contestant) warmUp(work load) error {
	_, err := c.round(work)
	*c = contestant{name: c.name, run: c.run, total: c.total}
	return err
}

func (c *contestant) round(work load) (float64, error) {
	start := time.Now()
	sent, err := c.run(work)
	rate := float64(len(sent.Latencies)) / time.Since(start).Seconds()
	c.total.add(sent)
	if err := errors.Join(err, c.failures()); err != nil {
		return 0, err
	}
	if len(sent.Latencies) == 0 {
		return 0, fmt.Errorf("%s sent no transfer", c.name)
	}
	slices.Sort(sent.Latencies)
	c.rates = append(c.rates, rate)
	c.medians = append(c.medians, sent.Latencies[len(sent.Latencies)/2].Seconds()*1000)
	c.p99s = append(c.p99s, sent.Latencies[len(sent.Latencies)*99/100].Seconds()*1000)
	return rate, nil
}

func (c *contestant) print() {
	median := func(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
	fmt.Printf("  %s: %.0f transfers/s, median %.2f ms, p99 %.1f ms, %.2f attempts per transfer\n",
		c.name, median(c.rates), median(c.medians), median(c.p99s), float64(c.total.Attempts)/float64(len(c.total.Latencies)))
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
	Accounts int // transfers use the accounts below this number
	Hot      bool
	Read     bool // the only caller reads the payer's balance after each transfer
	Duration time.Duration
}

func (l load) next() request {
	r := request{key: rand.Text(), from: mathrand.N(l.Accounts - 1), to: hotAccount, cents: 1 + mathrand.Int64N(1000)}
	if !l.Hot {
		r.to = (r.from + 1 + mathrand.N(l.Accounts-1)) % l.Accounts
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

// ownWrites holds the change of each account by the transfers of a lone caller.
type ownWrites map[int]int64

// check adds r, and returns an error unless the balance that was read for its payer includes it.
func (w ownWrites) check(r request, balance int64) error {
	w[r.from] -= r.cents
	w[r.to] += r.cents
	if want := funds + w[r.from]; balance != want {
		return fmt.Errorf("read the balance %d of account %d, want %d", balance, r.from, want)
	}
	return nil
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
