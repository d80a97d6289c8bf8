package projection

import (
	"context"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// A read of one row ignores the blocked keys whose events belong to other rows. Whatever cannot be shown within these
// limits counts as belonging to the row.
const (
	// maxExaminedKeys limits the blocked keys for which one check runs queries.
	maxExaminedKeys = 64
	// maxExaminedRows limits the streams of one blocked key, and its events.
	maxExaminedRows = 10_000
)

// wantedRow is the only row that a read returns. It is zero if the read can return any row.
type wantedRow struct {
	view *untypedView
	key  reflect.Value // a normalized K
}

// blockedKey is a partition key whose failed or waiting events a token may cover.
type blockedKey struct {
	*ParkedError
	through int64 // the token's position in the key's partition
	keyed   bool  // see [blocksMark]
}

// relevant returns the keys whose waiting events may change the row in the version ref.
func (w wantedRow) relevant(ctx context.Context, db Querier, ref consumer.Ref, keys []blockedKey) (kept []blockedKey, err error) {
	if w.view == nil || len(keys) == 0 || ref.Version != w.view.version { // another version may have other folds
		return keys, nil
	}
	var withPayloads *compiled // nil if the streams alone decide
	if slices.ContainsFunc(w.view.folds, needsPayload) {
		var readable bool
		if err := query(ctx, db, scanInto(&readable), pgsql.Expand(mayReadBlockedSQL, ref.Store), ref.Name, ref.Version); !readable {
			return keys, err
		}
		if withPayloads, err = w.view.compile(); err != nil {
			return keys, nil // a view that cannot run can still be read
		}
	}
	examined := 0
	for _, k := range keys {
		if !k.WaitsAt.IsZero() { // it holds up all rows
			kept = append(kept, k)
			continue
		}
		if k.keyed || withPayloads != nil {
			if examined++; examined > maxExaminedKeys {
				kept = append(kept, k)
				continue
			}
		}
		streams, err := k.streams(ctx, db, ref.Store)
		affected := true
		switch {
		case err != nil, len(streams) == 0, len(streams) > maxExaminedRows:
		case withPayloads == nil:
			affected = w.isRowOfStreams(streams)
		default:
			affected, err = w.isRowOfEvents(ctx, db, withPayloads, k, streams)
		}
		if err != nil {
			return nil, err
		}
		if affected {
			kept = append(kept, k)
		}
	}
	return kept, nil
}

// needsPayload is false for a fold with a built-in key function, which reads only the ID of the stream.
func needsPayload(f *untypedFold) bool {
	return f == nil || f.kind != viewcheck.StreamID && f.kind != viewcheck.StreamName
}

// streams returns the stored IDs of the streams that have the partition key k.
func (k blockedKey) streams(ctx context.Context, db Querier, store string) (ids []string, err error) {
	if !k.keyed {
		return []string{k.Sequence}, nil
	}
	err = queryByIndex(ctx, db, func(rows pgx.Rows) (err error) {
		ids, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err
	}, pgsql.Expand(blockedStreamsSQL, store), k.Sequence, maxExaminedRows+1)
	return ids, err
}

// isRowOfStreams reports whether a fold with a built-in key function applies one of the streams to the row.
func (w wantedRow) isRowOfStreams(ids []string) bool {
	streams := []eventstore.StreamID{{}} // a subscription also delivers messages without a stream
	for _, id := range ids {
		stream, err := eventstore.ParseStreamID(id)
		if err != nil {
			return true
		}
		tenant, _, _ := tenancy.Split(stream.ID) // a reader does not know whether the store has tenants
		streams = append(streams, stream, tenancy.Short(tenant, stream))
	}
	return slices.ContainsFunc(w.view.folds, func(f *untypedFold) bool {
		keyOf := f.keyOfStream(w.view.keyType())
		return slices.ContainsFunc(streams, func(s eventstore.StreamID) bool {
			return (f.category == "" || f.category == s.Category) && keyOf(s) == w.key.String()
		})
	})
}

// isRowOfEvents reports whether the key functions of c may select the row for one of the events that wait at k.
func (w wantedRow) isRowOfEvents(ctx context.Context, db Querier, c *compiled, k blockedKey, streams []string) (bool, error) {
	var events []eventstore.RecordedEvent
	err := queryByIndex(ctx, db, func(rows pgx.Rows) (err error) {
		events, _, err = eventlog.Collect(rows, 0)
		return err
	}, pgsql.Expand(eventlog.OfStreamsSQL, w.view.ConsumerRef().Store), streams, k.Position.Ordinal(), k.through, maxExaminedRows+1)
	if err != nil || len(events) == 0 || events[0].Position != k.Position || pagesize.Full(events, maxExaminedRows+1) {
		return true, err
	}
	plan, failure := c.plan(events)
	key := w.key.Interface()
	return failure != nil || slices.ContainsFunc(plan.keys, func(row rowKey) bool { return row.key == key }), nil
}

// mayReadBlockedSQL reports whether the blocked events of a projection ($1, $2) are all in the log, and the role may read them.
const mayReadBlockedSQL = `
SELECT source = '' AND has_table_privilege('{schema}.events', 'SELECT') FROM {schema}.consumers WHERE consumer = $1 AND version = $2`

const blockedStreamsSQL = `
SELECT stream_id FROM {schema}.streams WHERE partition_key = $1 AND partition_key <> '' OR stream_id = $1 AND partition_key = '' LIMIT $2`
