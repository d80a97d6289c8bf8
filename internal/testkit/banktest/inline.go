package banktest

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// Veto is a way in which the inline view refuses an event.
type Veto int

// The vetoes.
const (
	NoVeto Veto = iota
	ByFold
	ByConstraint // needs [Journal.Constrain]
)

const vetoText = "banktest_veto"

// tally is a row of the inline view. The sum of the positions shows any event that is missing, repeated or rolled back.
type tally struct {
	Events, Positions int64
	Vetoed            bool
}

// tallies has a row for each account. The row "all" makes appends to different accounts wait for each other.
var tallies = projection.View[string, tally]{Name: "tallies", Version: 1, Inline: true, Events: events, Folds: []projection.Fold[string, tally]{
	projection.OnEach(
		func(e projection.Event[moved]) []string { return []string{e.Stream.String(), "all"} },
		func(_ string, t tally, e projection.Event[moved]) tally {
			if e.Payload.Veto == ByFold {
				panic(vetoText)
			}
			// The next order clears Vetoed, so the constraint must see the row after each order.
			return tally{t.Events + 1, t.Positions + e.Position.Ordinal(), e.Payload.Veto == ByConstraint}
		}),
}}

// Inline registers the inline view, and returns b.
func (b *Bank) Inline() *Bank {
	b.App.Project(tallies)
	return b
}

// StartInline is [Start] for a bank with the inline view. The view then refuses some of the journal's random orders, and
// the audit checks its rows.
func (j *Journal) StartInline(t *testing.T, pool *pgxpool.Pool, choices ...func(*daybook.Config)) *Bank {
	t.Helper()
	b := New(pool, choices...).Inline()
	t.Cleanup(b.App.Close)
	apptest.Start(t, b.App)
	j.vetoes.CompareAndSwap(0, int64(ByFold))
	return b
}

// EachVariant runs a test in parallel on default Apps, and on Apps with the inline view.
func EachVariant(t *testing.T, test func(t *testing.T, j *Journal, start Starter)) {
	t.Run("default", func(t *testing.T) {
		t.Parallel()
		test(t, new(Journal), Start)
	})
	t.Run("inline", func(t *testing.T) {
		t.Parallel()
		j := new(Journal)
		test(t, j, j.StartInline)
	})
}

// Starter is [Start] or [Journal.StartInline].
type Starter func(t *testing.T, pool *pgxpool.Pool, choices ...func(*daybook.Config)) *Bank

// HasInlineView reports whether [Journal.StartInline] was called.
func (j *Journal) HasInlineView() bool { return j.vetoes.Load() > 0 }

// Constrain adds a constraint to the inline view, if there is one. It refuses some of the later random orders.
func (j *Journal) Constrain(t *testing.T, pool *pgxpool.Pool) {
	t.Helper()
	if j.HasInlineView() {
		livetest.Exec(t, pool, "ALTER TABLE readmodels.tallies_v1 ADD CONSTRAINT "+vetoText+" CHECK (NOT vetoed)")
		j.vetoes.Store(int64(ByConstraint))
	}
}

// AwaitVeto waits until the inline view, if there is one, has refused an order.
func (j *Journal) AwaitVeto(t *testing.T) {
	t.Helper()
	livetest.Eventually(t, "the inline view refuses an order", func() bool {
		j.mu.Lock()
		defer j.mu.Unlock()
		return !j.HasInlineView() || slices.ContainsFunc(j.calls, func(c call) bool { return c.Answer.Verdict == Vetoed })
	})
}

func (o Order) isVetoed() bool {
	return slices.ContainsFunc(o.Moves, func(m Move) bool { return m.Veto != NoVeto })
}

func isVeto(err error) bool { return strings.Contains(err.Error(), vetoText) }

// checkView compares the view with the log in one snapshot.
func (a *audit) checkView(ctx context.Context, pool *pgxpool.Pool) error {
	var wrong []string
	err := pool.QueryRow(ctx, `
SELECT array_agg(format('%s, want %s', v, e))
  FROM readmodels.tallies_v1 v
  FULL JOIN (SELECT coalesce(stream_id, 'all') AS key, count(*) AS events, sum(position) AS positions
               FROM daybook.events WHERE type = $1 GROUP BY ROLLUP (stream_id)) e ON e.key = v.key
 WHERE (v.events, v.positions) IS DISTINCT FROM (e.events, e.positions)`, movedType).Scan(&wrong)
	for _, row := range wrong {
		a.fault("the inline view has %s", row)
	}
	return err
}
