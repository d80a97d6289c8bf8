// Package banktest is the workload of the tests of hot accounts. A [Bank] executes orders on a default App. A [Journal]
// sends orders to several banks, records the answers, and audits them against the stored events.
//
// Each event records the state on which it was decided. An append that rests on a stale or uncommitted state therefore
// shows in the log, even if its balance happens to be right.
package banktest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// Account is the state of an account.
type Account struct {
	Version eventstore.Version
	Balance int64
	Last    string // the ID of the order that wrote the last event
}

// moved is the only event of an account.
type moved struct {
	Order string
	Cents int64
	After Account            // the state on which the event was decided
	Read  map[string]Account // the accounts that the order has only read
	Veto  Veto
}

func (a Account) evolve(e moved) Account {
	return Account{Version: a.Version + 1, Balance: a.Balance + e.Cents, Last: e.Order}
}

const movedType = "bank.moved"

var (
	errFunds    = errors.New("insufficient funds")
	events      = eventstore.NewCatalog(eventstore.TypeOf[moved](movedType))
	overdraft   = aggregate.Refuses("funds", errFunds)
	accountType = aggregate.Define("bank", Account.evolve, events, overdraft)
)

// Move is the part of an order that concerns one account.
type Move struct {
	Account string
	// Cents has one amount for each event. Without amounts, the order only reads the account. Such moves come first.
	Cents []int64
	// Panic makes the decision panic.
	Panic bool
	// Veto makes the inline view refuse the events.
	Veto Veto
}

// Credit returns a move that adds cents to an account.
func Credit(account string, cents int64) Move { return Move{Account: account, Cents: []int64{cents}} }

// Debit returns a move that takes cents from an account.
func Debit(account string, cents int64) Move { return Credit(account, -cents) }

// Order is a command. With one move it runs through Handle, and with several through Transact. It is refused if it would
// make a balance negative.
type Order struct {
	ID    string
	Moves []Move // on different accounts
	// Keyed makes ID the idempotency key.
	Keyed bool
	// Sent routes the order through App.Send.
	Sent bool
	// Preload makes a unit of work load its accounts together.
	Preload bool
}

// Verdict is the kind of an answer.
type Verdict string

// The verdicts.
const (
	Done     Verdict = "done"
	Refused  Verdict = "refused"
	Panicked Verdict = "panicked"
	Vetoed   Verdict = "vetoed"  // the inline view has refused this call
	Failed   Verdict = "failed"  // this call has stored nothing
	Unknown  Verdict = "unknown" // this call may have stored the order
	Broken   Verdict = "broken"  // an error that no caller should get
)

// Answer is what the caller of an order learns.
type Answer struct {
	Verdict  Verdict
	Repeated bool
	Token    eventstore.Token
	Versions map[string]eventstore.Version
	// States has the state that Handle returned, or the one that caused a refusal or a panic.
	States map[string]Account
	Err    string
	// Outage reports a failure that neither contention nor the caller's own context explains.
	Outage bool
}

// Teller executes an order. A positive patience cancels the call after that time.
type Teller func(ctx context.Context, o Order, patience time.Duration) Answer

// objection is the error of a refusal, and the value of a panic.
type objection struct {
	account string
	state   Account
}

func (o *objection) Error() string { return fmt.Sprintf("%v: %s is %+v", errFunds, o.account, o.state) }
func (o *objection) Unwrap() error { return errFunds }

// Bank is a default App with the accounts.
type Bank struct {
	App *daybook.App
	// Deciding, if set, is called at the start of each decision. Set it while no order runs.
	Deciding func(Order, Move)

	accounts *aggregate.Repository[Account, moved]
}

// New returns a bank that is neither migrated nor running.
func New(pool *pgxpool.Pool, choices ...func(*daybook.Config)) *Bank {
	cfg := daybook.Config{Logger: slog.New(slog.DiscardHandler)}
	for _, choose := range choices {
		choose(&cfg)
	}
	b := &Bank{App: daybook.New(pool, cfg)}
	b.accounts = daybook.Aggregate(b.App, accountType)
	daybook.Handle(b.App, "bank.order", func(ctx context.Context, _ string, o Order) (bus.Reply, error) {
		answer, err := b.execute(ctx, o)
		return bus.Reply{Result: answer, Token: answer.Token}, err
	})
	return b
}

// Start returns a bank that runs until the test ends.
func Start(t *testing.T, pool *pgxpool.Pool, choices ...func(*daybook.Config)) *Bank {
	t.Helper()
	b := New(pool, choices...)
	t.Cleanup(b.App.Close)
	apptest.Start(t, b.App)
	return b
}

// KeepBusy keeps eight commands in their decisions until the test ends. The App then treats every order as it does under
// load: it sends the append through a group commit, and may decide on a cached state without a read.
func (b *Bank) KeepBusy(t *testing.T) {
	t.Helper()
	const commands = 8
	_, err := b.App.Open(t.Context()) // the store counts the commands
	livetest.Check(t, err)
	var deciding atomic.Int64
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for i := range commands {
		running.Go(func() {
			// The command has no effect, so its result is irrelevant.
			_, _ = b.accounts.Handle(t.Context(), fmt.Sprint("slow", i), func(Account) ([]moved, error) {
				deciding.Add(1)
				<-t.Context().Done()
				return nil, nil
			})
		})
	}
	livetest.Eventually(t, "the slow commands decide", func() bool { return deciding.Load() >= commands })
}

