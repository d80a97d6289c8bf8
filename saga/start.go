package saga

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// FromNow makes a new saga or reactor ignore the events that exist when it is installed. It processes every event that
// is committed after [Install] returns. To guarantee this, Install waits up to 30 s for open transactions that have
// appended earlier events.
//
// A start position applies only to the first installation of a name. Redeploying, raising the version or changing the
// declaration never moves a checkpoint. Among versions installed together, the newest declaration applies. It takes
// precedence over the StartAt of a subscription.
func FromNow(d Definition) Definition { return withStart(d, flow.FromNow) }

// FromBeginning makes a new saga or reactor process all stored events, and send commands for them. See [FromNow].
func FromBeginning(d Definition) Definition { return withStart(d, flow.FromBeginning) }

func withStart(d Definition, start flow.Start) Definition {
	if d == nil {
		return nil // reported by Install and NewManager
	}
	parts, err := d.Parts()
	parts.Start = start
	return &definition{name: d.Name(), version: d.Version(), parts: parts, err: err, diagram: d.Diagram}
}

// startPosition returns the first checkpoint of a saga. It is zero for one that is already installed.
func startPosition(ctx context.Context, tx pgx.Tx, st store.Store, all map[string][]flow.Parts, cfg InstallConfig) (start eventstore.Position, err error) {
	if ok, err := isInstalled(ctx, tx, st); ok || err != nil {
		return start, err
	}
	versions := all[st.Saga]
	if cfg.RefuseRename {
		if err := checkRename(ctx, tx, st, all); err != nil {
			return start, err
		}
	}
	switch declared := flow.StartOf(versions); {
	case declared == flow.FromNow && !cfg.DryRun:
		return st.AwaitHead(ctx, tx)
	case declared != 0 || !cfg.RequireStart:
		return start, nil
	}
	newest := versions[len(versions)-1]
	found, err := st.FindEvent(ctx, tx, newest.StartTypes)
	if found == "" {
		return start, err
	}
	return start, &DefinitionError{
		Saga: st.Saga, Version: newest.Version(),
		Reason: fmt.Sprintf("it is new, and would send commands for the %q events that are already stored", found),
		Remedy: "write app.Sagas(saga.FromNow(definition)) to ignore them, or app.Sagas(saga.FromBeginning(definition)) to process them",
	}
}
