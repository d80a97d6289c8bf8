package telemetry_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/telemetry"
)

type (
	Account   struct{ Balance int64 } // the state
	Deposit   struct{ Cents int64 }   // a command
	Deposited struct{ Cents int64 }   // an event
)

func (a Account) Evolve(e Deposited) Account          { return Account{a.Balance + e.Cents} }
func (c Deposit) Decide(Account) ([]Deposited, error) { return []Deposited{{c.Cents}}, nil }

var (
	Events      = eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited"))
	AccountType = aggregate.Define("account", Account.Evolve, Events)
)

// The App records a span for each command. With the zero Config, it uses the global providers of OpenTelemetry.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		spans := tracetest.NewSpanRecorder() // a real program sets up an exporter
		provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))

		app := daybook.New(pool, daybook.Config{Telemetry: telemetry.New(telemetry.Config{TracerProvider: provider})})
		defer app.Close()
		daybook.Command(app, "account.deposit", daybook.Aggregate(app, AccountType), Deposit.Decide)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		if _, err := app.Send(ctx, "ada", Deposit{Cents: 100}); err != nil {
			return err
		}
		for _, span := range spans.Ended() {
			if !span.Parent().IsValid() {
				fmt.Println(span.Name())
			}
		}
		return nil
	})
	// Output: daybook.command account.deposit
}
