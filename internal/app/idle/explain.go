package idle

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func consumerName(w progress.Work) string {
	return fmt.Sprintf("%s %q", w.ConsumerKind, w.Consumer.Name)
}

// describeWork words the work that WaitIdle waits for.
func describeWork(w progress.Work) string {
	switch name := consumerName(w); {
	case w.Kind == progress.Behind:
		return fmt.Sprintf("%s is up to %d events behind", name, w.Count)
	case w.Kind == progress.Queued:
		return name + " has unfinished commands"
	case w.Kind == progress.Halted:
		return name + " is " + w.Detail
	case w.Kind == progress.Retrying:
		return name + " " + cmp.Or(w.Detail, "is resuming a blocked key")
	case w.Kind == progress.NoWorker && w.ConsumerKind == registry.Dispatcher:
		return name + " has no worker: check Config.Roles, that App.Run is active, and the workers' logs for a command without a handler"
	case w.Kind == progress.NoWorker:
		return name + " has no worker: check Config.Roles, and that App.Run is active"
	}
	return w.Detail
}

// explainPending describes pending work, with the cause that the store's status shows. ctx has already ended.
func (load *Workload) explainPending(ctx context.Context, work progress.Work) string {
	pending := describeWork(work)
	if work.ConsumerKind == registry.Dispatcher {
		pending += load.explainCommands(ctx, work.Kind != progress.Other) // the dispatcher's health names a retry itself
	}
	ctx, cancel := load.Latency.WithTimeout(context.WithoutCancel(ctx), overview.StatusTimeout)
	defer cancel()
	reading, err := overview.Read(ctx, load.Background, load.Schema)
	if err != nil {
		return pending
	}
	// A failing worker gives up its lease between attempts. It becomes a problem of the status only after a grace period.
	for _, p := range reading.Processes {
		for _, w := range p.Workers {
			if p.State == report.Alive && w.Name == work.Consumer.Name && w.Failing() && slices.Contains([]progress.WorkKind{progress.NoWorker, progress.Behind, progress.Queued}, work.Kind) {
				return consumerName(work) + " is failing: " + w.LastError.Error
			}
		}
	}
	for _, p := range reading.Problems { // the log omits this error, and a test's database is dropped next
		if p.Subject.Mirror != "" && p.Detail != "" {
			pending += fmt.Sprintf("; mirror %q is failing: %s", p.Subject.Mirror, p.Detail)
		}
	}
	if reading.Log.Stall >= 100*time.Millisecond { // every append is a blocker for a moment
		if blocker, held, _ := load.Store.Blocker(ctx); held && work.Kind != progress.HeadHeld {
			return blocker.String() + "; meanwhile " + pending
		}
	}
	if problem := overview.FirstBlockingProblem(reading); problem != nil {
		return pending + "; the status reports: " + strings.TrimSuffix(problem.Reason, ".")
	}
	return pending
}
