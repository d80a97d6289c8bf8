package appendsql

import (
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// outcomeStatements store the outcome of a command with no write, one write or several.
type outcomeStatements struct{ alone, one, many string }

// Outcome returns the statement and arguments that store an outcome after the append of writes. request is the
// fingerprint of the request. The statement returns the time of the outcome, or no row if the append was rejected.
//
// The check of the append does not work in a savepoint, whose rows have another xmin. With inSavepoint the statement
// omits that check, and the caller must roll back after a rejection.
func (s *Statements) Outcome(claim eventstore.Claim, request []byte, o eventstore.Outcome, writes []eventstore.Write, at *time.Time, inSavepoint bool) (string, []any) {
	n := len(writes)
	streams, versions, events := make([]string, n), make([]int64, n), make([]int32, n)
	for i, w := range writes {
		expected, _ := w.Expected.Exact()
		streams[i], events[i] = w.Stream.String(), int32(len(w.Events))
		versions[i] = int64(expected) + int64(len(w.Events))
	}
	sql := s.outcome.many
	switch {
	case n == 0:
		sql = s.outcome.alone
		for _, read := range o.Streams {
			streams, versions, events = append(streams, read.Stream.String()), append(versions, int64(read.Version)), append(events, 0)
		}
	case inSavepoint:
		sql = s.outcome.alone
	case n == 1:
		sql = s.outcome.one
	}
	return sql, []any{
		claim.Scope, claim.Key, pgtype.UUID{Bytes: claim.Call, Valid: true}, request, int16(o.Kind), o.Code,
		o.Text, o.ContentType, pgsql.NotNull(o.Result), streams, versions, events, at,
	}
}

const (
	// storeOutcomeSQL is the common part of the statements that store an outcome. They run after the key is locked, so
	// they see the outcome of any transaction that held the lock before. Such an outcome aborts the transaction,
	// including its append. A lookup in a separate statement or inside the function would cost more. The table rejects
	// an unknown value of part.
	storeOutcomeSQL = `
INSERT INTO {schema}.outcomes (part, scope, key, call, request, kind, code, reason, content_type, result, streams, versions, events, stored_at)
SELECT (SELECT t.turn % 2 FROM {schema}.outcome_turn t WHERE t.singleton), $1::text, $2::text, $3::uuid, $4::bytea, $5::smallint, $6::text, $7::text,
       $8::text, $9::bytea, $10::text[], $11::bigint[], $12::int[], coalesce($13::timestamptz, clock_timestamp())
 WHERE (SELECT {schema}.refuse_known_key() FROM {schema}.outcomes o WHERE o.scope = $1 AND o.key = $2 LIMIT 1) IS NULL`

	// storeOutcomeAloneSQL stores the outcome of a command without writes.
	storeOutcomeAloneSQL = storeOutcomeSQL + `
RETURNING stored_at`

	// These statements store the outcome only if the preceding append was accepted. $10 to $12 are the streams, their
	// versions after the append, and their event counts. Each stream is locked, so it has a row. The row must have that
	// version and, if events were appended, must have been written by this transaction. The variant for several streams
	// is planned on every call unless a generic plan is forced.
	storeOutcomeOneSQL = storeOutcomeSQL + `
   AND EXISTS (
  SELECT FROM {schema}.streams s
   WHERE s.stream_id = ($10::text[])[1] AND s.version = ($11::bigint[])[1] AND (($12::int[])[1] = 0 OR s.xmin = pg_current_xact_id()::xid))
RETURNING stored_at`

	storeOutcomeManySQL = storeOutcomeSQL + `
   AND NOT EXISTS (
  SELECT FROM unnest($10::text[], $11::bigint[], $12::int[]) AS u(stream_id, version, n)
    LEFT JOIN LATERAL (SELECT x.version, x.xmin FROM {schema}.streams x WHERE x.stream_id = u.stream_id LIMIT 1) s ON true
   WHERE coalesce(s.version <> u.version OR u.n > 0 AND s.xmin <> pg_current_xact_id()::xid, true))
RETURNING stored_at`
)
