package streamread

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// maxShared is the most reads in one round trip.
const maxShared = 16

// Sharing lets reads that would wait for a connection share a round trip. A read that finds a free slot never waits for
// other reads. A read joins only a round trip that has not been sent, so it sees every earlier commit. Sharing is safe
// for concurrent use.
type Sharing struct {
	slots   chan struct{}    // holds a token for each round trip in progress
	waiting chan *sharedRead // unbuffered: its senders are the waiting reads
}

// NewSharing returns the Sharing for a pool. It leaves a quarter of the connections to appends and other statements.
func NewSharing(maxConns int) *Sharing {
	return &Sharing{slots: make(chan struct{}, max(1, maxConns*3/4)), waiting: make(chan *sharedRead)}
}

type sharedRead struct {
	cursor Cursor    // a copy, because the round trip may outlive a cancelled caller
	done   chan bool // receives whether the cursor has its page
}

// read fetches the next page of c together with those of other reads. If it reports false, the caller must fetch the
// page itself, and call release afterwards unless that is nil. This is also how the reads of a failed round trip get
// their own errors.
func (s *Sharing) read(ctx context.Context, db pgsql.DB, c *Cursor) (fetched bool, release func(), err error) {
	var own *sharedRead
	var reads []*sharedRead
	select {
	case s.slots <- struct{}{}:
		return false, s.release, nil
	default:
		own = &sharedRead{*c, make(chan bool, 1)}
	}
	select {
	case s.slots <- struct{}{}:
		if reads = s.takeWaiting(own); len(reads) == 1 {
			return false, s.release, nil
		}
		s.send(ctx, db, reads)
	case s.waiting <- own:
	case <-ctx.Done():
		return false, nil, ctx.Err()
	}
	select {
	case fetched = <-own.done:
		if fetched {
			*c = own.cursor
		}
		return fetched, nil, nil
	case <-ctx.Done():
		c.Page = nil // the round trip may still write to the buffer
		return false, nil, ctx.Err()
	}
}

func (s *Sharing) release() { <-s.slots }

func (s *Sharing) takeWaiting(reads ...*sharedRead) []*sharedRead {
	for len(reads) < maxShared {
		select {
		case r := <-s.waiting:
			reads = append(reads, r)
		default:
			return reads
		}
	}
	return reads
}

// send runs the round trip until ctx ends, and frees its slot. A pgx tracer does not see the values of ctx, because they
// belong to only one of the reads.
func (s *Sharing) send(ctx context.Context, db pgsql.DB, reads []*sharedRead) {
	defer func() {
		s.release()
		for _, r := range reads {
			r.done <- false
		}
	}()
	shared, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	collect := func(rows pgx.Rows) error {
		err := reads[0].cursor.collect(rows)
		reads[0].done <- err == nil
		reads = reads[1:]
		return err
	}
	b := &pgx.Batch{}
	if slices.ContainsFunc(reads, (*sharedRead).needsOwnQuery) {
		for _, r := range reads {
			c := &r.cursor
			b.Queue(c.choose(c.queries), c.stream, c.from, c.to, c.limit()).Query(collect)
		}
	} else {
		queueTogether(b, reads, collect)
	}
	_ = db.SendBatch(shared, b).Close()
}

// needsOwnQuery reports whether [Statements.Folds] cannot serve the read.
func (r *sharedRead) needsOwnQuery() bool {
	c := &r.cursor
	return c.choose(c.queries) != c.layout.sql.Fold
}
