package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// readMissingVersion recognizes a process that lacks the newest version: it takes the replies, but not the events.
func (r *inspection) readMissingVersion(ctx context.Context) error {
	events, replies := r.consumers[store.EventsConsumer(r.row.saga)], r.consumers[store.RepliesConsumer(r.row.saga)]
	if events.state != "running" || events.live > 0 || replies.lacksWorker() {
		return nil
	}
	stored, err := progress.Read(ctx, r.tx, progress.Query{Schema: r.schema, Names: []string{events.name}})
	if err != nil || slices.ContainsFunc(stored, awaitsNewerEvent) {
		return err
	}
	newest, err := shapecheck.NewestSagaVersion(ctx, r.tx, r.schema, r.row.saga)
	if newest > 1 {
		r.missingVersion = newest
	}
	return err
}

// awaitsNewerEvent reports whether the workers have left a consumer because they cannot read its next event.
func awaitsNewerEvent(c progress.Consumer) bool {
	return slices.ContainsFunc(c.Segments, func(s progress.Segment) bool { return s.Outdated })
}

// unreadEvents reports a stalled manager, and names the newest version if its absence is the cause.
func (r *inspection) unreadEvents() []Problem {
	all := r.stalledManager()
	if len(all) > 0 && r.missingVersion > 0 {
		p := &all[0]
		p.Text = fmt.Sprintf("version %d is installed, but only an older version runs, so new events are not processed", r.missingVersion)
		p.Remedy = fmt.Sprintf("deploy version %d; or, after a rollback, withdraw it, with the deployed version as VERSION", r.missingVersion)
		p.Commands = []string{r.storeCommand("daybook saga withdraw %s --newest VERSION --reason WHY", r.row.saga)}
	}
	return all
}
