package contest

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/contest/journal"
)

// plain is a ledger in hand-written SQL, with one connection for each caller. It keeps no state in memory, so the number
// of its processes does not matter.
type plain struct {
	ctx  context.Context
	pool *pgxpool.Pool
}

const plainSchemaSQL = `
CREATE TABLE accounts (id integer PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
CREATE TABLE entries (key text PRIMARY KEY, at timestamptz NOT NULL DEFAULT now());
CREATE TABLE legs (
	account integer, id bigint GENERATED ALWAYS AS IDENTITY, entry text NOT NULL, cents bigint NOT NULL, PRIMARY KEY (account, id));
INSERT INTO accounts SELECT n, %d FROM generate_series(0, %d - 1) n`

func openPlain(ctx context.Context, databaseURL string, accounts int) (*plain, error) {
	pool, err := pgxpool.New(ctx, fmt.Sprint(databaseURL, "&pool_max_conns=", callers))
	if err != nil {
		return nil, err
	}
	if _, err := pool.Exec(ctx, fmt.Sprintf(plainSchemaSQL, journal.Funds, accounts)); err != nil {
		pool.Close()
		return nil, err
	}
	return &plain{ctx, pool}, nil
}

// postEntry takes one round trip, so it holds no lock across the network. The primary key refuses a repeated entry, and
// the check constraint an overdraft. The balances are locked last, in the order of their accounts.
func (p *plain) postEntry(ctx context.Context, key string, e journal.Entry) error {
	legs := slices.SortedFunc(slices.Values(e.Legs), func(a, b journal.Leg) int { return a.Account - b.Account })
	var accounts []int
	var cents []int64
	for _, leg := range legs {
		accounts = append(accounts, leg.Account)
		cents = append(cents, leg.Cents)
	}
	var batch pgx.Batch
	batch.Queue("INSERT INTO entries (key) VALUES ($1)", key)
	batch.Queue("INSERT INTO legs (entry, account, cents) SELECT $1, unnest($2::integer[]), unnest($3::bigint[])", key, accounts, cents)
	for _, leg := range legs {
		batch.Queue("UPDATE accounts SET balance = balance + $2 WHERE id = $1", leg.Account, leg.Cents)
	}
	return p.pool.SendBatch(ctx, &batch).Close()
}

func (p *plain) post(work journal.Workload) (journal.Answer, error) {
	return journal.Answer{Sent: work.Run(p.ctx, p.postEntry)}, p.ctx.Err()
}

func (p *plain) balances() ([]int64, error) {
	rows, err := p.pool.Query(p.ctx, "SELECT balance FROM accounts ORDER BY id")
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[int64])
}

func (p *plain) stop() error {
	p.pool.Close()
	return nil
}
