package runtime

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/saga/store"
)

const (
	cleanEvery = time.Minute
	cleanLimit = 500 // rows per transaction

	// A saga keeps its last maxEarly early events for keepEarly, in case a start event follows them in the log.
	keepEarly = 24 * time.Hour
	maxEarly  = 100_000
)

// clean removes the instances that ended more than Config.KeepEnded ago, and the early events that no run has taken.
func (sg *Saga) clean(ctx context.Context) error {
	for more := true; more; {
		// Acquire the connection explicitly: the pool's SendBatch would not release it after a batch that begins a transaction.
		err := sg.pool.Load().Background.AcquireFunc(ctx, func(conn *pgxpool.Conn) (err error) {
			more, err = sg.cleanPage(ctx, conn)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (sg *Saga) cleanPage(ctx context.Context, conn *pgxpool.Conn) (more bool, _ error) {
	t := sg.newTxn()
	var removed, expired int
	b := sg.begin()
	sg.Store.Clean(b, sg.reactor != nil, sg.cfg.KeepEnded, cleanLimit, &removed)
	if sg.reactor == nil {
		kept := 0
		if sg.answersMayPrecede() {
			kept = maxEarly
		}
		sg.Store.ExpireEarly(b, keepEarly, kept, cleanLimit, func(e store.Expired) {
			expired++
			if in, _, err := e.Decode(); err == nil && in.Event != nil && e.Unmatched {
				t.dropUnmatched(e.Key, e.Kind == store.InputPersonal, in.Event)
			}
		})
	}
	if err := conn.SendBatch(ctx, b).Close(); err != nil {
		return false, err
	}
	b = &pgx.Batch{}
	t.saveDrops(b)
	b.Queue("commit")
	if err := conn.SendBatch(ctx, b).Close(); err != nil {
		return false, err
	}
	sg.logDrops(t.drops)
	return removed == cleanLimit || expired == cleanLimit, nil
}
