package erasure

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// awaitedConsumersSQL lists the consumers that still need an event or message of the stream that erasure e deletes.
var awaitedConsumersSQL = string(progress.StreamReaders(control.DeletedStreamSQL, "e.number"))

// describeConsumers fills in s.Pending and s.outlook for a deletion whose events still exist. It first lets those
// consumers store their progress that only rest.
func (e *Erasures) describeConsumers(ctx context.Context, s *Status) error {
	sql, whose := awaitedConsumersSQL, "stream's"
	if s.removesTenant() {
		sql, whose = tenantConsumersSQL, "tenant's"
	}
	read := func() ([]progress.Work, error) {
		rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql("SELECT w.* FROM {schema}.erasures e, LATERAL ("+sql+") w WHERE e.subject = $1 ORDER BY 1, 2"), s.key())
		return progress.CollectWork(rows)
	}
	work, err := read()
	if names := progress.Lagging(work); len(names) > 0 && progress.Refresh(ctx, e.pool, e.schema, names...) {
		work, err = read()
	}
	if err != nil {
		return err
	}
	for _, w := range work {
		kind, ref := w.ConsumerKind, w.Consumer
		outlook, waits := stalled, "has yet to process the "+whose+" events"
		if w.Kind == progress.DeadLetter {
			outlook, waits = blocked, "has a dead letter at the stream's partition key: redrive or discard it; see `"+
				safetext.Command("daybook deadletter list --consumer %s", ref.Name)+"`"
		} else if w.Kind == progress.Halted {
			outlook, waits = blocked, "is "+w.Detail+" before the "+whose+" events: resume it"+ifRemoved(kind, ref)
		} else {
			remedy, err := e.lagRemedy(ctx, kind, ref)
			if err != nil {
				return err
			}
			waits += ": " + remedy
		}
		s.outlook, s.Pending = max(s.outlook, outlook), append(s.Pending, fmt.Sprintf("consumer %s %s", ref, waits))
	}
	if len(s.Pending) == 0 {
		s.Pending = []string{"the events have yet to be removed"}
	}
	return nil
}

// lagRemedy returns what to do about a consumer that is behind.
func (e *Erasures) lagRemedy(ctx context.Context, kind registry.Kind, ref registry.Ref) (string, error) {
	var hasWorker bool
	sql := e.sql("SELECT leased > 0 FROM (" + registry.SummarySQL("$1", "$2") + ") g")
	err := pgsql.Maintenance(e.pool).QueryRow(ctx, sql, ref.Name, ref.Version).Scan(&hasWorker)
	switch {
	case !hasWorker:
		return "start its workers" + ifRemoved(kind, ref), err
	case kind == registry.Relay:
		return "it has a worker, so check the broker, and see `daybook status`", nil
	}
	return "it has a worker, so see `daybook status` for what delays it", nil
}

// ifRemoved returns the remedy for a consumer that the application no longer has.
func ifRemoved(kind registry.Kind, ref registry.Ref) string {
	const intro = "; if you removed it from the application, "
	switch kind {
	case registry.Projection:
		return intro + "run `" + safetext.Command("daybook projection pause %s", ref.Name) + "`, then `" +
			safetext.Command("daybook projection drop %s %d", ref.Name, ref.Number()) + "`"
	case registry.Inline:
		return intro + "deploy a version that is not inline, then drop the projection"
	case registry.Saga:
		return intro + "run `daybook saga retire SAGA --reason WHY`"
	}
	return intro + "run `" + safetext.Command("daybook retire %s --reason WHY", ref.Name) + "`"
}
