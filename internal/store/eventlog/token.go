package eventlog

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// tokenSpan limits [Reader.OfToken]: the positions in which it looks for the streams of a mark, and the events of each.
const tokenSpan = 10_000

var errVagueToken = errors.New("the token's events are too many, or cannot be found")

// OfToken yields, in pages, the events that the streams of a token had at its positions. A token has only hashes of its
// streams, so the sequence ends with an error unless all are found near those positions.
func (r Reader) OfToken(ctx context.Context, token eventstore.Token) iter.Seq2[[]eventstore.RecordedEvent, error] {
	return func(yield func([]eventstore.RecordedEvent, error) bool) {
		versions := map[string]int64{}
		for _, m := range token.Marks() {
			if err := r.findStreams(ctx, token.Epoch(), m, versions); err != nil {
				yield(nil, err)
				return
			}
		}
		for stream, through := range versions {
			for after := int64(0); after < through; {
				events, err := r.OfStream(ctx, stream, after, through)
				after += int64(len(events))
				if !yield(events, err) || err != nil {
					return
				}
			}
		}
	}
}

// findStreams adds the streams of m to versions, each with its version at that position.
func (r Reader) findStreams(ctx context.Context, epoch uuid.UUID, m eventstore.Mark, versions map[string]int64) error {
	found := map[uint32]bool{}
	var stream string
	var version int64
	rows, _ := r.DB.Query(ctx, pgsql.Expand(`
SELECT e.stream_id, max(e.version) FROM `+RangeSQL("e.stream_id, e.version, e.partition", "$1", "$2")+` e
 WHERE e.partition = $3 AND `+EpochSQL+` = $4 GROUP BY 1`, r.Schema), m.Position.Ordinal()-tokenSpan, m.Position.Ordinal(), m.Partition, epoch.String())
	_, err := pgx.ForEachRow(rows, []any{&stream, &version}, func() error {
		id, err := eventstore.ParseStreamID(stream)
		if hash := protocol.StreamHash(id); err == nil && slices.Contains(m.Streams, hash) && version <= tokenSpan {
			found[hash] = true
			versions[stream] = version
		}
		return nil
	})
	if err == nil && (len(found) == 0 || len(found) < len(m.Streams)) {
		return errVagueToken
	}
	return err
}
