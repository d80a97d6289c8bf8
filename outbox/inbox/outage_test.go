package inbox

import (
	"context"
	"net/url"
	"testing"

	"github.com/jackc/pgx/v5"
)

func TestHandlerErrorIsNoOutage(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	bad, good := w.pub.next(1), w.pub.next(2)
	bad.data = "100%"
	w.broker.send(bad.event(), good.event())
	w.start(w.inbox(w.config(), func(ctx context.Context, tx pgx.Tx, m Message) error {
		if _, err := url.Parse(string(m.Data)); err != nil {
			return err
		}
		return write(ctx, tx, m)
	}))
	w.applied(1)
	w.eventually("the bad key is parked", func() bool {
		return ask[int](w, "SELECT count(*) FROM daybook.letters WHERE state = 'parked' AND sequence = $1", bad.key) == 1
	})
}
