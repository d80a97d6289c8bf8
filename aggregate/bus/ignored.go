package bus

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
)

// reportIgnored warns if c has succeeded although nothing enforced its expected version. That is no error, because a
// handler or middleware may enforce it unseen. ctx is the handler's context.
func (c *Command) reportIgnored(ctx context.Context) {
	r := c.state.route
	unchecked := !r.info.Pure && c.Expected != nil && *c.Expected != eventstore.AnyVersion && !aggregates.VersionChecked(ctx)
	if unchecked && !r.ignored.Swap(true) {
		r.logger.Warn("bus: a command has an expected version, but no aggregate was checked against it: "+
			"compare Member.Version with Expected of bus.CommandFrom, unless the handler enforces it otherwise", "type", r.name)
	}
}
