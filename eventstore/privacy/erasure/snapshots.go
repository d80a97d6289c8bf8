package erasure

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// uncleanedSnapshotsSQL joins each completed erasure e with the snapshots o that may hold its data, and that no App cleans.
const uncleanedSnapshotsSQL = `
  FROM (` + shapecheck.OutsideSnapshotsSQL + `) o JOIN {schema}.erasures e ON e.completed_at > o.since
 WHERE e.events > 0 AND CASE WHEN ` + control.IsRemovalSQL + ` THEN true
                             WHEN ` + control.IsDeletionSQL + ` THEN starts_with(` + control.DeletedStreamSQL + `, o.category || '-')
                             ELSE o.personal END`

// addUncleanedSnapshots adds those snapshots to the statuses of the given subjects.
func (e *Erasures) addUncleanedSnapshots(ctx context.Context, subjects []string, bySubject map[string]*Status) error {
	var subject, category string
	var deletion bool
	rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql(
		"SELECT e.subject, o.category, "+control.IsDeletionSQL+uncleanedSnapshotsSQL+" AND e.subject = ANY ($1) ORDER BY 2"), subjects)
	_, err := pgx.ForEachRow(rows, []any{&subject, &category, &deletion}, func() error {
		bySubject[subject].unchecked = append(bySubject[subject].unchecked, snapshotsFinding(category, deletion))
		return nil
	})
	return err
}

// snapshotFindings reports those snapshots for all completed erasures.
func (e *Erasures) snapshotFindings(ctx context.Context) ([]finding.Finding, error) {
	rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql("SELECT DISTINCT o.category, "+control.IsDeletionSQL+uncleanedSnapshotsSQL+" ORDER BY 1, 2"))
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (finding.Finding, error) {
		var category string
		var deletion bool
		err := row.Scan(&category, &deletion)
		return snapshotsFinding(category, deletion), err
	})
}

// snapshotsFinding is a guess, because the program may have dropped its snapshots since.
func snapshotsFinding(category string, deletion bool) finding.Finding {
	f := finding.Finding{
		Code: "erasure-unchecked", Subject: "snapshots/" + category, Guess: true, Suspicion: true,
		Cause:  fmt.Sprintf("a repository that is not on an App's store keeps snapshots of aggregate %q in a snapshot store of its own", category),
		Remedy: "call its Snapshots().DropAll after each erasure or deletion, or create it on App.Store(); then accept this finding",
	}
	if deletion {
		f.Code = "deletion-unchecked"
	}
	return f
}
