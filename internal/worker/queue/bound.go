package queue

import (
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/eventlog"
)

// addStatement is addSQL with the bound of the table partition that holds the positions in [first, next).
type addStatement struct {
	mu          sync.Mutex
	first, next int64
	sql         string
}

// boundAdd returns addSQL with a bound at or below the sorted positions. If they start in another table partition than
// those of the previous call, it adds the lookup of that partition to b, for the next call.
func (t Table) boundAdd(b *pgx.Batch, positions []int64) string {
	a := t.adding
	if a == nil || len(positions) == 0 {
		return t.sql(addSQL)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	lowest := positions[0]
	if lowest < a.first || lowest >= a.next {
		b.Queue(t.sql(eventlog.TablePartitionSQL), lowest).Query(func(rows pgx.Rows) error {
			var first, next int64
			_, err := pgx.ForEachRow(rows, []any{&first, &next}, func() error {
				a.set(first, next, eventlog.Bound(t.sql(addSQL), first))
				return nil
			})
			return err
		})
	}
	if lowest < a.first || a.sql == "" {
		return t.sql(addSQL)
	}
	return a.sql
}

func (a *addStatement) set(first, next int64, sql string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.first = first
	a.next = next
	a.sql = sql
}
