package demand

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// repeatAfter is the time after which an [Asker] sends a demand for a position again.
	repeatAfter = 100 * time.Millisecond
	// Briefly is how long to attend workers in a wait that polls at least every 100 ms.
	Briefly = 300 * time.Millisecond
)

// Querier is a pool, a connection or a transaction.
type Querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// Asker sends the demands of one wait to the workers of all processes. Call it after each poll that finds them behind; it
// leaves out needless repeats. It ignores failures, because the next tick serves the waiter too. It is not safe for
// concurrent use.
type Asker struct {
	// DB carries the demands if no store of Epoch runs in this process. A standby or a transaction cannot.
	DB     Querier
	Schema string
	// Epoch is optional.
	Epoch uuid.UUID

	asked []string
	next  time.Time
}

// Reach asks consumers to store a committed position without a pause. Without names, it asks all. It reports whether it
// has sent a demand.
func (a *Asker) Reach(ctx context.Context, position int64, consumers ...string) bool {
	return a.ask(ctx, Demand{Position: position}, repeatAfter, consumers)
}

// Attend makes consumers use [QuickTick] for a time of up to ten seconds. Without names, it asks all. Repeat the call
// within a third of that time.
func (a *Asker) Attend(ctx context.Context, d time.Duration, consumers ...string) {
	a.ask(ctx, Demand{For: d}, d/3, consumers)
}

func (a *Asker) ask(ctx context.Context, d Demand, every time.Duration, consumers []string) bool {
	if time.Now().Before(a.next) && slices.Equal(a.asked, consumers) {
		return false
	}
	a.asked, a.next = slices.Clone(consumers), time.Now().Add(every)
	demands := slices.Repeat([]Demand{d}, max(len(consumers), 1))
	for i, name := range consumers {
		demands[i].Consumer = name
	}
	if boards := running.of(a.Epoch); len(boards) > 0 {
		for _, b := range boards {
			b.publish(demands)
		}
		return true
	}
	return a.DB != nil && !inTransaction(a.DB) && notify(ctx, a.DB, a.Schema, demands) == nil
}

// NeedsStore reports whether no demand is sent, because DB is a transaction and no store of Epoch runs in this process.
func (a *Asker) NeedsStore() bool { return inTransaction(a.DB) && len(running.of(a.Epoch)) == 0 }

// inTransaction reports whether db is known to be a transaction, whose notification would wait for its commit.
func inTransaction(db Querier) bool {
	switch db := db.(type) {
	case *pgx.Conn:
		return db.PgConn().TxStatus() != 'I'
	case *pgxpool.Conn:
		return inTransaction(db.Conn())
	case pgx.Tx:
		return true
	}
	return false
}

// Channel returns the channel that carries the demands on the store in schema.
func Channel(schema string) string {
	return fmt.Sprintf("daybook_demand_%016x", uint64(pgsql.LockKey(cmp.Or(schema, pgsql.DefaultSchema))))
}
