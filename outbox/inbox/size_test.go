package inbox

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestEarlyMessagesAndBatchesAreLimitedByBytes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	fx.broker.prefetch = 20
	cfg := fx.config()
	cfg.HoldFor, cfg.Lease = time.Hour, time.Minute
	all := fx.pub.nextN(1+2*pagesize.BufferBytes/pagesize.Bytes, func(int) int { return 1 })
	messages, half := events(all), make([]byte, pagesize.Bytes/2)
	for i, m := range messages {
		m.Payload, all[i].data = half, ""
	}
	fx.start(fx.inbox(cfg, func(ctx context.Context, tx pgx.Tx, m Message) error {
		m.Data = nil
		return recordMessage(ctx, tx, m)
	}))
	fx.broker.send(messages[1:]...)
	fx.waitAcked() // only the byte limit moves them from memory to the database
	fx.broker.send(messages[0])
	fx.wantExactly(all)
	if n := queryValue[int](fx, "SELECT count(*) FROM applied GROUP BY xmin::text ORDER BY 1 DESC LIMIT 1"); n != 2 {
		t.Errorf("the largest transaction has %d messages, want 2", n)
	}
}
