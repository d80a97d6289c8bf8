package saga

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// keepAlive runs definitions in f, which must not use tx. Until ctx ends it pings the connection, so that the server's idle
// timeout ends only the transactions of a frozen process. Definitions that run past the deadline of ctx have failed.
func (u *unit) keepAlive(ctx context.Context, tx pgx.Tx, f func() error) error {
	done := make(chan struct{})
	var pinger sync.WaitGroup
	defer pinger.Wait()
	defer close(done)
	pinger.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(u.cfg.Lease / 4):
			}
			if tx.Conn().Ping(ctx) != nil { // the next statement reports it
				return
			}
		}
	})
	err := f()
	if err == nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return faultyReaction{fmt.Errorf("saga: %q exceeded Config.Timeout (%v): %w: shorten the reaction or raise the timeout", u.name, u.cfg.Timeout, ctx.Err())}
	}
	return err
}
