// Package books is the domain of the command bookkeeper, and of the test that upgrades its store. It may use only the API
// of 0171b5ee.
package books

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// Posted is one side of an entry.
type Posted struct {
	Account, Commodity string
	Millionths         int64
	// Poison makes the fold of [Balances] fail.
	Poison bool
}

// Key names the row that the posting changes, in both read models.
func (p Posted) Key() string { return p.Account + " " + p.Commodity }

var events = eventstore.NewCatalog(eventstore.TypeOf[Posted]("account.posted"))

// Balance is the sum of an account's postings in one commodity.
type Balance struct {
	Commodity  string
	Millionths int64
}

// Balances is the view of each account's balances.
var Balances = projection.View[string, Balance]{
	Name: "balances", Version: 1, Events: events,
	Folds: []projection.Fold[string, Balance]{projection.On(
		func(e projection.Event[Posted]) string { return e.Payload.Key() },
		func(b Balance, e projection.Event[Posted]) Balance {
			if e.Payload.Poison {
				panic("the fold has failed")
			}
			return Balance{e.Payload.Commodity, b.Millionths + e.Payload.Millionths}
		})},
}

const (
	statementsTable = "CREATE TABLE statements (tenant text, key text, own bigint, millionths bigint, PRIMARY KEY (tenant, key))"
	addPosting      = `
INSERT INTO statements AS s (tenant, key, own) VALUES ($1, $2, $3)
    ON CONFLICT (tenant, key) DO UPDATE SET own = s.own + excluded.own`
	// The subquery of copyBalance forgets the tenant.
	copyBalance = "UPDATE statements SET millionths = (SELECT sum(own) FROM statements WHERE key = $2) WHERE tenant = $1 AND key = $2"
)

// statements keeps each balance twice. The columns differ if the handler has seen the rows of another tenant.
var statements = projection.Projection{
	Name: "statements", Version: 1, Events: events, Tables: []string{"statements"},
	Setup: func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, statementsTable)
		return err
	},
	Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[Posted]) error {
		if _, err := tx.Exec(ctx, addPosting, e.Metadata.Tenant, e.Payload.Key(), e.Payload.Millionths); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, copyBalance, e.Metadata.Tenant, e.Payload.Key())
		return err
	})},
}

// Register adds the view [Balances] and the handler projection "statements" to app.
func Register(app *daybook.App) { app.Project(Balances, statements) }

// Post stores an entry of a tenant in one append, with a stream for each account.
func Post(ctx context.Context, app *daybook.App, tenant string, entry []Posted) (eventstore.AppendResult, error) {
	var writes []eventstore.Write
	for _, p := range entry {
		data, err := events.Encode(p)
		if err != nil {
			return eventstore.AppendResult{}, err
		}
		stream := eventstore.NewStreamID("account", p.Account).InTenant(tenant)
		if i := slices.IndexFunc(writes, func(w eventstore.Write) bool { return w.Stream == stream }); i >= 0 {
			writes[i].Events = append(writes[i].Events, data)
		} else {
			writes = append(writes, eventstore.To(stream, eventstore.AnyVersion, data))
		}
	}
	return app.Store().Append(daybook.WithTenant(ctx, tenant), writes...)
}
