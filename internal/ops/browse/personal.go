package browse

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/outbox/commands"
)

// HasPersonalData reports whether the store has ever encrypted a personal value.
func (r Reader) HasPersonalData(ctx context.Context) (bool, error) {
	found, err := pgx.CollectOneRow(r.query(ctx, `SELECT EXISTS (SELECT FROM {schema}.subject_keys WHERE had_key)`), pgx.RowTo[bool])
	if pgsql.IsMissing(err) {
		return false, nil
	}
	return found, wrap("the subjects", err)
}

// PublicLetters reports, by ID, which dead letters have errors that cannot quote a personal payload. A saga's error can
// also quote its state, and a reply holds the error of a command. Both therefore count as personal if the store has
// personal data.
func (r Reader) PublicLetters(ctx context.Context, ids []string, hasPersonalData bool) (map[string]bool, error) {
	var id, consumer, messageType string
	var header []byte
	public := map[string]bool{}
	rows := r.query(ctx, `SELECT letter::text, consumer, type, substr(data, 1, 64) FROM {schema}.letters WHERE letter = ANY ($1::text[]::uuid[])`, ids)
	_, err := pgx.ForEachRow(rows, []any{&id, &consumer, &messageType, &header}, func() error {
		indirect := strings.HasPrefix(consumer, "saga-") || messageType == commands.ReplyType
		public[id] = !personal.IsEnvelope(header) && !(indirect && hasPersonalData)
		return nil
	})
	return public, wrap("dead letters", err)
}

// IsPersonalSaga reports whether a run of an instance has personal data in its state, its commands or an input. The
// start event does not count, because an error about it is a dead letter.
func (r Reader) IsPersonalSaga(ctx context.Context, saga, key string) (bool, error) {
	found, err := pgx.CollectOneRow(r.query(ctx, `
SELECT EXISTS (SELECT FROM (
  SELECT data FROM {schema}.sagas WHERE saga = $1 AND key = $2
  UNION ALL SELECT data FROM {schema}.saga_commands WHERE saga = $1 AND key = $2
  UNION ALL SELECT body FROM {schema}.saga_inputs WHERE saga = $1 AND key = $2
  UNION ALL SELECT (SELECT e.data FROM {schema}.events e WHERE e.position = h.position LIMIT 1)
    FROM {schema}.saga_history h JOIN {schema}.sagas s USING (saga, key, run)
   WHERE h.saga = $1 AND h.key = $2 AND h.event <> s.started_by
) payloads WHERE position('\301DBPRIV'::bytea IN data) > 0)`, saga, key), pgx.RowTo[bool])
	return found, wrap("the saga's payloads", err)
}
