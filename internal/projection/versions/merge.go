package versions

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/rowswap"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// merge makes a view's table equal to its shadow, and writes only the rows that differ. Unlike a rename, this blocks no
// reader and preserves the table's indexes, grants, dependents and older snapshots. It returns the number of those rows.
func merge(ctx context.Context, tx pgx.Tx, live, shadow Build) (changed int64, _ error) {
	to, from := pgsql.Quote(live.Home, live.Storage()), pgsql.Quote(shadow.Home, shadow.Storage())
	var columns, keys []string
	if err := tx.QueryRow(ctx, `
SELECT array_agg(quote_ident(a.attname)), array_agg(quote_ident(a.attname)) FILTER (WHERE a.attnum = ANY (i.indkey))
  FROM pg_attribute a JOIN pg_index i ON i.indrelid = a.attrelid AND i.indisprimary
 WHERE a.attrelid = $1::text::regclass AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''`, from).Scan(&columns, &keys); err != nil {
		return 0, err
	}
	list := func(alias string, names []string) string { return alias + strings.Join(names, ", "+alias) }
	sameKey := "(" + list("l.", keys) + ") = (" + list("s.", keys) + ")"
	// The shadow's table is dropped after the merge. Lock it first, so that a long merge is not wasted on a lock
	// timeout at the end.
	deleted, err := tx.Exec(ctx, fmt.Sprintf("LOCK TABLE %[2]s; DELETE FROM %[1]s l WHERE NOT EXISTS (SELECT FROM %[2]s s WHERE %[3]s)", to, from, sameKey))
	if err != nil {
		return 0, err
	}
	differs := fmt.Sprintf("ROW(%s)::record *<> ROW(%s)::record", list("l.", columns), list("s.", columns))
	update := fmt.Sprintf("UPDATE %s l SET (%s) = ROW(%s) FROM %s s WHERE %s AND %s", to, list("", columns), list("s.", columns), from, sameKey, differs)
	insert := fmt.Sprintf("INSERT INTO %[1]s (%s) SELECT %s FROM %s s WHERE NOT EXISTS (SELECT FROM %[1]s l WHERE %[5]s)",
		to, list("", columns), list("s.", columns), from, sameKey)
	err = pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error {
		updated, err := savepoint.Exec(ctx, update)
		if err != nil {
			return err
		}
		inserted, err := savepoint.Exec(ctx, insert)
		changed = updated.RowsAffected() + inserted.RowsAffected()
		return err
	})
	if rowswap.IsConflict(err) {
		count := fmt.Sprintf("SELECT count(*) FROM %s s LEFT JOIN %s l ON %s WHERE %s", from, to, sameKey, differs)
		if err := tx.QueryRow(ctx, count).Scan(&changed); err != nil {
			return 0, err
		}
		_, err = tx.Exec(ctx, rowswap.Write{Store: live.Store, Table: to, Source: from, Keys: keys, Columns: columns, Plain: update + "; " + insert}.SQL())
	}
	return changed + deleted.RowsAffected(), err
}

// isAhead reports whether the shadow of an asynchronous view has applied events beyond the checkpoint of that view.
func isAhead(ctx context.Context, tx pgx.Tx, shadow Build, live registry.Cut) (bool, error) {
	if shadow.IsInline() || !shadow.IsView() {
		return false, nil
	}
	cut, err := registry.ReadCut(ctx, tx, shadow.Ref)
	return err == nil && !live.Covers(cut), err
}

// logMerge reports the rows that a rebuild has changed. An inline view gets a warning, because its rows can change although
// its events and its code are the same.
func (s *Switcher) logMerge(b Build, changed int64, ahead bool) {
	if changed == 0 {
		return
	}
	logger := cmp.Or(s.Logger, slog.Default()).With("consumer", b.Name, "version", b.Version, "rows", changed)
	if ahead {
		logger.Info("projection: the rebuild has brought rows up to date; their number includes those of events that the view had yet to apply")
		return
	}
	if !b.IsInline() {
		logger.Info("projection: the rebuild has changed rows")
		return
	}
	logger.Warn("projection: the rebuild has changed rows; unless an erasure, a deletion or a correction explains that, "+
		"the inline view depends on the order of concurrent appends",
		"remedy", "let the fold order the events by their Position, or decide the order in an aggregate")
}
