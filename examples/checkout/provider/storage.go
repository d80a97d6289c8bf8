package provider

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// errKeyReused means that an idempotency key was already used for a different request.
var errKeyReused = errors.New("provider: idempotency key was used for a different request")

// readCommitted overrides the default of the database: concurrent charges must not fail with serialization errors.
var readCommitted = pgx.TxOptions{IsoLevel: pgx.ReadCommitted}

// createTables creates the missing tables. An advisory lock serializes processes that start together.
func (p *Provider) createTables(ctx context.Context) error {
	return pgx.BeginTxFunc(ctx, p.pool, readCommitted, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock(hashtext('payment_provider'))"); err != nil {
			return fmt.Errorf("provider: create tables: %w", err)
		}
		if _, err := tx.Exec(ctx, tablesSQL); err != nil {
			return fmt.Errorf("provider: create tables: %w", err)
		}
		return nil
	})
}

const tablesSQL = `
CREATE SCHEMA IF NOT EXISTS payment_provider;
CREATE TABLE IF NOT EXISTS payment_provider.charges (
  charge   text PRIMARY KEY,            -- the request's idempotency key
  order_id text   NOT NULL,
  account  text   NOT NULL,
  card     text   NOT NULL,
  cents    bigint NOT NULL,
  outcome  text   NOT NULL,             -- 'taken', 'declined', 'busy', 'lost', 'void'
  refunded bigint NOT NULL DEFAULT 0,
  made_at  timestamptz NOT NULL DEFAULT clock_timestamp());
CREATE INDEX IF NOT EXISTS charges_order ON payment_provider.charges (order_id);
CREATE TABLE IF NOT EXISTS payment_provider.refunds (
  key     text PRIMARY KEY,
  charge  text   NOT NULL,
  cents   bigint NOT NULL,              -- the amount in the response
  made_at timestamptz NOT NULL DEFAULT clock_timestamp());
CREATE TABLE IF NOT EXISTS payment_provider.webhooks (
  webhook bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  charge  text NOT NULL,
  copies  int  NOT NULL,                -- deliveries that remain
  tries   int  NOT NULL DEFAULT 0,
  due_at  timestamptz NOT NULL);
CREATE INDEX IF NOT EXISTS webhooks_due ON payment_provider.webhooks (due_at) WHERE copies > 0`

// chargeResult is the stored outcome of a charge, with the script for its response.
type chargeResult struct {
	script
	created bool  // this request created the charge
	webhook int64 // the ID of the webhook that this request queued, if any
}

// charge stores a charge and queues its webhook. For a repeated key it returns the stored outcome, unless the provider
// was busy then.
func (p *Provider) charge(ctx context.Context, key string, c Charge) (b chargeResult, err error) {
	err = pgx.BeginTxFunc(ctx, p.pool, readCommitted, func(tx pgx.Tx) error {
		var isRetry bool
		if err := tx.QueryRow(ctx, "SELECT EXISTS (SELECT FROM payment_provider.charges WHERE order_id = $1)",
			c.Order).Scan(&isRetry); err != nil {
			return err
		}
		b = chargeResult{script: scriptFor(c, p.cfg.Seed, isRetry)}
		tag, err := tx.Exec(ctx, `INSERT INTO payment_provider.charges AS c (charge, order_id, account, card, cents, outcome)
			VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (charge) DO UPDATE SET outcome = $6
			WHERE (c.order_id, c.account, c.card, c.cents, c.outcome) = ($2, $3, $4, $5, $7)`, key, c.Order, c.Account, c.Card, c.Cents, b.outcome, busy)
		if err != nil {
			return err
		}
		if b.created = tag.RowsAffected() == 1; !b.created {
			return b.loadExisting(ctx, tx, key, c)
		}
		if b.outcome == taken && b.copies > 0 {
			return tx.QueryRow(ctx, `INSERT INTO payment_provider.webhooks (charge, copies, due_at)
				VALUES ($1, $2, clock_timestamp() + $3) RETURNING webhook`, key, b.copies, b.delay).Scan(&b.webhook)
		}
		return nil
	})
	return b, err
}

// loadExisting reads the outcome of a stored charge. It returns errKeyReused if c differs from the stored request.
func (b *chargeResult) loadExisting(ctx context.Context, tx pgx.Tx, key string, c Charge) error {
	var stored Charge
	if err := tx.QueryRow(ctx, "SELECT order_id, account, card, cents, outcome FROM payment_provider.charges WHERE charge = $1", key).
		Scan(&stored.Order, &stored.Account, &stored.Card, &stored.Cents, &b.outcome); err != nil {
		return err
	}
	if b.outcome != void && stored != c {
		return errKeyReused
	}
	return nil
}

// refund refunds a charge at most once. It stores a charge that was not attempted as void, so that the charge is refused
// if it arrives later.
func (p *Provider) refund(ctx context.Context, key, charge string) (r Refund, err error) {
	r.Charge = charge
	err = pgx.BeginTxFunc(ctx, p.pool, readCommitted, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `INSERT INTO payment_provider.charges AS c (charge, order_id, account, card, cents, outcome)
			VALUES ($1, '', '', '', 0, $2) ON CONFLICT (charge) DO UPDATE SET outcome = $2 WHERE c.outcome = $3`, charge, void, busy); err != nil {
			return err
		}
		var card, outcome string
		var cents, refunded int64
		if err := tx.QueryRow(ctx, "SELECT card, outcome, cents, refunded FROM payment_provider.charges WHERE charge = $1 FOR UPDATE", charge).
			Scan(&card, &outcome, &cents, &refunded); err != nil {
			return err
		}
		if outcome == taken {
			r.Cents = cents
		}
		tag, err := tx.Exec(ctx, "INSERT INTO payment_provider.refunds (key, charge, cents) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING",
			key, charge, r.Cents)
		if err != nil {
			return err
		}
		if tag.RowsAffected() == 0 {
			var refundedCharge string
			if err := tx.QueryRow(ctx, "SELECT charge, cents FROM payment_provider.refunds WHERE key = $1", key).Scan(&refundedCharge, &r.Cents); err != nil {
				return err
			}
			if refundedCharge != charge {
				return errKeyReused
			}
			return nil
		}
		if outcome != taken || refunded > 0 {
			return nil
		}
		if _, err := tx.Exec(ctx, "UPDATE payment_provider.charges SET refunded = cents WHERE charge = $1", charge); err != nil {
			return err
		}
		if card != CardSilent {
			return nil
		}
		// The webhook for a silent card is sent only after the refund.
		_, err = tx.Exec(ctx, "INSERT INTO payment_provider.webhooks (charge, copies, due_at) VALUES ($1, 1, clock_timestamp())", charge)
		return err
	})
	return r, err
}

// Booking is the provider's record of a charge that took money.
type Booking struct {
	Charge, Order, Account string
	Cents, Refunded        int64
}

// Bookings returns all charges that took money.
func (p *Provider) Bookings(ctx context.Context) ([]Booking, error) {
	rows, err := p.pool.Query(ctx, "SELECT charge, order_id, account, cents, refunded FROM payment_provider.charges WHERE outcome = $1 ORDER BY charge", taken)
	if err != nil {
		return nil, fmt.Errorf("provider: bookings: %w", err)
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Booking])
}
