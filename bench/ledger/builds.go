package ledger

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"
)

// Builds has two builds of the program teller. It compares this tree's with hand-written SQL, and with the release's. Each
// build has its own database.
type Builds struct {
	Own, Released []string // the command lines
	Release       string   // the name of the release
	Events        int      // the size of the log that is rebuilt

	releasedFirst bool // its database is filled first
}

// Transfer compares the rate of a lone caller with that of hand-written SQL.
func (b Builds) Transfer(ctx context.Context, rig Rig) ([]Result, error) {
	own, byHand, err := b.sendAlone(ctx, rig, order{Action: createBank}, load{})
	if err != nil {
		return nil, err
	}
	return againstPgx("transfer rate, one caller", own.rates, byHand.rates), nil
}

// Read compares the median times of a transfer and its token read.
func (b Builds) Read(ctx context.Context, rig Rig) ([]Result, error) {
	return b.timeReads(ctx, rig, order{Action: createBank}, "time of a command and its token read")
}

// InlineRead is like Read with an inline view.
func (b Builds) InlineRead(ctx context.Context, rig Rig) ([]Result, error) {
	return b.timeReads(ctx, rig, order{Action: createBank, Inline: true}, "time of a command and its read of an inline view")
}

func (b Builds) timeReads(ctx context.Context, rig Rig, first order, name string) ([]Result, error) {
	own, byHand, err := b.sendAlone(ctx, rig, first, load{Read: true})
	if err != nil {
		return nil, err
	}
	return againstPgx(name, own.medians, byHand.medians), nil
}

// sendAlone gives work to one caller. It returns the rounds of this tree and of pgx.
func (b Builds) sendAlone(ctx context.Context, rig Rig, first order, work load) (own, byHand *contestant, _ error) {
	work.Callers = 1
	work.Accounts = loneAccounts
	work.Duration = rig.Slot / 2
	err := rig.run(ctx, b.Own, first, func(p *process, pool *pgxpool.Pool) error {
		plain, err := openPlain(ctx, pool)
		if err != nil {
			return err
		}
		defer plain.pool.Close()
		own, byHand = &contestant{name: "Daybook", run: p.sendUntilCurrent}, newContestant(ctx, "pgx", plain.send)
		if err := rig.race(work, own, byHand); err != nil {
			return err
		}
		_, err = p.ask(order{Action: auditBank})
		return errors.Join(err, plain.audit(ctx, byHand.total))
	})
	return own, byHand, err
}

// Rebuild compares the rate of a rebuild of the view with that of hand-written SQL.
func (b Builds) Rebuild(ctx context.Context, rig Rig) (results []Result, _ error) {
	first, err := b.historyOrder()
	if err != nil {
		return nil, err
	}
	err = rig.run(ctx, b.Own, first, func(p *process, pool *pgxpool.Pool) error {
		byHand := Side{"pgx", func() (float64, error) { return history{pool, b.Events}.rebuildByHand(ctx) }}
		rates, err := rig.Compare("events/s", b.rebuildSide("Daybook", p), byHand)
		if err == nil {
			results = againstPgx(b.rebuildName(), rates[0], rates[1])
		}
		return err
	})
	return results, err
}

// historyOrder returns the order that writes the log of a rebuild.
func (b Builds) historyOrder() (order, error) {
	if b.Events <= 0 || b.Events%streamEvents != 0 {
		return order{}, fmt.Errorf("rebuild %d events: use a positive multiple of %d", b.Events, streamEvents)
	}
	return order{Action: fillHistory, Events: b.Events}, nil
}

func (b Builds) rebuildName() string {
	return fmt.Sprintf("rate of a view's rebuild, %d events", b.Events)
}

func (b Builds) rebuildSide(name string, p *process) Side {
	return Side{name, func() (float64, error) {
		a, err := p.ask(order{Action: rebuildView, Events: b.Events})
		return a.Rebuilt.Rate, err
	}}
}

// run runs a build on a new database while measure runs.
func (r Rig) run(ctx context.Context, argv []string, first order, measure func(*process, *pgxpool.Pool) error) error {
	pool, err := r.Database()
	if err != nil {
		return err
	}
	p, err := startProcess(ctx, pool, argv, first)
	if err != nil {
		return err
	}
	return errors.Join(measure(p, pool), p.stop())
}

func againstPgx(name string, own, byHand []float64) []Result {
	return []Result{{Name: name + " ÷ pgx", Against: "hand-written pgx", Rounds: ratios(own, byHand)}}
}
