package projection

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/catchup"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// catchUp applies the source of r up to token, but no further, and stops. It reads a subscription without its broker.
func (r *runner) catchUp(ctx context.Context, token eventstore.Token) error {
	source := consumer.UpTo(r.source, catchup.End(token))
	if log, ok := r.source.(*pgstore.Log); ok {
		source = catchup.Prefix(log, token)
	}
	bounded := &runner{pool: r.pool, source: source, cfg: r.cfg, defined: r.defined}
	var projections []Named
	for _, d := range r.defined {
		projections = append(projections, named(d.ref))
	}
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	return catchup.To(ctx, r.pool, bounded.Run, NewWaiter(r.pool, WaiterConfig{}), token, projections)
}
