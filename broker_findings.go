package daybook

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/broker"
)

// brokerFindings reports the broker settings under which an inbox can lose messages. It is an audit, so that a process
// starts while its broker is unavailable.
func (a *App) brokerFindings(ctx context.Context, _ *pgxpool.Pool) (all []Finding, err error) {
	for _, name := range slices.Sorted(maps.Keys(a.wiring.inboxes)) {
		found, inboxErr := a.wiring.inboxes[name].Findings(ctx)
		err = errors.Join(err, inboxErr)
		for _, f := range found { // inboxes on one topic share a finding
			all = broker.Merge(all, f)
		}
	}
	return all, err
}
