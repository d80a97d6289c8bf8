package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/bulk"
)

// Selection names the instances for an [Operator]. The zero value is invalid.
type Selection struct {
	saga   string
	keys   []string
	filter *Filter
	// repairs is set for an action that resolves a problem, and so prefers the run of a key that is stuck.
	repairs bool
}

// Of selects instances by key. For each key it selects the unfinished run, or the latest if all have ended. If a
// reopened run is unfinished too, a retry, answer, mark or skip prefers the one that is stuck.
func Of(saga string, keys ...string) Selection { return Selection{saga: saga, keys: keys} }

// Matching selects the unfinished instances that match f. The filter must set more than Saga. After and Limit are
// ignored.
//
// Here, Filter.Stuck covers only the instances that a manager has marked as stuck. [List] finds more, such as those
// with overdue timers, but they need a running process rather than an action. Select them with [Of].
func Matching(f Filter) Selection {
	f.After, f.Limit = "", 0
	return Selection{saga: f.Saga, filter: &f}
}

// String describes the selection.
func (s Selection) String() string {
	if s.filter != nil {
		return s.filter.String()
	}
	keys, more := s.keys, ""
	if len(keys) > 10 {
		keys, more = keys[:10], fmt.Sprintf(" and %d more", len(keys)-10)
	}
	return fmt.Sprintf("saga %q, %s%s", s.saga, quoteList(keys), more)
}

func (s Selection) validate() error {
	switch f := s.filter; {
	case f == nil && len(s.keys) == 0:
		return check.Invalid("Selection", "", "selects nothing", "use Of or Matching")
	case f == nil:
		return checkNames(s.saga, s.keys...)
	case *f == Filter{Saga: f.Saga, Tenant: f.Tenant}:
		return check.Invalid("Selection", f.String(), "selects every instance", "set Stuck, Reason, State or Older")
	case f.newestFirst():
		return check.Invalid("Selection", f.String(), "selects by time or outcome", "use Older, or select the keys that List returns")
	case flow.State(f.State).Over():
		return check.Invalid("Selection", f.String(), "selects instances that have ended", `use the state "running" or "compensating"`)
	case slices.Contains([]string{ReasonTimerOverdue, ReasonOutboxBlocked, ReasonRetrying}, f.Reason):
		return check.Invalid("Filter.Reason", f.Reason, "is not stored with instances", "select them by key, or use one of "+strings.Join(storedReasons, ", "))
	}
	return s.filter.validate()
}

// Preview describes the instances that a selection matches now.
type Preview struct {
	Saga string `json:"saga"`
	// Instances counts all matches. A plan would omit those that have ended (Over) or are in a running plan (Planned).
	Instances int `json:"instances"`
	Over      int `json:"over"`
	Planned   int `json:"planned"`
	// Examples are the first ten matches.
	Examples []Summary `json:"examples"`
}

// LeftOut describes the instances that a plan would omit, such as "1 instance has ended, 2 are in plans that are
// running". It returns "" if there are none.
func (p Preview) LeftOut() string {
	text := ""
	switch {
	case p.Over == 1:
		text = "1 instance has ended"
	case p.Over > 1:
		text = fmt.Sprintf("%d instances have ended", p.Over)
	}
	switch {
	case p.Planned == 0:
		return text
	case text != "":
		text += fmt.Sprintf(", %d ", p.Planned)
	default:
		text = formatCount(p.Planned, "instance") + " "
	}
	if p.Planned == 1 {
		return text + "is in a plan that is running"
	}
	return text + "are in plans that are running"
}

// Preview evaluates a selection and changes nothing. It needs neither Actor nor Reason. An unknown key is a
// [*NoInstanceError]; a filter without matches is [ErrNoInstance].
func (o Operator) Preview(ctx context.Context, s Selection) (Preview, error) {
	if err := s.validate(); err != nil {
		return Preview{}, err
	}
	e := o.settings()
	return read(ctx, o.DB, &e, "preview", func(tx pgx.Tx) (Preview, error) {
		s, err := e.stored(s)
		if err != nil {
			return Preview{}, err
		}
		p, keys, runs, err := e.match(ctx, tx, s, "nth <= 10")
		if err != nil {
			return p, err
		}
		rows, _ := tx.Query(ctx, e.sql(examplesSQL), s.saga, keys, runs)
		p.Examples, err = bulk.Collect(rows, (*Summary).targets)
		e.shorten(p.Examples)
		return p, err
	})
}

