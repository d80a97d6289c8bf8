package browse

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// The only index of outcomes begins with the scope of the idempotency key. A search reads the end of each of the two
// table partitions, which grow only there. If they are larger, it also looks its keys up in one scope after another.
const (
	maxOutcomePages = 2048 // 16 MiB, or about 70,000 outcomes
	maxScopes       = 5000
)

// Request is the stored outcome of a command with an idempotency key.
type Request struct {
	Key    string `json:"key"`
	Scope  string `json:"scope"`
	Tenant string `json:"tenant,omitempty"`
	// State is "done", "refused" or "expired".
	State string `json:"state"`
	Code  string `json:"code,omitempty"`
	// Reason can quote the payload.
	Reason  string    `json:"reason,omitempty"`
	Streams []string  `json:"streams"`
	At      time.Time `json:"at"`
}

// addRequests adds the refusals that name one of the streams, and the outcomes with one of the idempotency keys.
func (r Reader) addRequests(ctx context.Context, o *Overview, streams, keys []string) error {
	pages, err := pgx.CollectOneRow(r.query(ctx, outcomePagesSQL), pgx.RowTo[[]int64])
	if err != nil {
		return wrap("the size of the outcomes", err)
	}
	from := func(part int) string { return fmt.Sprintf("(%d,0)", max(pages[part]-maxOutcomePages, 0)) }
	var scopes []string
	if max(pages[0], pages[1]) > maxOutcomePages {
		o.addGap("Only the newest requests were searched for the refusals of a stream. Search for the idempotency key of an older one.")
		if len(keys) > 0 {
			if scopes, err = pgx.CollectRows(r.query(ctx, scopesSQL, o.Scope.Tenant, maxScopes+1), pgx.RowTo[string]); err != nil {
				return wrap("the scopes of idempotency keys", err)
			}
		}
	}
	if len(scopes) > maxScopes {
		o.addGap("An older idempotency key was looked up only in the first %d scopes, which are usually callers.", maxScopes)
	}
	o.Requests, err = collect[Request]("requests", r.query(ctx, requestsSQL, from(0), from(1), streams, keys, scopes, o.Scope.Tenant, maxMatches+1))
	if len(o.Requests) > maxMatches {
		o.Requests = o.Requests[:maxMatches]
		o.addGap("Only the newest %d requests are listed.", maxMatches)
	}
	return err
}

const (
	outcomePagesSQL = `
SELECT ARRAY[pg_relation_size('{schema}.outcomes_0') / b, pg_relation_size('{schema}.outcomes_1') / b]
  FROM CAST(current_setting('block_size') AS bigint) b`

	outcomesSQL = `SELECT key, scope, kind, code, reason, streams, stored_at FROM {schema}.outcomes`
)

var (
	inTenantSQL = `($1::text = '' OR ` + tenantsql.InRangeSQL("$1", "scope") + `)`

	scopesSQL = `
WITH RECURSIVE s AS (
  (SELECT scope FROM {schema}.outcomes WHERE ` + inTenantSQL + ` ORDER BY scope LIMIT 1)
  UNION ALL
  SELECT n.* FROM s, LATERAL (SELECT scope FROM {schema}.outcomes WHERE scope > s.scope AND ` + inTenantSQL + ` ORDER BY scope LIMIT 1) n)
SELECT scope FROM s LIMIT $2`

	// In requestsSQL, the code of a success is left out because it is a consistency token.
	requestsSQL = `
SELECT key, scope, t.tenant, (ARRAY['done', 'refused', 'expired'])[kind + 1], CASE WHEN kind = 0 THEN '' ELSE code END, reason, streams, stored_at
  FROM (SELECT * FROM (` + outcomesSQL + ` WHERE part = 0 AND ctid >= $1::tid UNION ALL ` + outcomesSQL + ` WHERE part = 1 AND ctid >= $2::tid) o
         WHERE key = ANY ($4::text[]) OR kind = 1 AND EXISTS (SELECT FROM unnest(streams) s WHERE s = ANY ($3::text[]))
        UNION
        SELECT o.* FROM unnest($5::text[]) s(scope), LATERAL (` + outcomesSQL + ` WHERE scope = s.scope AND key = ANY ($4::text[]) OFFSET 0) o) o,
       LATERAL (SELECT CASE WHEN ` + tenantsql.HasTenantsSQL + ` THEN ` + tenantsql.OwnerSQL("scope") + ` ELSE '' END) t(tenant)
 WHERE $6::text IN ('', t.tenant) ORDER BY stored_at DESC LIMIT $7`
)
