package erasure

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/versions"
)

// tagsDigestSQL computes a hash of the personal fields that the store's applications have recorded.
const tagsDigestSQL = `(
  SELECT left(encode(sha256(convert_to(coalesce(string_agg(scope, ' ' ORDER BY scope), ''), 'UTF8')), 'hex'), 32)
    FROM {schema}.shapes WHERE scope LIKE 'personal %')`

// outdatedSQL is true for a completed erasure that might find more values if it ran again.
const outdatedSQL = "(completed_at IS NOT NULL AND checked_tags IS DISTINCT FROM " + tagsDigestSQL + ")"

// reopen makes an outdated erasure pending again.
func (e *Erasures) reopen(ctx context.Context, tx pgx.Tx, subject string) error {
	if granted, err := e.hasCurrentGrants(ctx, tx); err != nil || !granted { // with old grants, it would complete as outdated again
		return err
	}
	tag, err := tx.Exec(ctx, e.sql(`
UPDATE {schema}.erasures SET phase = 'keys', leases_end = NULL, completed_at = NULL, first_completed_at = coalesce(first_completed_at, completed_at),
       projections = '{}', readers = '{}', not_erased = '{}', outside = NULL, scanned_tags = NULL, checked_tags = NULL
 WHERE subject = $1 AND `+outdatedSQL), subject)
	if err != nil || tag.RowsAffected() == 0 {
		return err
	}
	return versions.Unmark(ctx, tx, e.schema, subject)
}

// outdatedFinding returns the finding for outdated erasures. which names them at the start of the message.
func outdatedFinding(which string) finding.Finding {
	return finding.Finding{
		Code: "erasure-outdated", Cause: which + " ran before the personal tags changed, or with the code or grants of an earlier release, so copies may remain",
		Remedy: "forget the subject again, or all of them with `daybook erasure export | daybook erasure import -`; " +
			"a restricted role needs the current `daybook grants`",
	}
}
