package choices_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

// program is what a choice can change. The zero value is a default App.
type program struct {
	daybook.Config
	inlineView      bool // the view of balances is inline
	fromLog         bool // that view has FromLog
	sharedIDs       bool // that view has SharedIDs
	ignoreDetails   bool
	stateView       bool // that view has the folds of the aggregate, and can be searched and queried by tag
	pastLoads       bool // a handler loads the payees as of each payroll
	frozenWindow    bool // a window with Freeze counts the payrolls
	unrelatedView   bool // an inline view folds events that never occur
	inlineHandler   bool // an inline handler copies each deposit
	poolHook        bool
	keys            bool // every command has an idempotency key
	routed          bool // transfers are sent behind the middleware of commandhttp
	receivers       bool // of transfers
	results         bool // a deposit returns its account
	newIDs          bool // of payrolls
	personalField   bool // of each withdrawal
	unexportedState bool
	snapshots       bool
	keepsFirst      bool                                // the start of a payout has KeepFirst
	earlier         saga.EarlierAnswers                 // if it is set, a payout waits for its approval
	children        bool                                // a payout has a child for each payee
	broker          *apptest.Recorder                   // receives all events
	secondBroker    *apptest.Recorder                   // receives all events on another topic
	ownSettings     bool                                // of the balances, unless they are inline
	target          *mirrortest.Target[string, account] // of a mirror of the balances, or nil
	imports         *daybook.ImportOptions              // with which the accounts are opened, or nil for commands
	addedPartitions int                                 // between the opening of the accounts and the workload
}

func programOf(t *testing.T, chosen ...choice) program {
	var p program
	for _, c := range chosen {
		c.apply(&p)
	}
	if p.personalField {
		keyset := filepath.Join(t.TempDir(), "keyset.json")
		livetest.Check(t, privacy.AddLocalKey(keyset))
		p.Privacy.KMS = privacy.LocalKeyset(keyset)
	}
	return p
}

type (
	event     interface{ change() int64 }
	deposited struct{ Cents int64 }
	withdrawn struct{ Cents int64 }
	signedFor struct {
		Cents     int64
		Holder    string `privacy:"subject"`
		Signature string `privacy:"personal"`
	}
	branchOpened struct{}
)

func (e deposited) change() int64 { return e.Cents }
func (e withdrawn) change() int64 { return -e.Cents }
func (e signedFor) change() int64 { return -e.Cents }

// account is a row of the view, the default state of the aggregate, and the model of both.
type account struct {
	Cents, Entries int64
	Last           string    // the kind of the last entry
	Tags           [2]string // an array, so that accounts are comparable
}

const creditEntry, debitEntry = "Credit entry", "Debit entry"

func (a account) apply(e event) account {
	last := creditEntry
	if e.change() < 0 {
		last = debitEntry
	}
	return account{a.Cents + e.change(), a.Entries + 1, last, [2]string{"open", last}}
}

func fold[E event](a account, e projection.Event[E]) account { return a.apply(e.Payload) }

// wallet is the unexported state. Its events change the map in place.
type wallet struct{ byCurrency map[string]account }

func (w wallet) apply(e event) wallet {
	if w.byCurrency == nil {
		w.byCurrency = map[string]account{}
	}
	w.byCurrency["EUR"] = w.euros().apply(e)
	return w
}

func (w wallet) euros() account { return w.byCurrency["EUR"] }

type (
	deposit struct{ Cents int64 }
	// transfer is sent to the account that pays.
	transfer struct {
		To    string
		Cents int64
	}
	// payroll is a command, its event, and the state of the saga that pays each payee in a step.
	payroll struct {
		Payees []string
		Cents  int64
		Wages  map[string]wage // the states of the children, by payee
	}
	wage struct {
		Payee string
		Cents int64
	}
)

const (
	payees = 7
	topic  = "events"
)

var errFunds = errors.New("insufficient funds")

// bank is the App of a program.
type bank struct {
	program
	app      *daybook.App
	balances projection.View[string, account]
	load     func(ctx context.Context, id string, options ...aggregate.LoadOption) (account, error)
	flush    func(context.Context) error // waits for the queued snapshots
	// decided holds a func() by payer, which each decision of a transfer calls at its end.
	decided sync.Map
}

