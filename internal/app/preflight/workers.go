package preflight

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

// brokerFindings reports the broker settings under which an inbox can lose messages. It is an audit, so that a process
// starts while its broker is unavailable.
func brokerFindings(ctx context.Context, in input) (all []Finding, err error) {
	for _, name := range slices.Sorted(maps.Keys(in.Program.Inboxes)) {
		found, inboxErr := in.Program.Inboxes[name].Findings(ctx)
		err = errors.Join(err, inboxErr)
		for _, f := range found { // inboxes on one topic share a finding
			all = broker.Merge(all, f)
		}
	}
	return all, err
}

// limitFindings reports the limits that the shards cannot share.
func limitFindings(_ context.Context, in input) ([]Finding, error) {
	return in.Limits.Findings(), nil
}
