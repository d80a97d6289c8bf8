package browse

import (
	"context"
	"encoding/json"

	"github.com/jackc/pgx/v5"
)

// SagaData is the part of a saga instance that its explanation omits.
type SagaData struct {
	State json.RawMessage // nil with HidePayloads
	// Streams holds the stream of the start event, and the existing streams that its latest 100 commands address.
	Streams []string
}

// SagaData reads one run of an instance. The result is zero if there is none.
func (r Reader) SagaData(ctx context.Context, saga, key string, run int) (d SagaData, err error) {
	var codec string
	var state []byte
	_, err = pgx.ForEachRow(r.query(ctx, `
SELECT s.content_type, s.data, ARRAY(
         SELECT t.stream_id FROM {schema}.streams t WHERE t.stream_id = ANY (ARRAY(
           SELECT e.stream_id FROM {schema}.events e WHERE e.position = s.began
           UNION ALL
           (SELECT c.target COLLATE "C" FROM {schema}.saga_commands c WHERE c.saga = $1 AND c.key = $2 AND c.run = $3 ORDER BY c.sent_at DESC LIMIT 100)))
          ORDER BY 1)
  FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = $2 AND s.run = $3`, saga, key, run), []any{&codec, &state, &d.Streams}, func() error {
		if !r.HidePayloads {
			d.State = PayloadJSON(codec, state)
		}
		return nil
	})
	return d, wrap("the saga's state", err)
}