// Tell is the bank's [Teller].
func (b *Bank) Tell(ctx context.Context, o Order, patience time.Duration) (answer Answer) {
	if patience > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, patience)
		defer cancel()
	}
	defer func() {
		switch p := recover().(type) {
		case nil:
		case *objection:
			answer = Answer{Verdict: Panicked, States: map[string]Account{p.account: p.state}}
		default:
			panic(p)
		}
	}()
	answer, err := b.route(eventstore.WithMetadata(ctx, eventstore.Metadata{Actor: o.ID}), o)
	if err == nil {
		answer.Verdict = Done
		return answer
	}
	answer = Answer{Repeated: answer.Repeated, Err: err.Error()}
	gaveUp := patience > 0 && ctx.Err() != nil || errors.Is(ctx.Err(), context.Canceled)
	switch {
	case errors.Is(err, eventstore.ErrUnconfirmed):
		answer.Verdict = Unknown
		answer.Outage = !gaveUp
	case errors.Is(err, errFunds):
		answer.Verdict = Refused
		if first, ok := errors.AsType[*objection](err); ok {
			answer.States = map[string]Account{first.account: first.state}
		}
	case o.isVetoed() && isVeto(err):
		answer.Verdict = Vetoed
	case gaveUp, errors.Is(err, eventstore.ErrConflict), errors.Is(err, eventstore.ErrBusy):
		answer.Verdict = Failed
	case errors.Is(err, eventstore.ErrUnavailable):
		answer.Verdict = Failed
		answer.Outage = true
	default:
		answer.Verdict = Broken
	}
	return answer
}

func (b *Bank) route(ctx context.Context, o Order) (Answer, error) {
	if !o.Sent {
		var opts []aggregate.HandleOption
		if o.Keyed {
			opts = append(opts, aggregate.WithIdempotencyKey(o.ID, aggregate.ForRequest([]byte(o.ID))))
		}
		return b.execute(ctx, o, opts...)
	}
	var opts []bus.SendOption
	if o.Keyed {
		opts = append(opts, bus.WithKey(o.ID))
	}
	reply, err := b.App.Send(ctx, o.Moves[0].Account, o, opts...)
	answer, _ := reply.Result.(Answer) // a failure may have no result
	answer.Repeated = reply.Repeated
	return answer, err
}

func (b *Bank) execute(ctx context.Context, o Order, opts ...aggregate.HandleOption) (Answer, error) {
	if len(o.Moves) > 1 {
		return b.transact(ctx, o, opts)
	}
	m := o.Moves[0]
	result, err := b.accounts.Handle(ctx, m.Account, b.decision(o, m, map[string]Account{}), opts...)
	answer := Answer{Repeated: result.Repeated, Token: result.Token, Versions: map[string]eventstore.Version{m.Account: result.Version}}
	if result.StateErr == nil {
		answer.States = map[string]Account{m.Account: result.State}
	}
	return answer, err
}

func (b *Bank) transact(ctx context.Context, o Order, opts []aggregate.HandleOption) (Answer, error) {
	receipt, err := aggregate.Transact(ctx, b.App.Store(), func(w *aggregate.Work) error {
		if o.Preload {
			if err := b.accounts.Preload(w, o.accounts()...); err != nil {
				return err
			}
		}
		read := map[string]Account{}
		for _, m := range o.Moves {
			if err := b.accounts.In(w, m.Account).Decide(b.decision(o, m, read)); err != nil {
				return err
			}
		}
		w.SetResult([]byte(o.ID))
		return nil
	}, append(opts, overdraft)...)
	answer := Answer{Repeated: receipt.Repeated, Token: receipt.Token, Versions: map[string]eventstore.Version{}}
	for stream, version := range receipt.Versions {
		answer.Versions[stream.ID] = version
	}
	if err == nil && string(receipt.Result) != o.ID {
		err = fmt.Errorf("got the result of order %q", receipt.Result)
	}
	return answer, err
}

// decision returns the decision of a move. It adds the account to read if the move has no amounts.
func (b *Bank) decision(o Order, m Move, read map[string]Account) func(Account) ([]moved, error) {
	return func(loaded Account) (decided []moved, _ error) {
		if b.Deciding != nil {
			b.Deciding(o, m)
		}
		if m.Panic {
			panic(&objection{m.Account, loaded})
		}
		if len(m.Cents) == 0 {
			read[m.Account] = loaded
		}
		a := loaded
		for _, cents := range m.Cents {
			e := moved{Order: o.ID, Cents: cents, After: a, Read: read, Veto: m.Veto}
			a = a.evolve(e)
			if a.Balance < 0 {
				return nil, &objection{m.Account, loaded}
			}
			decided = append(decided, e)
		}
		return decided, nil
	}
}

func (o Order) accounts() (names []string) {
	for _, m := range o.Moves {
		names = append(names, m.Account)
	}
	return names
}
