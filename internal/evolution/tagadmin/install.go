package tagadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// maxTail is the number of positions that Install may scan while it blocks appends.
const maxTail = 20_000

// declarations is true for the pairs of unique keys, and false for those of tags.
type declarations map[pair]bool

func (d declarations) has(p pair) bool { _, ok := d[p]; return ok }

func (d declarations) sorted() []pair {
	return slices.SortedFunc(maps.Keys(d), func(a, b pair) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Type, b.Type)) })
}

func declaredBy(writers ...Writer) declarations {
	d := declarations{}
	for _, w := range writers {
		for _, t := range tagging.Of(w.Events) {
			for _, rule := range t.Rules {
				for _, stored := range t.Stored {
					d[pair{rule.Name, stored}] = rule.Kind != tagging.Plain
				}
			}
		}
	}
	return d
}

// Declares reports whether the writers have any tag or unique key.
func (a Admin) Declares() bool {
	return slices.ContainsFunc(a.Writers, func(w Writer) bool { return len(tagging.Of(w.Events)) > 0 })
}

// Validate reports writers that contradict each other. It does not use the database.
func (a Admin) Validate() error {
	var errs []error
	all, unique := declaredBy(a.Writers...), map[string]bool{}
	for _, w := range a.Writers {
		own := declaredBy(w)
		for _, p := range all.sorted() {
			if !own.has(p) {
				if w.Events.Contains(p.Type) {
					errs = append(errs, fmt.Errorf("event type %q has %q in only some catalogs: declare it in all, or rename one of the types", p.Type, p.Name))
				}
			} else if was, seen := unique[p.Name]; seen && was != own[p] {
				return fmt.Errorf("%q is both a tag and a unique key: give each its own name", p.Name)
			} else {
				unique[p.Name] = own[p]
			}
		}
	}
	return errors.Join(errs...)
}

// missing returns the declared pairs that are not installed. It refuses a name that has changed its kind.
func (a Admin) missing(ctx context.Context, db pgsql.DB) ([]pair, error) {
	rows, err := a.rows(ctx, db)
	declared := declaredBy(a.Writers...)
	for _, r := range rows {
		for p, unique := range declared {
			if p.Name == r.Name && unique != r.Unique {
				return nil, fmt.Errorf("%q is installed as a %s, but declared as a %s: use a new name", p.Name, kindOf(r.Unique), kindOf(unique))
			}
		}
		delete(declared, r.pair)
	}
	return declared.sorted(), err
}

func kindOf(unique bool) string {
	if unique {
		return "unique key"
	}
	return "tag"
}

// CheckInstalled fails unless all declarations are installed and agree with the stored tags.
func (a Admin) CheckInstalled(ctx context.Context) error {
	if !a.Declares() {
		return nil
	}
	missing, err := a.missing(ctx, a.DB)
	if err != nil {
		return err
	} else if len(missing) > 0 {
		var errs []error
		for _, p := range missing {
			errs = append(errs, fmt.Errorf("%q of event type %q is not installed: call App.Migrate first", p.Name, p.Type))
		}
		return errors.Join(errs...)
	}
	// Only Install looks at the table partitions. A trigger that is disabled on one may never miss an append.
	if lost, err := a.guardLost(ctx, eventlog.HasTriggerSQL(guardName)); err != nil {
		return err
	} else if lost {
		return errors.New("the trigger require_tags on the events table is missing or disabled: call App.Migrate first")
	}
	return a.checkSample(ctx)
}

const guardName = `'require_tags'`

// guardLost reports enforced names without a guard, as after logical replication, which does not copy triggers. guarded
// is the SQL condition that the guard is in place.
func (a Admin) guardLost(ctx context.Context, guarded string) (lost bool, err error) {
	err = a.DB.QueryRow(ctx, a.sql(`
SELECT EXISTS (SELECT FROM {schema}.tagged_types WHERE enforced_after IS NOT NULL) AND NOT `+guarded)).Scan(&lost)
	return lost, err
}

