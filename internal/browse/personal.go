package browse

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/personal"
	"github.com/daybook-go/daybook/internal/pgsql"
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

// PublicLetters returns those of the dead letters whose errors cannot quote a personal payload. A saga's error can also
// quote its state, and a reply holds the error of a command, so these count as personal if the store has personal data.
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
