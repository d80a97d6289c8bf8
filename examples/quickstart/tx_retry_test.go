package main

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
)

func TestGuideRetriesATransaction(t *testing.T) {
	t.Parallel()
	app, ctx := startBank(t, daybook.Config{}), t.Context()
	pool := app.Pool
	execSQL(t, pool, "CREATE TABLE tickets (holder text)")
	sell := func(requestID string) (reply bus.Reply, _ error) {
		// region retry
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) (err error) {
			if _, err := tx.Exec(ctx, "INSERT INTO tickets (holder) VALUES ($1)", "ada"); err != nil {
				return err
			}
			reply, err = app.WithTx(tx).Send(ctx, "ada", Withdraw{Cents: 60}, bus.WithKey(requestID))
			return err // a duplicate rolls the second ticket back
		})
		if duplicate, ok := errors.AsType[*bus.DuplicateError](err); ok {
			return duplicate.Reply, nil // the first request has sold the ticket
		}
		// endregion
		return reply, err
	}
	for _, c := range []struct {
		requestID string
		repeated  bool
		want      error
	}{{"first", false, nil}, {"first", true, nil}, {"second", false, ErrFunds}} {
		reply, err := sell(c.requestID)
		if tickets := queryInt(t, pool, "SELECT count(*) FROM tickets"); !errors.Is(err, c.want) || reply.Repeated != c.repeated || tickets != 1 {
			t.Errorf("%+v: got %d tickets, %+v, %v; want 1 ticket", c, tickets, reply, err)
		}
	}
}
