package bus

import (
	"context"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
)

// ignoredOptions records the warnings that [Command.reportIgnored] has logged for a command type.
type ignoredOptions struct{ version, key atomic.Bool }

// reportIgnored warns if c has succeeded although nothing enforced its expected version or its key. Neither is an error,
// because a handler or middleware may enforce them unseen. ctx is the handler's context.
func (c *Command) reportIgnored(ctx context.Context) {
	r := c.state.route
	if !r.info.Pure {
		unchecked := c.Expected != nil && *c.Expected != eventstore.AnyVersion && !aggregates.VersionChecked(ctx)
		if unchecked && !r.ignored.version.Swap(true) {
			r.logger.Warn("bus: a command has an expected version, but no aggregate was checked against it: "+
				"compare Member.Version with Expected of bus.CommandFrom, unless the handler enforces it otherwise", "type", r.name)
		}
		return
	}
	if c.state.keyed || r.withoutKey || c.Key == c.state.private.Key || aggregates.KeyUsed(ctx) {
		return
	}
	if !r.ignored.key.Load() && c.Key != c.ID.String() && !r.ignored.key.Swap(true) {
		r.logger.Warn("bus: a command's idempotency key is ignored, so a repeat would run again: add the middleware bus.Idempotent", "type", r.name)
	}
}
