package erasure

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/versions"
)

// addIdleCallbacks adds the projections whose OnForget has done nothing to the statuses of the given subjects.
func (e *Erasures) addIdleCallbacks(ctx context.Context, subjects []string, bySubject map[string]*Status) error {
	var subject string
	var ref registry.Ref
	rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql(
		"SELECT subject, v.consumer, max(v.version)"+versions.IdleCallbacksSQL+" AND subject = ANY ($1) GROUP BY 1, 2 ORDER BY 2"), subjects)
	_, err := pgx.ForEachRow(rows, []any{&subject, &ref.Name, &ref.Version}, func() error {
		bySubject[subject].unchecked = append(bySubject[subject].unchecked, idleCallbackFinding(ref))
		return nil
	})
	return err
}

// callbackFindings reports those projections for all completed erasures.
func (e *Erasures) callbackFindings(ctx context.Context) ([]finding.Finding, error) {
	rows, _ := pgsql.Maintenance(e.pool).Query(ctx, e.sql("SELECT v.consumer, max(v.version)"+versions.IdleCallbacksSQL+" GROUP BY 1 ORDER BY 1"))
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (finding.Finding, error) {
		var ref registry.Ref
		err := row.Scan(&ref.Name, &ref.Version)
		return idleCallbackFinding(ref), err
	})
}

// idleCallbackFinding is a guess, because the handlers may store none of the values that they see.
func idleCallbackFinding(ref registry.Ref) finding.Finding {
	return finding.Finding{
		Code: "erasure-unchecked", Subject: "onforget/" + ref.Name, Guess: true, Suspicion: true,
		Cause: fmt.Sprintf("OnForget of projection %s has run no statement for a subject, although its handlers may have seen personal values", ref),
		Remedy: "if its tables had none to remove, accept this finding; otherwise correct OnForget, raise Version, " +
			"delete the values from any table that is not in Tables, and then run `" +
			safetext.Command("daybook projection drop %s %d", ref.Name, ref.Version) + "`",
	}
}