// match counts the selected instances, and returns the keys and runs of those that satisfy the SQL condition keep. It
// fails for an unknown key or an empty selection.
func (o settings) match(ctx context.Context, tx pgx.Tx, s Selection, keep string) (p Preview, keys []string, runs []int, err error) {
	p.Saga = s.saga
	if err := o.requireKeys(ctx, tx, s); err != nil {
		return p, nil, nil, err
	}
	sql, args := s.matchSQL(keep)
	err = tx.QueryRow(ctx, o.sql(sql), args...).Scan(&p.Instances, &p.Over, &p.Planned, &keys, &runs)
	if err == nil && p.Instances == 0 {
		err = fmt.Errorf("%w: none of %s", ErrNoInstance, s)
	}
	return p, keys, runs, err
}

// requireKeys fails for the first selected key that has no instance.
func (o settings) requireKeys(ctx context.Context, tx pgx.Tx, s Selection) error {
	rows, _ := tx.Query(ctx, o.sql(unknownKeySQL), s.saga, s.keys)
	missing, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(missing) == 0 {
		return err
	}
	r, err := o.inspect(ctx, tx, s.saga)
	if err != nil {
		return err
	}
	return r.notFound(ctx, missing[0])
}

const unknownKeySQL = `
SELECT k.key FROM unnest($2::text[]) WITH ORDINALITY AS k(key, nth)
 WHERE NOT EXISTS (SELECT FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = k.key) ORDER BY k.nth LIMIT 1`

// matchSQL builds the query of [settings.match]. The condition keep can use three columns: nth (the instance's place in
// the selection), over (it has ended) and planned (it is pending in a running plan).
func (s Selection) matchSQL(keep string) (string, []any) {
	q, from := &bulk.Query{}, ""
	if s.filter == nil {
		from = q.Bind(`
  SELECT s.key, s.run, s.ended_at, k.nth FROM unnest(%s::text[]) WITH ORDINALITY AS k(key, nth), LATERAL (
    SELECT x.key, x.run, x.ended_at FROM {schema}.sagas x WHERE x.saga = %s AND x.key = k.key
     ORDER BY (x.ended_at IS NULL) DESC, (%s::boolean AND x.stuck <> '') DESC, x.run DESC LIMIT 1) s
   ORDER BY k.nth`, slices.Compact(slices.Sorted(slices.Values(s.keys))), s.saga, s.repairs)
	} else {
		q = s.filter.query(pgtype.Timestamptz{})
		from = fmt.Sprintf(`
  SELECT s.key, s.run, s.ended_at, row_number() OVER (ORDER BY %[3]s) AS nth FROM {schema}.sagas s
   WHERE %[1]s AND %[2]s AND s.ended_at IS NULL ORDER BY %[3]s`, q.Indexed, q.Residual, q.Order)
	}
	saga := q.Bind("%s", s.saga)
	return fmt.Sprintf(`
WITH k AS MATERIALIZED (%s LIMIT %d),
m AS MATERIALIZED (
  SELECT k.key, k.run, k.nth, k.ended_at IS NOT NULL AS over,
         EXISTS (SELECT FROM {schema}.saga_plan_items i JOIN {schema}.saga_plans p ON p.plan = i.plan
                  WHERE i.key = k.key AND i.run = k.run AND i.state = 'open' AND p.saga = %s AND p.state = 'running') AS planned
    FROM k)
SELECT count(*), count(*) FILTER (WHERE over), count(*) FILTER (WHERE planned AND NOT over),
       array_agg(key ORDER BY nth) FILTER (WHERE %[4]s), array_agg(run ORDER BY nth) FILTER (WHERE %[4]s) FROM m`, from, maxPlanItems+1, saga, keep), q.Args
}

const examplesSQL = `
SELECT ` + summaryColumns + `
  FROM unnest($2::text[], $3::int[]) WITH ORDINALITY AS u(key, run, nth)
  JOIN {schema}.sagas s ON s.saga = $1 AND s.key = u.key AND s.run = u.run ORDER BY u.nth`
