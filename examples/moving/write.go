package main

import (
	"context"
	"database/sql"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// A change is a command that also knows the statement with which the shop has always made it.
type change interface {
	statement(id string) (query string, args []any)
}

func (s SignUp) statement(id string) (string, []any) {
	return "INSERT INTO customers (id, email, name) VALUES ($1, $2, $3)", []any{id, s.Email, s.Name}
}

func (e ChangeEmail) statement(id string) (string, []any) {
	return "UPDATE customers SET email = $2 WHERE id = $1", []any{id, e.Email}
}

func (a AddCredit) statement(id string) (string, []any) {
	return "UPDATE customers SET credit = credit + $2 WHERE id = $1", []any{id, a.Cents}
}

// declareWriter tells the fence in schema.sql who writes in this transaction.
const declareWriter = "SELECT set_config('shop.writer', $1, true)"

// region write

// write makes a change once for each key, in the way of the current phase.
func (s *shop) write(ctx context.Context, key, id string, c change) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	var now phase // reading it locks the table move, so the phase lasts until the commit
	if err := tx.QueryRowContext(ctx, "SELECT phase FROM move").Scan(&now); err != nil {
		return err
	}
	// All phases record their keys here, because a retry may arrive in another phase.
	if first, err := exec(ctx, tx, "INSERT INTO requests VALUES ($1) ON CONFLICT DO NOTHING", key); !first {
		return err
	}
	switch now {
	case tables, back:
		err = writeTable(ctx, tx, id, c)
	case both:
		err = s.writeBoth(ctx, tx, id, c)
	case commands:
		_, err = s.app.WithSQLTx(tx).Send(ctx, id, c)
	}
	if err != nil {
		return err
	}
	return tx.Commit()
}

// endregion

// exec runs a statement, and reports whether it has changed a row.
func exec(ctx context.Context, tx *sql.Tx, query string, args ...any) (bool, error) {
	result, err := tx.ExecContext(ctx, query, args...)
	if err != nil {
		return false, err
	}
	n, err := result.RowsAffected()
	return n > 0, err
}

// writeTable is the old write path. The table's constraints decide.
func writeTable(ctx context.Context, tx *sql.Tx, id string, c change) error {
	query, args := c.statement(id)
	found, err := exec(ctx, tx, query, args...)
	if err == nil && !found {
		return ErrUnknown
	}
	return err
}

// region both

// writeBoth writes the table first, because only the table knows the addresses of rows that are not streams yet.
func (s *shop) writeBoth(ctx context.Context, tx *sql.Tx, id string, c change) error {
	before := Opened{Customer: id}
	err := tx.QueryRowContext(ctx, "SELECT email, name, credit FROM customers WHERE id = $1 FOR UPDATE", id).
		Scan(&before.Email, &before.Name, &before.Credit)
	hasRow := err == nil
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return err
	}
	if _, err := tx.ExecContext(ctx, declareWriter, both); err != nil {
		return err
	}
	if err := writeTable(ctx, tx, id, c); err != nil {
		return err
	}
	ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{Headers: map[string]string{"table": "written"}})
	joined := s.app.WithSQLTx(tx)
	_, err = s.customers.Handle(joined.Context(ctx), id, func(state Customer) ([]any, error) {
		if hasRow && state == (Customer{}) {
			return []any{before}, nil
		}
		return nil, nil // a new customer, or a stream already
	})
	if err != nil {
		return err
	}
	_, err = joined.Send(ctx, id, c)
	return err
}

// endregion

// region follow

// oldTable keeps the table current from the events. It is inline, so the table is never behind.
var oldTable = projection.Projection{
	Name: "old_table", Version: 1, ForeignTables: true, Events: Events, Inline: true,
	Handlers: []projection.Handler{
		follow(func(e SignedUp) change { return SignUp(e) }),
		follow(func(e EmailChanged) change { return ChangeEmail(e) }),
		follow(func(e CreditAdded) change { return AddCredit(e) }),
	},
	OnForget: func(ctx context.Context, tx pgx.Tx, subject string) error {
		if _, err := tx.Exec(ctx, declareWriter, "erasure"); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "DELETE FROM customers WHERE id = $1", subject)
		return err
	},
}

func follow[E any](changeOf func(E) change) projection.Handler {
	return projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[E]) error {
		if e.Metadata.Headers["table"] != "written" {
			query, args := changeOf(e.Payload).statement(e.Stream.ID)
			projection.Queue(ctx, declareWriter, commands)
			projection.Queue(ctx, query, args...)
		}
		return nil
	})
}

// endregion
