package api

import (
	"context"
	"errors"
	"time"

	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/projection"
)

// waitForBalances waits until the balances include the writes that token covers. It converts projection errors to their
// commandhttp equivalents.
func (a *API) waitForBalances(ctx context.Context, token eventstore.Token) error {
	err := a.waiter.WaitFor(ctx, token, reports.Balances)
	var stale *projection.StaleError
	var stopped *projection.StoppedError
	var parked *projection.ParkedError
	switch {
	case errors.As(err, &stale):
		return &commandhttp.StaleError{Lag: commandhttp.Lag{Want: stale.Want, Have: stale.Have, Behind: stale.Behind, Working: !stale.Idle}}
	case errors.As(err, &stopped): // omit the reason, which may quote an event
		return &commandhttp.StoppedError{What: "the projection " + stopped.Projection, State: stopped.State, Since: stopped.Since}
	case errors.As(err, &parked): // omit the partition key, which may name another caller's account
		return &commandhttp.SetAsideError{
			Lag: blockedLag(parked, token), What: "the projection " + parked.Projection, Since: parked.Since, RetryAfter: parked.RetryAfter(time.Now()),
		}
	}
	return err
}

// blockedLag returns the lag in the partition of a blocked key. The number of missing events is unknown.
func blockedLag(parked *projection.ParkedError, token eventstore.Token) commandhttp.Lag {
	lag := commandhttp.Lag{Have: eventstore.PositionAt(parked.Position.Ordinal() - 1), Behind: -1, Working: true}
	for _, m := range token.Marks() {
		if m.Partition == parked.Partition {
			lag.Want = m.Position
		}
	}
	return lag
}
