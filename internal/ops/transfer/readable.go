package transfer

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
)

// headTimeout is how long an export waits for a transaction that hides committed events from readers.
const headTimeout = 10 * time.Second

// AwaitReadable waits until no event can appear at or before end. After ten seconds, its error says what holds readers back.
func (d Database) AwaitReadable(ctx context.Context, end int64) error {
	for deadline := time.Now().Add(headTimeout); ; backoff.Sleep(ctx, 20*time.Millisecond) {
		safe, err := d.Store.SafeHead(ctx)
		if err != nil || safe.Ordinal() >= end {
			return err
		}
		if time.Now().Before(deadline) {
			continue
		}
		if blocker, found, err := d.Store.Blocker(ctx); found || err != nil {
			return cmp.Or(err, fmt.Errorf("committed events are not readable yet: %s", blocker))
		}
		if unsafe, err := findingstore.CheckLog(ctx, d.Pool, d.Schema); len(unsafe) > 0 {
			return fmt.Errorf("committed events are not readable yet: %s: %s", unsafe[0].Cause, unsafe[0].Remedy)
		} else if err != nil {
			return err
		}
	}
}
