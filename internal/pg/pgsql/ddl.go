package pgsql

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
)

// ShortLockWaitSQL limits how long traffic queues behind a DDL statement of the transaction that waits for its lock.
// Run such a transaction with [RetryContention].
const ShortLockWaitSQL = `SELECT set_config('lock_timeout', '200ms', true)`

// RetryContention repeats a transaction that fails on a lock timeout or deadlock, until ctx ends.
func RetryContention(ctx context.Context, transaction func() error) error {
	for delay := (backoff.Exponential{Max: time.Second}); ; {
		err := transaction()
		if !IsContention(err) {
			return err
		}
		if !delay.Sleep(ctx) {
			return fmt.Errorf("another transaction stays open: %w: %w", err, ctx.Err())
		}
	}
}
