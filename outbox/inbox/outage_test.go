package inbox

import (
	"context"
	"net/url"
	"testing"

	"github.com/jackc/pgx/v5"
)

func TestHandlerURLErrorIsNotAnOutage(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	bad, good := fx.pub.next(1), fx.pub.next(2)
	bad.data = "100%"
	fx.broker.send(bad.event(), good.event())
	fx.start(fx.inbox(fx.config(), func(ctx context.Context, tx pgx.Tx, m Message) error {
		if _, err := url.Parse(string(m.Data)); err != nil {
			return err
		}
		return recordMessage(ctx, tx, m)
	}))
	fx.waitApplied(1)
	fx.eventually("the bad key is parked", func() bool {
		return queryValue[int](fx, "SELECT count(*) FROM daybook.letters WHERE state = 'parked' AND sequence = $1", bad.key) == 1
	})
}
