package ledger

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/bench/statements"
)

const (
	serverVar   = "DAYBOOK_BENCH_LEDGER_SERVER"
	databaseVar = "DAYBOOK_BENCH_LEDGER_DATABASE"
)

// process is another program that has called [Serve]. It answers one order after another.
type process struct {
	child      *child.Process[order, answer]
	statements int64 // as of its last answer
}

type action string

const (
	joinBank    action = "join"    // start an App on a database that has accounts
	createBank  action = "create"  // start an App on an empty database
	sendLoad    action = "send"    // send Load
	catchUp     action = "await"   // wait for the view
	auditBank   action = "audit"   // compare the books with all that the process has sent
	fillHistory action = "fill"    // write the log of a rebuild into an empty database
	rebuildView action = "rebuild" // build the next version of the view
)

type order struct {
	Action action
	Inline bool
	Load   load
	Events int
}

type answer struct {
	Sent    tally
	Rebuilt rebuilt

	Statements int64 // since the process has started
}

// startProcess runs the command line argv on the database of pool, and gives it its first order.
func startProcess(ctx context.Context, pool *pgxpool.Pool, argv []string, first order) (*process, error) {
	started, err := child.Start[order, answer](ctx, argv, serverVar+"="+pool.Config().ConnString(), databaseVar+"="+pool.Config().ConnConfig.Database)
	if err != nil {
		return nil, err
	}
	p := &process{child: started}
	if _, err := p.ask(first); err != nil {
		return nil, errors.Join(err, p.stop())
	}
	return p, nil
}

// startSecondProcess starts a copy of this program with its own App.
func startSecondProcess(ctx context.Context, pool *pgxpool.Pool) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return startProcess(ctx, pool, []string{self}, order{Action: joinBank})
}

func (p *process) ask(o order) (answer, error) {
	a, err := p.child.Ask(o)
	if err != nil {
		return a, fmt.Errorf("ask the other process to %s: %w", o.Action, err)
	}
	p.statements = a.Statements
	return a, nil
}

func (p *process) sendUntilCurrent(l load) (tally, error) {
	a, err := p.ask(order{Action: sendLoad, Load: l})
	if err == nil {
		_, err = p.ask(order{Action: catchUp})
	}
	return a.Sent, err
}

// sendBeside runs half of the callers in p, and the other half on first. It then waits for the view.
func (p *process) sendBeside(ctx context.Context, first *bank, l load) (tally, error) {
	l.Callers /= 2
	own := make(chan tally, 1)
	go func() { own <- first.send(ctx, l) }()
	other, err := p.ask(order{Action: sendLoad, Load: l})
	sent := <-own
	if err != nil {
		return sent, err
	}
	fmt.Printf("  transfers by process: %d and %d\n", len(sent.Latencies), len(other.Sent.Latencies))
	sent.add(other.Sent)
	return sent, first.awaitView(ctx)
}

func (p *process) stop() error { return p.child.Stop() }

// IsSecondProcess reports whether [Processes] started this program. It must then call [Serve].
func IsSecondProcess() bool { return os.Getenv(serverVar) != "" }

// Serve carries out the orders of the first process, until that closes the standard input.
func Serve(ctx context.Context) (err error) {
	cfg, err := pgxpool.ParseConfig(os.Getenv(serverVar))
	if err != nil {
		return err
	}
	cfg.ConnConfig.Database = os.Getenv(databaseVar)
	var sent statements.Counter
	cfg.ConnConfig.Tracer = &sent
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	t := teller{pool: pool}
	defer func() {
		if t.stop != nil {
			err = errors.Join(err, t.stop())
		}
	}()
	return child.Serve(func(o order) (answer, error) {
		a, err := t.carryOut(ctx, o)
		a.Statements = sent.Load()
		return a, err
	})
}

// teller is the state of [Serve].
type teller struct {
	pool    *pgxpool.Pool
	bank    *bank
	stop    func() error
	total   tally
	version int // of the view that was rebuilt last
}

func (t *teller) carryOut(ctx context.Context, o order) (a answer, err error) {
	switch o.Action {
	case joinBank:
		t.bank = newBank(t.pool, Choice{})
		t.stop = t.bank.start(ctx)
	case createBank:
		t.bank, t.stop, err = openBank(ctx, t.pool, Choice{Inline: o.Inline})
	case sendLoad:
		a.Sent = t.bank.send(ctx, o.Load)
		t.total.add(a.Sent)
	case catchUp:
		err = t.bank.awaitView(ctx)
	case auditBank:
		err = t.bank.audit(ctx, t.total)
	case fillHistory:
		err = history{t.pool, o.Events}.fill(ctx)
	case rebuildView:
		t.version++
		a.Rebuilt, err = history{t.pool, o.Events}.rebuild(ctx, t.version)
	default:
		err = fmt.Errorf("unknown action %q", o.Action)
	}
	return a, err
}
