package commandadmin

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

const (
	// maxSearched limits the rows that [Admin.Find] reads from a table without an index on the target.
	maxSearched = 20_000
	maxFound    = 50
)

// Targets selects commands by their target.
type Targets struct {
	// Tenant is empty for all tenants.
	Tenant string
	// IDs are targets as they were sent. An ID also matches after a category: "812" finds "order-812".
	IDs []string
	// Keys are stored forms of those targets, which the index of the queue finds in a backlog of any length.
	Keys []string
}

// Found holds the failed, the unfinished and then the finished commands for some targets.
type Found struct {
	Commands []Command `json:"commands,omitempty"`
	// MoreOpen means that a limit ended the search among failed and unfinished commands. MoreFinished means the same for
	// finished ones.
	MoreOpen     bool `json:"more_open_commands"`
	MoreFinished bool `json:"more_finished_commands"`
}

// Find searches commands by target. It reads a bounded number of rows.
func (a Admin) Find(ctx context.Context, t Targets) (found Found, err error) {
	err = bulk.Tx{ReadOnly: true}.Run(ctx, a.DB.(bulk.DB), func(tx pgx.Tx) error {
		a.DB = tx
		open, err := bulk.Collect(a.query(ctx, findSQL, t.IDs, t.Tenant, t.Keys, maxSearched, maxFound+1), (*Command).scanTargets)
		if err != nil {
			return err
		}
		cutOff, err := pgx.CollectOneRow(a.query(ctx, cutOffSQL, maxSearched), pgx.RowTo[bool])
		if err != nil {
			return err
		}
		finished, err := a.readFinished(ctx, bulk.Query{Args: []any{t.IDs, t.Tenant}, Residual: bulk.Conditions{hasTargetSQL}}, nil, maxFound)
		found.MoreOpen = cutOff || len(open) > maxFound
		found.MoreFinished = finished.Next != ""
		for _, c := range slices.Concat(open[:min(len(open), maxFound)], finished.Commands) {
			if !slices.ContainsFunc(found.Commands, func(other Command) bool { return other.ID == c.ID }) { // it may have been sent again
				found.Commands = append(found.Commands, c)
			}
		}
		return err
	})
	if err != nil {
		return Found{}, fmt.Errorf("search commands: %w", err)
	}
	return found, nil
}

// unreadEndSQL is the position of the outbox row that follows n unread ones, or NULL.
func unreadEndSQL(n string) string {
	return `(SELECT first_position FROM {schema}.outbox WHERE first_position > ` + checkpointSQL + ` ORDER BY first_position OFFSET ` + n + ` LIMIT 1)`
}

var (
	// hasTargetSQL is true if the row m has one of the IDs $1, and the tenant $2.
	hasTargetSQL = `$2::text IN ('', m.tenant) AND ` + tenantsql.HasIDSQL("m.tenant", "m.key", "$1::text[]")

	// findSQL reads $4 rows of each source. It looks up the keys $3 only if the queue is longer.
	findSQL = `
SELECT ` + columnsSQL + `, ` + causeSQL + ` FROM (
  SELECT * FROM ((` + failedSQL + ` ORDER BY position DESC LIMIT $4)
      UNION ALL (` + storedSQL + ` ORDER BY q.position LIMIT $4)
      UNION ALL (` + unreadSQL + ` AND first_position < coalesce(` + unreadEndSQL("$4") + `, 9223372036854775807))) m
   WHERE ` + hasTargetSQL + `
  UNION (SELECT m.* FROM unnest($3::text[]) k(key), LATERAL (` + storedSQL + ` WHERE q.key = k.key ORDER BY q.position LIMIT $5) m
          WHERE (SELECT true FROM {schema}.queued_commands ORDER BY position OFFSET $4 LIMIT 1) LIMIT $5)) m` + joinsSQL + `
 WHERE m.failed_at IS NOT NULL OR o.finished_at IS NULL AND coalesce(s.state, 'sent') = 'sent'
 ORDER BY m.failed_at IS NULL, m.position LIMIT $5`

	cutOffSQL = `
SELECT coalesce((SELECT position FROM {schema}.failed_commands ORDER BY position OFFSET $1 LIMIT 1),
                (SELECT position FROM {schema}.queued_commands ORDER BY position OFFSET $1 LIMIT 1), ` + unreadEndSQL("$1") + `) IS NOT NULL`
)
