package main

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/snapshot"
)

// region pay

type Pay struct {
	From, To string
	Cents    int64
}

func (c Pay) Validate() error {
	if c.To == "" {
		return errors.New("the payee is missing")
	}
	return nil
}

// endregion

type Receipt struct{ Balance int64 }

// bank is the running App of the write guides. Ada's account starts with 100 cents.
type bank struct {
	*daybooktest.App
	accounts *aggregate.Repository[Account, Event]
}

func startBank(t *testing.T, config daybook.Config) bank {
	t.Helper()
	var b bank
	b.App = daybooktest.Start(t, config, func(app *daybook.App) {
		// region register
		accounts := daybook.Aggregate(app, AccountType)
		daybook.Command(app, "account.deposit", accounts, Deposit.Decide)
		daybook.Command(app, "account.withdraw", accounts, Withdraw.Decide,
			aggregate.Refuses("insufficient_funds", ErrFunds))
		// endregion

		// region transaction
		daybook.Transaction(app, "account.pay", func(_ context.Context, w *aggregate.Work, c Pay) (Receipt, error) {
			from := accounts.In(w, c.From)
			if err := from.Decide(Withdraw{c.Cents}.Decide); err != nil {
				return Receipt{}, err
			}
			accounts.In(w, c.To).Append(Deposited{c.Cents})
			payer, err := from.State()
			return Receipt{Balance: payer.Balance}, err
		})
		// endregion
		b.accounts = accounts
	})
	_, err := b.Send(t.Context(), "ada", Deposit{Cents: 100})
	check(t, err)
	return b
}

func (b bank) wantBalance(t *testing.T, id string, want int64) {
	t.Helper()
	if got, err := b.balance(t.Context(), id); err != nil || got != want {
		t.Errorf("%s has %d cents, %v; want %d", id, got, err, want)
	}
}

var errNoAccount = errors.New("no such account")

func (b bank) balance(ctx context.Context, id string) (int64, error) {
	accounts := b.accounts
	// region load
	account, err := accounts.Load(ctx, id)
	if err != nil {
		return 0, err
	}
	if !account.Exists() { // no events, so account.Version is 0
		return 0, errNoAccount
	}
	return account.State.Balance, nil
	// endregion
}

func withdraw(ctx context.Context, app *daybook.App) (string, error) {
	// region send
	reply, err := app.Send(ctx, "ada", Withdraw{Cents: 40})
	switch {
	case reply.Refused: // err is the decision's error, such as ErrFunds
		return "refused: " + reply.Code, nil
	case err != nil: // an invalid command, or a fault such as an outage
		return "", err
	}
	return "done", nil
	// endregion
}

func TestGuideSendsCommands(t *testing.T) {
	t.Parallel()
	app, ctx := startBank(t, daybook.Config{}), t.Context()
	for _, repeated := range []bool{false, true} {
		const requestID = "request-1"
		// region key
		ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{Actor: "user-17"})
		reply, err := app.Send(ctx, "ada", Withdraw{Cents: 40}, bus.WithKey(requestID))
		// endregion
		if err != nil || reply.Repeated != repeated {
			t.Errorf("reply %+v, %v; want Repeated %t", reply, err, repeated)
		}
	}
	for _, want := range []string{"done", "refused: insufficient_funds"} {
		if got, err := withdraw(ctx, app.App.App); err != nil || got != want {
			t.Errorf("withdrawal: %q, %v; want %q", got, err, want)
		}
	}
	if _, err := app.Send(ctx, "", Pay{From: "ada", Cents: 5}); !errors.Is(err, bus.ErrInvalidCommand) {
		t.Errorf("payment without a payee: %v, want an invalid command", err)
	}
	if reply, err := app.Send(ctx, "", Pay{"ada", "bob", 21}); reply.Code != "insufficient_funds" {
		t.Errorf("payment above the balance: %+v, %v; want the code of the withdrawal", reply, err)
	}
	if _, err := app.balance(ctx, "bob"); !errors.Is(err, errNoAccount) {
		t.Errorf("after a refused payment: %v, want %v", err, errNoAccount)
	}

	accounts := app.accounts
	// region transact
	_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
		from, to := accounts.In(w, "ada"), accounts.In(w, "bob")
		account, err := from.State()
		if err != nil {
			return err
		}
		if err := from.Decide(Withdraw{account.Balance}.Decide); err != nil {
			return err
		}
		return to.Decide(Deposit{account.Balance}.Decide)
	})
	// endregion
	check(t, err)
	app.wantBalance(t, "ada", 0)
	app.wantBalance(t, "bob", 20)
}

func TestGuidePaysOnce(t *testing.T) {
	t.Parallel()
	app, ctx := startBank(t, daybook.Config{}), t.Context()
	for _, repeated := range []bool{false, true} {
		const requestID = "request-1"
		// region call
		receipt, reply, err := app.Call[Receipt](ctx, "", Pay{"ada", "bob", 40}, bus.WithKey(requestID))
		// endregion
		if err != nil || receipt.Balance != 60 || reply.Repeated != repeated {
			t.Errorf("got %+v, %+v, %v; want a balance of 60, and Repeated %t", receipt, reply, err, repeated)
		}
	}
	app.wantBalance(t, "bob", 40)
}