func newBank(pool *pgxpool.Pool, p program) *bank {
	b := &bank{program: p, app: daybook.New(pool, p.Config)}
	events := eventstore.NewCatalog(eventstore.TypeOf[deposited]("account.deposited"), eventstore.TypeOf[withdrawn]("account.withdrawn"))
	folds := []projection.Fold[string, account]{
		projection.On(projection.ByStream, fold[deposited]),
		projection.On(projection.ByStream, fold[withdrawn]),
	}
	if p.personalField {
		events = eventstore.Join(events, eventstore.NewCatalog(eventstore.TypeOf[signedFor]("account.signed_for")))
		folds = append(folds, projection.On(projection.ByStream, fold[signedFor]))
	}
	var stateFolds []projection.Fold[string, account]
	if p.unexportedState {
		wallets := aggregate.Define("account", wallet.apply, events)
		registerAccounts(b, wallets, wallet.euros)
		stateFolds = projection.OnAll(wallets, fold[event]) // a row cannot hold an unexported state
	} else {
		accounts := aggregate.Define("account", account.apply, events)
		registerAccounts(b, accounts, func(a account) account { return a })
		stateFolds = projection.StateOf(accounts)
	}
	registerPayroll(b.app, b.earlier, b.children, b.newIDs, b.keepsFirst)
	b.balances = projection.View[string, account]{Name: "balances", Version: 1, Inline: p.inlineView, FromLog: p.fromLog, SharedIDs: p.sharedIDs, Events: events, Folds: folds}
	if p.stateView {
		b.balances.Events = nil
		b.balances.Folds, b.balances.IgnoreDetails = stateFolds, p.ignoreDetails
		b.balances.Search = []string{"last"}
		b.balances.Indexes = [][]string{{"tags[]"}}
	}
	if p.ownSettings && !p.inlineView {
		b.app.ProjectWith(func(c *projection.Config) { c.Timeout = time.Minute }, b.balances)
	} else {
		b.app.Project(b.balances)
	}
	if p.target != nil {
		b.app.Mirror(projection.NewMirror("cache", b.balances, p.target.Apply))
	}
	if p.unrelatedView {
		b.app.Project(branches())
	}
	if p.inlineHandler {
		b.app.Project(receipts(events))
	}
	if p.pastLoads {
		b.app.Project(b.payslips())
	}
	if p.frozenWindow {
		b.app.Project(payrollsPerDay())
	}
	if p.secondBroker != nil {
		b.app.Publish("audit", p.secondBroker)
	}
	if p.broker != nil {
		b.app.Publish(topic, p.broker)
	}
	return b
}

func registerAccounts[S any](b *bank, typ *aggregate.Type[S, event], accountOf func(S) account) {
	var options []aggregate.Option
	if b.snapshots {
		options = append(options, b.app.Snapshots(snapshot.Every(20)))
	}
	credit := func(c deposit, _ S) ([]event, error) { return []event{deposited(c)}, nil }
	var ofDeposits []aggregate.HandleOption
	if b.results {
		ofDeposits = append(ofDeposits, aggregate.Returns(func(_ string, _ []event, s S) account { return accountOf(s) }))
	}
	store := b.app.Store()
	accounts := daybook.Aggregate(b.app, typ, options...)
	daybook.Command(b.app, "account.deposit", accounts, credit, ofDeposits...)
	var ofTransfers []bus.TypeOption
	if b.receivers {
		ofTransfers = append(ofTransfers, bus.Receiver(func(payer string, _ transfer) string { return payer }))
	}
	daybook.Handle(b.app, "account.transfer", func(ctx context.Context, payer string, c transfer) (bus.Reply, error) {
		receipt, err := aggregate.Transact(ctx, store, func(w *aggregate.Work) error {
			if meet, ok := b.decided.Load(payer); ok {
				defer meet.(func())()
			}
			if err := accounts.In(w, payer).Decide(func(s S) ([]event, error) { return b.withdraw(payer, accountOf(s), c.Cents) }); err != nil {
				return err
			}
			return accounts.In(w, c.To).Decide(func(s S) ([]event, error) { return credit(deposit{c.Cents}, s) })
		}, aggregate.Refuses("insufficient_funds", errFunds))
		return bus.Reply{Token: receipt.Token}, err
	}, ofTransfers...)
	b.flush = accounts.Snapshots().Drain
	b.load = func(ctx context.Context, id string, options ...aggregate.LoadOption) (account, error) {
		loaded, err := accounts.Load(ctx, id, options...)
		return accountOf(loaded.State), err
	}
}

func (b *bank) withdraw(payer string, a account, cents int64) ([]event, error) {
	switch {
	case a.Cents < cents:
		return nil, errFunds
	case b.personalField:
		return []event{signedFor{Cents: cents, Holder: "holder-" + payer, Signature: "A. Lovelace"}}, nil
	}
	return []event{withdrawn{cents}}, nil
}

type approval struct{}

var payrollEvents = eventstore.NewCatalog(eventstore.TypeOf[payroll]("payroll.ordered"), eventstore.TypeOf[approval]("approval.given"))

