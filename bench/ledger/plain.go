package ledger

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// plain is the baseline: a ledger in hand-written SQL, with one connection for each caller.
type plain struct {
	pool *pgxpool.Pool
	seen ownWrites
}

const plainSchemaSQL = `
CREATE SCHEMA plain;
CREATE TABLE plain.accounts (id integer PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
CREATE TABLE plain.transfers (key text PRIMARY KEY, at timestamptz NOT NULL DEFAULT now());
CREATE TABLE plain.entries (
	account integer, id bigint GENERATED ALWAYS AS IDENTITY, transfer text NOT NULL, cents bigint NOT NULL, PRIMARY KEY (account, id));
INSERT INTO plain.accounts SELECT n, %d FROM generate_series(0, %d - 1) n`

func openPlain(ctx context.Context, pool *pgxpool.Pool) (plain, error) {
	if _, err := pool.Exec(ctx, fmt.Sprintf(plainSchemaSQL, funds, accounts)); err != nil {
		return plain{}, err
	}
	cfg := pool.Config()
	cfg.MaxConns = callerCount
	own, err := pgxpool.NewWithConfig(ctx, cfg)
	return plain{own, ownWrites{}}, err
}

// transfer takes one round trip: a pgx batch is one transaction. The primary key refuses a repeated transfer, and the
// check constraint an overdraft. The balances are locked last, in the order of their accounts, which avoids deadlocks.
func (p plain) transfer(ctx context.Context, r request) error {
	const update = "UPDATE plain.accounts SET balance = balance + $2 WHERE id = $1"
	var batch pgx.Batch
	batch.Queue("INSERT INTO plain.transfers (key) VALUES ($1)", r.key)
	batch.Queue("INSERT INTO plain.entries (transfer, account, cents) VALUES ($1, $2, $3), ($1, $4, $5)", r.key, r.from, -r.cents, r.to, r.cents)
	if r.from < r.to {
		batch.Queue(update, r.from, -r.cents)
		batch.Queue(update, r.to, r.cents)
	} else {
		batch.Queue(update, r.to, r.cents)
		batch.Queue(update, r.from, -r.cents)
	}
	return p.pool.SendBatch(ctx, &batch).Close()
}

func (p plain) send(ctx context.Context, l load) (tally, error) {
	sent := l.run(ctx, func(ctx context.Context, r request) error {
		if err := p.transfer(ctx, r); err != nil || !l.Read {
			return err
		}
		var balance int64
		if err := p.pool.QueryRow(ctx, "SELECT balance FROM plain.accounts WHERE id = $1", r.from).Scan(&balance); err != nil {
			return err
		}
		return p.seen.check(r, balance)
	})
	sent.Attempts = int64(len(sent.Latencies) + sent.Failed)
	return sent, ctx.Err()
}

func (p plain) audit(ctx context.Context, sent tally) error {
	var got books
	err := p.pool.QueryRow(ctx, fmt.Sprintf(`
		WITH sums AS (SELECT account, sum(cents) AS change FROM plain.entries GROUP BY 1)
		SELECT count(*) FILTER (WHERE cents < 0), count(*) FILTER (WHERE cents > 0),
			-sum(cents) FILTER (WHERE cents < 0), sum(cents) FILTER (WHERE cents > 0),
			(SELECT sum(balance) FROM plain.accounts),
			(SELECT count(*) FROM plain.accounts LEFT JOIN sums ON account = id WHERE balance <> %d + coalesce(change, 0))
		FROM plain.entries`, funds)).Scan(&got.Debits, &got.Credits, &got.Debited, &got.Credited, &got.Money, &got.WrongBalances)
	if err != nil {
		return err
	}
	return got.audit("pgx", sent)
}
