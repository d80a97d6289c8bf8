package streamread

import (
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// queueTogether queues one statement for a page of each read, which saves the server most of the work of starting a
// query. It passes the rows of each read to collect in turn, until that fails.
func queueTogether(b *pgx.Batch, reads []*sharedRead, collect func(pgx.Rows) error) {
	streams := make([]string, len(reads))
	from, to, limits := make([]int64, len(reads)), make([]int64, len(reads)), make([]int64, len(reads))
	for i, r := range reads {
		streams[i] = r.cursor.stream
		from[i] = r.cursor.from
		to[i] = r.cursor.to
		limits[i] = int64(r.cursor.limit())
	}
	b.Queue(reads[0].cursor.layout.sql.Folds, streams, from, to, limits).Query(func(rows pgx.Rows) (err error) {
		for part := (&partRows{Rows: rows, number: 1}); err == nil && part.number <= int64(len(streams)); part.number++ {
			err = collect(part)
		}
		return err
	})
}

// partRows presents the rows of one stream in the result of [Statements.Folds] as a result of [Queries.Fold].
type partRows struct {
	pgx.Rows
	number int64 // of the stream, from 1
	ahead  int64 // the stream of a row that was read but not yet presented, or 0
	err    error
}

func (r *partRows) Next() bool {
	if r.ahead == 0 && r.err == nil && r.Rows.Next() {
		r.ahead, r.err = bigintAt(r.Rows, eventlog.FoldColumnCount)
	}
	if r.ahead != r.number {
		return false
	}
	r.ahead = 0
	return true
}

// Close skips the remaining rows of the stream.
func (r *partRows) Close() {
	for r.Next() {
	}
}

func (r *partRows) Err() error {
	if r.err != nil {
		return r.err
	}
	return r.Rows.Err()
}

func (r *partRows) RawValues() [][]byte { return r.Rows.RawValues()[:eventlog.FoldColumnCount] }

func (r *partRows) Scan(dest ...any) error { return r.Rows.Scan(append(dest, nil)...) }
