package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/bulk"
)

// The outcomes of an instance that has ended. All but the first say why it was compensated.
const (
	OutcomeCompleted = string(flow.OutcomeCompleted)
	// OutcomeRefusal means a business decision: a step was refused, or a saga.Wait reached its deadline.
	OutcomeRefusal = string(flow.OutcomeRefusal)
	// OutcomeFault means that a step failed for good, or gave no answer in time.
	OutcomeFault = string(flow.OutcomeFault)
	// OutcomeCancelled means that an operator or an event of Process.CancelOn cancelled the instance.
	OutcomeCancelled = string(flow.OutcomeCancelled)
	// OutcomeUnknown means that a release without outcomes compensated the instance, or that the cause of a flow is unclear.
	OutcomeUnknown = string(flow.OutcomeUnknown)
)

// outcomeTarget scans the value of [flow.OutcomeSQL].
type outcomeTarget struct{ *Summary }

func (t outcomeTarget) ScanText(stored pgtype.Text) error {
	t.setOutcome(flow.SplitOutcome(stored.String))
	return nil
}

func (s *Summary) setOutcome(outcome flow.Outcome, step string) {
	s.Outcome = string(outcome)
	s.OutcomeStep = step
}

// newestFirst reports whether the filter sorts by time, newest first.
func (f Filter) newestFirst() bool {
	return f.Newest || f.Outcome != "" || !f.Since.IsZero() || !f.Until.IsZero()
}

func (f Filter) validateNewest() error {
	outcomes := []string{OutcomeCompleted, OutcomeRefusal, OutcomeFault, OutcomeCancelled, OutcomeUnknown}
	stateOfOutcome := flow.Compensated
	if f.Outcome == OutcomeCompleted {
		stateOfOutcome = flow.Completed
	}
	return cmp.Or(
		check.That(f.Outcome == "" || slices.Contains(outcomes, f.Outcome), "Filter.Outcome", f.Outcome, "is not a known outcome", "use one of "+strings.Join(outcomes, ", ")),
		check.That(f.Outcome == "" || f.State == "" || f.State == string(stateOfOutcome), "Filter.State", f.State, "excludes the outcome "+f.Outcome, "leave out the state"),
		check.That(f.Until.IsZero() || f.Since.Before(f.Until), "Filter.Until", f.Until.Format(time.RFC3339), "is not after the start of the period", "give a later time"),
		check.That(!f.newestFirst() || !f.byProblem(), "Filter", f.String(), "selects by problem and also by time or outcome", "use only one of them"))
}

// ownBound returns the key below which a list continues after key. A page can end at an instance of another tenant, whose
// key the cursor must not reveal. The result skips no instance of the filter's tenant.
func (f Filter) ownBound(key string) string {
	switch first, end := tenancy.Range(f.Tenant); {
	case tenancy.Owns(f.Tenant, key):
		return key
	case key < first:
		return ""
	default:
		return end
	}
}

// newestSQL returns the statement and the arguments for a page in the order [byTime]. It merges the index of ended instances
// with that of each unfinished state. The indexes lack the tenant and the outcome, so those are tested row by row.
func (f Filter) newestSQL(now pgtype.Timestamptz, after *listCursor) (string, []any) {
	q := &bulk.Query{Order: "s.at DESC, s.key DESC, s.run DESC"}
	q.Seek(true, "s.saga = %s", f.Saga)
	q.Seek(!f.Since.IsZero(), "{at} >= %s::timestamptz", f.Since)
	q.Seek(!f.Until.IsZero(), "{at} < %s::timestamptz", f.Until)
	q.Seek(f.Older > 0, "{at}"+olderSQL, now, f.Older)
	if after != nil {
		q.Seek(true, "{at} <= %[1]s::timestamptz AND ({at}, s.key, s.run) < (%[1]s::timestamptz, %[2]s, %[3]s::int)", after.At, after.Key, after.Run)
	}
	first, end := tenancy.Range(f.Tenant)
	q.Filter(f.Tenant != "", "s.key >= %s AND s.key < %s", first, end)
	q.Filter(flow.State(f.State).Over(), "s.state = %s", f.State)
	q.Filter(f.Outcome != "", "split_part("+flow.OutcomeSQL+", ' ', 1) = %s", f.Outcome)

	scanned := f.Limit + 1
	if len(q.Residual) > 0 {
		scanned = bulk.MaxScanned
	}
	var parts []string
	add := func(by index, where string) {
		part := fmt.Sprintf(newestPartSQL, by.where, where, q.Indexed, scanned)
		parts = append(parts, strings.ReplaceAll(part, "{at}", by.column))
	}
	if f.State == "" || flow.State(f.State).Over() {
		add(byEnding, "true")
	}
	for _, state := range []flow.State{flow.Running, flow.Compensating} {
		if f.State == string(state) || f.State == "" && f.Outcome == "" {
			add(byChange, "s.state = '"+string(state)+"'")
		}
	}
	q.Indexed = nil
	sql := q.PageSQL(summaryColumns, "("+strings.Join(parts, " UNION ALL ")+") s", f.Limit)
	return sql, q.Args
}

const newestPartSQL = `(
  SELECT {at} AS at, s.saga, s.key, s.run, s.version, s.kind, s.state, s.stuck, s.stuck_step, s.stuck_text, s.stuck_since, s.paused_at, s.awaits,
         s.started_at, s.changed_at, s.ended_at, s.progress
    FROM {schema}.sagas s WHERE %s AND %s AND %s ORDER BY {at} DESC, s.key DESC, s.run DESC LIMIT %d)`