func TestGuideReturnsAResult(t *testing.T) {
	t.Parallel()
	type Open = Deposit
	type Opened struct {
		ID      string
		Balance int64
	}
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		accounts := daybook.Aggregate(app, AccountType)
		// region returns
		daybook.Command(app, "account.open", accounts, Open.Decide,
			aggregate.NewID(),
			aggregate.Returns(func(id string, events []Event, a Account) Opened {
				return Opened{ID: id, Balance: a.Balance}
			}))
		// endregion
	})
	open := func(ctx context.Context, requestID string) (Opened, error) {
		// region result
		opened, _, err := app.Call[Opened](ctx, "", Open{Cents: 100}, bus.WithKey(requestID))
		// endregion
		return opened, err
	}
	first, err := open(t.Context(), "request-1")
	check(t, err)
	if again, err := open(t.Context(), "request-1"); err != nil || again != first || first.Balance != 100 || uuid.Validate(first.ID) != nil {
		t.Errorf("got %+v and then %+v, %v; want the same new account twice", first, again, err)
	}
}

func TestGuideJoinsATransaction(t *testing.T) {
	t.Parallel()
	app, ctx := startBank(t, daybook.Config{}), t.Context()
	pool, accounts := app.Pool, app.accounts
	execSQL(t, pool, "CREATE TABLE tickets (holder text)")
	for _, want := range []error{nil, ErrFunds} {
		// region tx
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "INSERT INTO tickets (holder) VALUES ($1)", "ada"); err != nil {
				return err
			}
			_, err := app.WithTx(tx).Send(ctx, "ada", Withdraw{Cents: 60})
			return err // a refusal rolls the ticket back
		})
		// endregion
		if tickets := queryInt(t, pool, "SELECT count(*) FROM tickets"); !errors.Is(err, want) || tickets != 1 {
			t.Errorf("%d tickets, %v; want 1, %v", tickets, err, want)
		}
	}

	execSQL(t, pool, "CREATE TABLE receipts (balance bigint)")
	check(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		// region tx-load
		joined := app.WithTx(tx)
		if _, err := joined.Send(ctx, "ada", Deposit{Cents: 10}); err != nil {
			return err
		}
		account, err := accounts.Load(joined.Context(ctx), "ada") // includes the deposit
		if err != nil {
			return err
		}
		_, err = tx.Exec(ctx, "INSERT INTO receipts (balance) VALUES ($1)", account.State.Balance)
		// endregion
		return err
	}))
	if got := queryInt(t, pool, "SELECT balance FROM receipts"); got != 50 {
		t.Errorf("the receipt shows %d cents, want 50", got)
	}
}

func TestGuideMiddleware(t *testing.T) {
	t.Parallel()
	ctx, logger := t.Context(), slog.New(slog.DiscardHandler)
	configure := func() (config daybook.Config, _ error) {
		// region middleware
		authorize := func(_ context.Context, c *bus.Command) error {
			if _, public := c.Payload.(Deposit); !public && c.Metadata.Actor == "" {
				return errors.New("sign in first")
			}
			return nil
		}
		config.Middleware = []bus.Middleware{bus.Log(logger), bus.Authorize(authorize)}
		// endregion

		// region gate
		gate, err := admission.New(admission.Config{})
		if err != nil {
			return config, err
		}
		config.Middleware = append(config.Middleware, bus.Admit(gate))
		// endregion
		return config, nil
	}
	config, err := configure()
	check(t, err)
	app := startBank(t, config)
	// region class
	_, err = app.Send(ctx, "ada", Deposit{Cents: 1}, bus.WithClass(admission.Bulk))
	// endregion
	check(t, err)
	if _, err := app.Send(ctx, "ada", Withdraw{Cents: 1}); !errors.Is(err, bus.ErrForbidden) {
		t.Errorf("withdrawal without an actor: %v, want %v", err, bus.ErrForbidden)
	}
	app.wantBalance(t, "ada", 101)
}

// The remaining snippets are compiled but not run. The packages that they use test the same calls.

// region server-fields

type AddLine struct {
	Product string
	At      time.Time `daybook:"now" json:"-"`
	LineID  uuid.UUID `daybook:"id" json:"-"`
}

// endregion

var _ = bus.TypeOf[AddLine]("cart.add-line")

func _(app *daybook.App) *aggregate.Repository[Account, Event] {
	// region snapshots
	accounts := daybook.Aggregate(app, AccountType, app.Snapshots(snapshot.Every(100)))
	// endregion
	return accounts
}

func _() daybook.Config {
	// region tx-timeout
	var config daybook.Config
	config.Store.CallerTxTimeout = 5 * time.Second
	// endregion
	return config
}

func _(record func(string, time.Duration)) bus.Middleware {
	// region observing
	timing := bus.Observing(func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
			start := time.Now()
			reply, err := next(ctx, c)
			record(c.Type, time.Since(start))
			return reply, err
		}
	})
	// endregion
	return timing
}