// Install adds the declarations that are missing. It enforces those whose types have no events, which makes them ready.
func (a Admin) Install(ctx context.Context) error {
	if !a.Declares() {
		return nil
	}
	lost, err := a.guardLost(ctx, eventlog.TriggerFiresSQL(guardName))
	if lost {
		err = a.change(ctx, func(tx pgx.Tx) error { return a.guard(ctx, tx, nil) })
	}
	if err != nil {
		return err
	}
	unused, err := a.missing(ctx, a.DB)
	if err == nil {
		err = a.checkSample(ctx)
	}
	if err != nil || len(unused) == 0 {
		return err
	}
	var scanned int64
	for tail := int64(maxTail + 1); tail > maxTail && len(unused) > 0; {
		head, err := a.safeHead(ctx)
		if err != nil {
			return err
		}
		err = bulk.Tx{}.Run(ctx, a.DB, func(tx pgx.Tx) (err error) {
			if _, err := tx.Exec(ctx, `SELECT `+pgsql.SeqScansSQL); err != nil {
				return err
			}
			unused, err = a.withoutEvents(ctx, tx, unused, scanned)
			return err
		})
		if err != nil {
			return err
		}
		tail, scanned = head-scanned, head
	}
	return a.change(ctx, func(tx pgx.Tx) error { return a.insert(ctx, tx, unused, scanned) })
}

// insert adds the missing rows. The types of unused have no events up to the position scanned.
func (a Admin) insert(ctx context.Context, tx pgx.Tx, unused []pair, scanned int64) error {
	missing, err := a.missing(ctx, tx) // another process may have installed some
	if err != nil {
		return err
	}
	declared, b := declaredBy(a.Writers...), &pgx.Batch{}
	for _, p := range missing {
		b.Queue(a.sql(`
INSERT INTO {schema}.tagged_types (name, type, is_unique, history_end, joining)
VALUES ($1, $2, $3, $4, EXISTS (SELECT FROM {schema}.tagged_types WHERE name = $1 AND name || ' ' || type <> ALL ($5)))`),
			p.Name, p.Type, declared[p], scanned, keys(missing))
	}
	if unused = slices.DeleteFunc(missing, func(p pair) bool { return !slices.Contains(unused, p) }); len(unused) > 0 {
		b.Queue(a.sql(`SELECT {schema}.guard_tags('{}')`)) // waits for the writers in flight
	}
	if err := tx.SendBatch(ctx, b).Close(); err != nil || len(unused) == 0 {
		return err
	}
	if unused, err = a.withoutEvents(ctx, tx, unused, scanned); err != nil {
		return err
	}
	if err := a.guard(ctx, tx, unused); err != nil {
		return err
	}
	_, err = tx.Exec(ctx, a.sql(`UPDATE {schema}.tagged_types SET tagged_through = enforced_after WHERE name || ' ' || type = ANY ($1)`), keys(unused))
	return err
}

// withoutEvents returns the pairs whose types have no events after a position.
func (a Admin) withoutEvents(ctx context.Context, tx pgx.Tx, pairs []pair, after int64) ([]pair, error) {
	var types []string
	for _, p := range pairs {
		types = append(types, p.Type)
	}
	sql := `SELECT ARRAY(SELECT DISTINCT e.type FROM ` + eventlog.OfTypesSQL("e.type, e.position", "$1") + ` e WHERE e.position > $2)`
	err := tx.QueryRow(ctx, a.sql(sql), types, after).Scan(&types)
	if err == nil {
		err = eventlog.RequireHistory(ctx, tx, a.Schema, after, eventlog.Unbounded)
	}
	return slices.DeleteFunc(pairs, func(p pair) bool { return slices.Contains(types, p.Type) }), err
}

func (a Admin) safeHead(ctx context.Context) (head int64, err error) {
	err = bulk.Tx{}.Run(ctx, a.DB, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, a.sql(`SELECT coalesce(x.safe, 0) FROM (`+eventlog.SafeHeadSQL+`) x`), 0).Scan(&head)
	})
	return head, eventlog.ExplainMissing(err)
}

// Declarations describes each pair of a name and an event type that the writers declare, in no order.
func (a Admin) Declarations() (all []string) {
	for p := range declaredBy(a.Writers...) {
		all = append(all, "tag "+p.Name+" "+p.Type)
	}
	return all
}
