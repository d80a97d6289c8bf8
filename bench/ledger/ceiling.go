package ledger

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"
)

const againstCeiling = "hand-written pgx, all waiting transfers in one round trip"

// waitingTransfer is a request whose caller waits for the next batch.
type waitingTransfer struct {
	request
	done chan error
}

// sendInBatches is the batching ceiling: one writer commits all waiting transfers in one round trip. It is not a usable
// ledger, because one overdraft or repeated key would fail its whole batch.
func (p plain) sendInBatches(ctx context.Context, l load) (tally, error) {
	queue := make(chan waitingTransfer, l.Callers)
	var writer sync.WaitGroup
	writer.Go(func() {
		for first := range queue {
			batch := []waitingTransfer{first}
			for len(queue) > 0 {
				batch = append(batch, <-queue)
			}
			err := p.writeBatch(ctx, batch)
			for _, t := range batch {
				t.done <- err
			}
		}
	})
	sent := l.run(ctx, func(_ context.Context, r request) error {
		done := make(chan error, 1)
		queue <- waitingTransfer{r, done}
		return <-done
	})
	close(queue)
	writer.Wait()
	sent.Attempts = int64(len(sent.Latencies) + sent.Failed)
	return sent, ctx.Err()
}

func (p plain) writeBatch(ctx context.Context, transfers []waitingTransfer) error {
	var keys, entryKeys []string
	var ids []int32
	var cents []int64
	for _, t := range transfers {
		keys = append(keys, t.key)
		entryKeys = append(entryKeys, t.key, t.key)
		ids = append(ids, int32(t.from), int32(t.to))
		cents = append(cents, -t.cents, t.cents)
	}
	var batch pgx.Batch
	batch.Queue("INSERT INTO plain.transfers (key) SELECT unnest($1::text[])", keys)
	batch.Queue("INSERT INTO plain.entries (transfer, account, cents) SELECT * FROM unnest($1::text[], $2::int[], $3::bigint[])", entryKeys, ids, cents)
	// Without the condition ANY, the planner may scan all accounts.
	batch.Queue(`UPDATE plain.accounts a SET balance = balance + c.change
		FROM (SELECT id, sum(cents)::bigint AS change FROM unnest($1::int[], $2::bigint[]) e (id, cents) GROUP BY id) c
		WHERE a.id = c.id AND a.id = ANY ($1)`, ids, cents)
	return p.pool.SendBatch(ctx, &batch).Close()
}
