package crash

import (
	"context"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// change is what a request does to the notes of its messages.
type change struct {
	consumer registry.Ref
	// begins means that the deaths are read, and that a first note is stored if there are none. Otherwise the notes are
	// replaced by ones that count deaths, or by none for 0.
	begins bool
	deaths int
	owner  string
}

type request struct {
	change
	messages []ID

	done  chan struct{} // closed when the following fields are set
	found int           // the most deaths of any message, if the change begins a call
	err   error
}

// writer sends the requests of a process one statement at a time. Waiting requests for the same change share a statement.
// Each request has a caller that waits for it, which bounds their number.
type writer struct {
	mu      sync.Mutex
	waiting []*request
	running bool
}

// write waits for a change. If ctx ends first, the change is either dropped or sent before any later one.
func (w *writer) write(ctx context.Context, pool *service.Pool, c change, messages []ID) (deaths int, err error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	r := &request{change: c, messages: messages, done: make(chan struct{})}
	w.mu.Lock()
	w.waiting = append(w.waiting, r)
	if !w.running {
		w.running = true
		go w.run(pool)
	}
	w.mu.Unlock()
	select {
	case <-r.done:
		return r.found, r.err
	case <-ctx.Done():
		w.mu.Lock()
		defer w.mu.Unlock()
		w.waiting = slices.DeleteFunc(w.waiting, func(other *request) bool { return other == r })
		return 0, ctx.Err()
	}
}

// run sends statements until no request waits. No caller's context can cancel a statement, because others share it.
func (w *writer) run(pool *service.Pool) {
	for !w.stopIfIdle() {
		var group []*request
		err := pool.Latency.WithConn(context.Background(), pool.Background, statementTimeout, func(ctx context.Context, db pgsql.Conn) error {
			if group = w.take(); group == nil {
				return nil
			}
			return db.SendBatch(ctx, transactionOf(group)).Close()
		})
		if err != nil && group == nil { // there was no connection
			group = w.take()
		}
		for _, r := range group {
			r.err = err
			close(r.done)
		}
	}
}

func (w *writer) stopIfIdle() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running = len(w.waiting) > 0
	return !w.running
}

// take removes the oldest request and all others for the same change.
func (w *writer) take() (group []*request) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var rest []*request
	for _, r := range w.waiting {
		if r.change == w.waiting[0].change {
			group = append(group, r)
		} else {
			rest = append(rest, r)
		}
	}
	w.waiting = rest
	return group
}

func transactionOf(group []*request) *pgx.Batch {
	var messages []ID
	var indexes []int32 // of each message's request
	for i, r := range group {
		messages = append(messages, r.messages...)
		for range r.messages {
			indexes = append(indexes, int32(i))
		}
	}
	c := group[0].change
	b := &pgx.Batch{}
	b.Queue("begin isolation level read committed read write")
	b.Queue("set local synchronous_commit = off")
	if c.begins {
		b.Queue(pgsql.Expand(beginSQL, c.consumer.Store), c.consumer.Name, c.consumer.Version, messages, c.owner, indexes).Query(func(rows pgx.Rows) error {
			var index, deaths int
			_, err := pgx.ForEachRow(rows, []any{&index, &deaths}, func() error {
				group[index].found = deaths
				return nil
			})
			return err
		})
	} else {
		b.Queue(pgsql.Expand(storeSQL, c.consumer.Store), c.consumer.Name, c.consumer.Version, messages, c.owner, c.deaths)
	}
	b.Queue("commit")
	return b
}

// Both statements take the consumer's name and version, the messages, and the owner.
const (
	// beginSQL also takes the request of each message. It returns the requests with deaths, and notes each of the others.
	beginSQL = `
WITH earlier AS MATERIALIZED (
  SELECT messages, deaths FROM {schema}.suspects WHERE consumer = $1 AND version = $2 AND messages && $3 AND owner <> $4),
calls AS (
  SELECT c.request, c.messages, (SELECT max(e.deaths) FROM earlier e WHERE e.messages && c.messages) AS deaths
    FROM (SELECT request, array_agg(message) AS messages FROM unnest($3::bigint[], $5::int[]) AS m (message, request) GROUP BY request) c),
noted AS (
  INSERT INTO {schema}.suspects (consumer, version, messages, deaths, owner) SELECT $1, $2, messages, 1, $4 FROM calls WHERE deaths IS NULL)
SELECT request, deaths FROM calls WHERE deaths IS NOT NULL`

	// storeSQL also takes the deaths. It deletes old notes too, whose messages were handled without a note or discarded.
	storeSQL = `
WITH gone AS (
  DELETE FROM {schema}.suspects
   WHERE consumer = $1 AND version = $2 AND messages <@ $3 OR id IN (
     SELECT id FROM {schema}.suspects WHERE noted_at < now() - interval '30 days' FOR UPDATE SKIP LOCKED)),
rest AS (
  UPDATE {schema}.suspects SET messages = ARRAY(SELECT unnest(messages) EXCEPT SELECT unnest($3))
   WHERE consumer = $1 AND version = $2 AND messages && $3 AND NOT messages <@ $3)
INSERT INTO {schema}.suspects (consumer, version, messages, deaths, owner)
SELECT $1, $2, ARRAY[message], $5::int, $4::text FROM unnest($3) AS message WHERE $5 > 0`
)
