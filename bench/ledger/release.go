package ledger

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"
)

// Builds compares two builds of the program teller, each in its own database, with each other and with hand-written SQL.
type Builds struct {
	Own, Released []string // the command lines
	Release       string   // the name of the release
	Events        int      // the size of the log that is rebuilt

	releasedFirst bool // its database is filled first
}

// Transfer compares the rates of a lone caller.
func (b Builds) Transfer(ctx context.Context, rig Rig) ([]Result, error) {
	sides, err := b.sendAlone(ctx, rig, order{Action: createBank}, load{})
	if err != nil {
		return nil, err
	}
	return b.results(Result{Name: "transfer rate, one caller", Bound: 1.5}, sides[0].rates, sides[1].rates, sides[2].rates), nil
}

// Read compares the median times of a transfer and its token read.
func (b Builds) Read(ctx context.Context, rig Rig) ([]Result, error) {
	return b.timeReads(ctx, rig, order{Action: createBank}, Result{Name: "time of a command and its token read", Bound: 0.7, AtMost: true})
}

// InlineRead is like Read with an inline view.
func (b Builds) InlineRead(ctx context.Context, rig Rig) ([]Result, error) {
	target := Result{Name: "time of a command and its read of an inline view", Bound: 0.55, AtMost: true}
	return b.timeReads(ctx, rig, order{Action: createBank, Inline: true}, target)
}

func (b Builds) timeReads(ctx context.Context, rig Rig, first order, target Result) ([]Result, error) {
	sides, err := b.sendAlone(ctx, rig, first, load{Read: true})
	if err != nil {
		return nil, err
	}
	return b.results(target, sides[0].medians, sides[1].medians, sides[2].medians), nil
}

// sendAlone gives work to one caller. It returns the rounds of this tree, of the release and of pgx.
func (b Builds) sendAlone(ctx context.Context, rig Rig, first order, work load) (sides []*contestant, _ error) {
	work.Callers = 1
	work.Accounts = loneAccounts
	work.Duration = rig.Slot / 2
	err := b.with(ctx, rig, first, func(own, released *process, pool *pgxpool.Pool) error {
		plain, err := openPlain(ctx, pool)
		if err != nil {
			return err
		}
		defer plain.pool.Close()
		baseline := newContestant(ctx, "pgx", plain.send)
		sides = []*contestant{{name: "Daybook", run: own.sendUntilCurrent}, {name: b.Release, run: released.sendUntilCurrent}, baseline}
		if err := rig.race(work, sides...); err != nil {
			return err
		}
		_, ownErr := own.ask(order{Action: auditBank})
		_, releasedErr := released.ask(order{Action: auditBank})
		return errors.Join(ownErr, releasedErr, plain.audit(ctx, baseline.total))
	})
	return sides, err
}

// Rebuild compares the rates and the peak heaps of a rebuild of the view.
func (b Builds) Rebuild(ctx context.Context, rig Rig) (results []Result, _ error) {
	if b.Events <= 0 || b.Events%streamEvents != 0 {
		return nil, fmt.Errorf("rebuild %d events: use a positive multiple of %d", b.Events, streamEvents)
	}
	heaps := map[*process][]float64{}
	side := func(name string, p *process) Side {
		return Side{name, func() (float64, error) {
			a, err := p.ask(order{Action: rebuildView, Events: b.Events})
			heaps[p] = append(heaps[p], a.Rebuilt.HeapMiB)
			return a.Rebuilt.Rate, err
		}}
	}
	err := b.with(ctx, rig, order{Action: fillHistory, Events: b.Events}, func(own, released *process, pool *pgxpool.Pool) error {
		byHand := Side{"pgx", func() (float64, error) { return history{pool, b.Events}.rebuildByHand(ctx) }}
		rates, err := rig.Compare("events/s", side("Daybook", own), side(b.Release, released), byHand)
		if err != nil {
			return err
		}
		fmt.Printf("  peak heaps in MiB: Daybook %.1f, %s %.1f\n", heaps[own], b.Release, heaps[released])
		results = b.results(Result{Name: fmt.Sprintf("rate of a view's rebuild, %d events", b.Events), Bound: 1.5}, rates[0], rates[1], rates[2])
		results = append(results, Result{
			Name: "peak heap of that rebuild", Against: "release " + b.Release, Bound: 1, AtMost: true, Rounds: ratios(heaps[own], heaps[released]),
		})
		return nil
	})
	return results, err
}

// with runs both builds while measure runs. pool is the database of this tree's build.
func (b Builds) with(ctx context.Context, rig Rig, first order, measure func(own, released *process, pool *pgxpool.Pool) error) (err error) {
	var processes [2]*process
	var pools [2]*pgxpool.Pool
	commands, sequence := [2][]string{b.Own, b.Released}, [2]int{0, 1}
	if b.releasedFirst {
		sequence = [2]int{1, 0}
	}
	for _, i := range sequence {
		pool, startErr := rig.Database()
		if startErr != nil {
			return startErr
		}
		p, startErr := startProcess(ctx, pool, commands[i], first)
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, p.stop()) }()
		processes[i] = p
		pools[i] = pool
	}
	return measure(processes[0], processes[1], pools[0])
}

// results returns target against the release, and the same figure against pgx.
func (b Builds) results(target Result, own, released, byHand []float64) []Result {
	target.Against = "release " + b.Release
	target.Rounds = ratios(own, released)
	return []Result{target, {Name: target.Name + " ÷ pgx", Against: "hand-written pgx", Rounds: ratios(own, byHand)}}
}
