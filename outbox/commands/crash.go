package commands

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/worker/crash"
)

// callHandler dispatches a command with [Dispatcher.callBus]. It returns [crash.ErrKilled] instead if the command keeps
// killing the process.
func (d *Dispatcher) callHandler(ctx context.Context, c bus.Command, e *entry, timeout time.Duration) (bus.Reply, error) {
	if crash.Watched(d.conns) {
		end, err := crash.Notes{Pool: d.conns, Ref: d.ref(), Lease: d.cfg.Lease, Log: d.log}.Begin(ctx, crash.IDOf(c.ID[:]))
		if err != nil {
			return bus.Reply{}, err
		}
		defer end()
	}
	return d.callBus(ctx, c, e, timeout, d.dispatch)
}
