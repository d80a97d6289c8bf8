package runtime

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/sagadrops"
)

// For each cause, a process logs the first dropLines drops of a saga, and then at most one in dropLogInterval.
const (
	dropLines       = 10
	dropLogInterval = time.Minute
)

// drop is an event that has had no effect, although it is no duplicate.
type drop struct {
	sagadrops.Kind
	key   string
	event uuid.UUID
}

// drop counts an event with the transaction, and logs it after the commit.
func (t *txn) drop(cause flow.DropCause, key string, e *eventstore.RecordedEvent) {
	t.drops = append(t.drops, drop{t.dropKind(cause, e.Type), key, e.ID})
}

// dropUnmatched counts an answer whose key has no instance. It keeps a personal key out of the log.
func (t *txn) dropUnmatched(key string, isPersonal bool, e *eventstore.RecordedEvent) {
	if isPersonal {
		key = "(personal)"
	}
	t.drop(flow.AnswerUnmatched, key, e)
}

func (t *txn) saveDrops(b *pgx.Batch) {
	kinds := make([]sagadrops.Kind, len(t.drops))
	for n, d := range t.drops {
		kinds[n] = d.Kind
	}
	sagadrops.Add(b, t.Store.Schema, t.name, kinds)
}

// reviewDrops applies this process's definition and Config.Accept to the stored counts, unless a newer version is installed.
func (sg *Saga) reviewDrops(ctx context.Context, tx pgx.Tx) error {
	stored, err := sagadrops.List(ctx, tx, sg.Store.Schema, sg.name)
	if err != nil || len(stored) == 0 {
		return err
	}
	installed, err := sg.Store.ReadNewest(ctx, tx, sg.cfg.Lease)
	if err != nil || installed.Version > sg.newest.Version() {
		return err
	}
	return sagadrops.Review(ctx, tx, sg.Store.Schema, sg.name, stored, sg.dropKind)
}

// dropKind says how this process's definition treats dropped events of a type. A new version may correct a key function.
func (sg *Saga) dropKind(cause flow.DropCause, eventType string) sagadrops.Kind {
	kind := sagadrops.Kind{Cause: cause, Type: eventType, Accepted: sg.accepts(cause.Finding(sg.name, 0))}
	kind.Routing = fmt.Sprint("version ", sg.newest.Version())
	return kind
}

func (sg *Saga) accepts(f finding.Finding) bool {
	found := []finding.Finding{f}
	finding.Accept(found, sg.cfg.Accept)
	return found[0].Accepted
}

// dropLog limits the log lines about drops.
type dropLog struct {
	mu      sync.Mutex
	byCause map[flow.DropCause]dropTally
}

type dropTally struct {
	count    int64
	loggedAt time.Time
}

// add counts a drop. It returns the count of this process, and whether the drop is to be logged.
func (l *dropLog) add(cause flow.DropCause, now time.Time) (count int64, due bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byCause == nil {
		l.byCause = map[flow.DropCause]dropTally{}
	}
	tally := l.byCause[cause]
	tally.count++
	due = tally.count <= dropLines || now.Sub(tally.loggedAt) >= dropLogInterval
	if due {
		tally.loggedAt = now
	}
	l.byCause[cause] = tally
	return tally.count, due
}

// logDrops logs the drops of a committed transaction.
func (sg *Saga) logDrops(drops []drop) {
	for _, d := range drops {
		count, due := sg.dropLog.add(d.Cause, time.Now())
		if due && !d.Accepted {
			finding.Log(sg.log.With("key", d.key, "event", d.event), d.Cause.Finding(sg.name, count, d.Type))
		}
	}
}