func registerPayroll(app *daybook.App, earlier saga.EarlierAnswers, children, newIDs, keepsFirst bool) {
	var options []aggregate.HandleOption
	if newIDs {
		options = append(options, aggregate.NewID())
	}
	payrolls := daybook.Aggregate(app, aggregate.Define("payroll", func(n int, _ any) int { return n + 1 }, payrollEvents))
	daybook.Command(app, "payroll.order", payrolls, func(c payroll, _ int) ([]any, error) {
		switch earlier {
		case saga.CountEarlier:
			return []any{approval{}, c}, nil
		case saga.IgnoreEarlier:
			return []any{approval{}, c, approval{}}, nil
		}
		return []any{c}, nil
	}, options...)
	process := saga.Process[payroll]{
		Name: "payout", Version: 1, Events: payrollEvents,
		Start: saga.StartOn(func(e saga.Event[payroll]) payroll { return e.Payload }),
	}
	if earlier != 0 {
		byStream := saga.KeyOf(func(e saga.Event[approval]) string { return e.Stream.ID })
		process.Steps = append(process.Steps, saga.Step[payroll]{
			Name: "approval", Do: saga.Wait[payroll](), Earlier: earlier, Deadline: time.Hour, NothingToUndo: "only waits",
			Succeeded: []saga.Answer[payroll]{saga.OnKey(byStream, func(p payroll, _ saga.Event[approval]) payroll { return p })},
		})
	}
	if children {
		process.Start = saga.StartOn(splitPayroll)
		process.Steps = append(process.Steps, payInChildren())
	} else {
		process.Steps = append(process.Steps, payInTurn()...)
	}
	if keepsFirst {
		process.Start = process.Start.KeepFirst()
	}
	app.Sagas(saga.Define(process))
}

func payInTurn() (steps []saga.Step[payroll]) {
	for n := range payees {
		steps = append(steps, saga.Step[payroll]{
			Name: fmt.Sprint("pay-", n), NothingToUndo: "no deposit is refused",
			Do: saga.Send(func(p payroll) (string, deposit) { return p.Payees[n], deposit{p.Cents} }),
		})
	}
	return steps
}

func splitPayroll(e saga.Event[payroll]) payroll {
	p := e.Payload
	p.Wages = map[string]wage{}
	for _, payee := range p.Payees {
		p.Wages[payee] = wage{payee, p.Cents}
	}
	return p
}

// payInChildren has both kinds of children: a sequence, and in it one child for each payee.
func payInChildren() saga.Step[payroll] {
	pay := []saga.Step[wage]{{
		Name: "pay", NothingToUndo: "no deposit is refused",
		Do: saga.Send(func(w wage) (string, deposit) { return w.Payee, deposit{w.Cents} }),
	}}
	return saga.Step[payroll]{Name: "wages", Steps: []saga.Step[payroll]{{
		Name: "payee", Each: func(p payroll) []string { return p.Payees },
		Do: saga.Child(func(p *payroll) *map[string]wage { return &p.Wages }, pay),
	}}}
}

func branches() projection.Definition {
	return projection.View[string, account]{
		Name: "branches", Version: 1, Inline: true,
		Events: eventstore.NewCatalog(eventstore.TypeOf[branchOpened]("branch.opened")),
		Folds: []projection.Fold[string, account]{
			projection.On(projection.ByStream, func(a account, _ projection.Event[branchOpened]) account { return a }),
		},
	}
}

func receipts(events *eventstore.Catalog) projection.Definition {
	return projection.Projection{
		Name: "receipts", Version: 1, Inline: true, Events: events, Tables: []string{"receipts"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE receipts (cents bigint NOT NULL, tenant text)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[deposited]) error {
			_, err := tx.Exec(ctx, "INSERT INTO receipts VALUES ($1, $2)", e.Payload.Cents, e.Metadata.Tenant)
			return err
		})},
	}
}

func payrollsPerDay() projection.Definition {
	return window.New(window.Config[int]{
		Name: "payrolls_per_day", Version: 1, Events: payrollEvents, Windows: window.Days(time.UTC), MaxDelay: time.Hour, Late: window.Freeze,
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[payroll]) (string, time.Time) { return "", e.RecordedAt },
			func(n int, _ projection.Event[payroll]) (int, error) { return n + 1, nil })},
	})
}

// payslips records the balance of each payee before a payroll, while the saga is already paying it.
func (b *bank) payslips() projection.Definition {
	return projection.Projection{
		Name: "payslips", Version: 1, Events: payrollEvents, Tables: []string{"payslips"}, Loads: projection.AtEvent, Effects: projection.FromNow, Global: true,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE payslips (cents bigint NOT NULL)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[payroll]) error {
			for _, payee := range e.Payload.Payees {
				before, err := b.load(ctx, payee)
				if err != nil {
					return err
				}
				projection.Queue(ctx, "INSERT INTO payslips VALUES ($1)", before.Cents)
			}
			return nil
		})},
	}
}
