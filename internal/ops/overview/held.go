package overview

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// heldCommit is a commit before which a projection waits, with the dead letter that is the cause.
type heldCommit struct {
	Tenant       string // empty if the whole projection waits
	Commit       int64
	Letter       uuid.UUID
	Position     int64
	Type, Stream string
	Parked       bool
	Since        time.Time
}

var heldCommitsSQL = `
SELECT coalesce(h.tenant, ''), h.holds_from, l.letter, l.position, l.type, l.stream_id, l.state = 'parked', h.since
  FROM (` + parking.HoldersSQL("$1", "$2") + `) h
  JOIN (` + parking.OpenSQL + `) l ON l.consumer = $1 AND l.version = $2 AND l.topic = '' AND l.sequence = h.sequence
 ORDER BY h.tenant NULLS FIRST, h.holds_from`

func (r *reader) readHeldCommits(ctx context.Context, name string, version int) ([]heldCommit, error) {
	return pgx.CollectRows(r.query(ctx, heldCommitsSQL, name, version), pgx.RowToStructByPos[heldCommit])
}

// checkHeldCommits is critical only if an operator must act, and readers of all tenants are affected.
func (r *Reading) checkHeldCommits(c Consumer) {
	for n, h := range c.held[:min(len(c.held), maxTenantsNamed)] {
		about, who := c.problem(r.age(h.Since)), ""
		about.Subject.Tenant = h.Tenant
		about.Detail = "stream " + h.Stream
		if h.Tenant != "" {
			who = " of tenant " + h.Tenant
		}
		summary := fmt.Sprintf("%s waits before the commit%s at position %d, because it has failed on the event of type %s at position %d.",
			c.title(), who, h.Commit, safetext.Shorten(h.Type, 80), h.Position)
		if more := len(c.held) - maxTenantsNamed; more > 0 && n == maxTenantsNamed-1 {
			summary += " It also waits for " + count(more, "more tenant") + "."
		}
		r.report(about, escalate(h.Parked && h.Tenant == "" && c.serving(), Warning, Critical), DeadLetters, summary,
			fmt.Sprintf("See the error with %s, fix it, then run %s.%s",
				suggest("daybook deadletter show %s", h.Letter), suggest("daybook deadletter redrive %s", h.Letter), c.retriesNeed()))
	}
}
