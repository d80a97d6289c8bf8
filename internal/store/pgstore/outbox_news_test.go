package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// topicFollower reads a topic as a consumer does, from the buffer that the consumers of a store share.
type topicFollower struct {
	t      *testing.T
	ctx    context.Context
	outbox *pgstore.Outbox
	q      protocol.OutboxQuery
}

func followTopic(t *testing.T, store *pgstore.Store, topic string) *topicFollower {
	f := &topicFollower{t, logtail.Follow(t.Context()), store.Outbox(), protocol.OutboxQuery{Topic: topic, Partition: protocol.AllPartitions, Limit: 100}}
	f.rest()
	return f
}

// rest reads up to the safe head. The first page without progress may come from the buffer, the second does not.
func (f *topicFollower) rest() (all []eventstore.OutboxMessage) {
	f.t.Helper()
	for unmoved := 0; unmoved < 2; unmoved++ {
		page, err := f.outbox.ReadPage(f.ctx, f.q)
		livetest.Check(f.t, err)
		checkPage(f.t, f.q, page)
		if page.Through != f.q.After {
			unmoved = -1
		}
		all, f.q.After = append(all, page.Messages...), page.Through
	}
	return all
}

// want checks that the follower gets n more messages, and the same ones as a reader with its own queries.
func (f *topicFollower) want(n int) {
	f.t.Helper()
	q := f.q
	got := f.rest()
	diff := cmp.Diff(readOutbox(f.t, f.outbox, q), got, cmp.Comparer(func(a, b eventstore.Position) bool { return a == b }))
	if len(got) != n || diff != "" {
		f.t.Fatalf("topic %s after %s: got %d messages, want %d (-own +shared):\n%s", q.Topic, q.After, len(got), n, diff)
	}
}

func newsStore(t *testing.T, cfg pgstore.Config) (*pgxpool.Pool, *pgstore.Store) {
	pool := pgtest.New(t)
	store, err := pgstore.New(t.Context(), pool, cfg)
	livetest.Check(t, err)
	t.Cleanup(store.Close)
	return pool, store
}

func TestFollowersGetTheSameMessagesAsOtherReaders(t *testing.T) {
	for _, c := range []struct{ wake, pooler bool }{{true, false}, {false, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			t.Parallel()
			pool, store := newsStore(t, pgstore.Config{TransactionPooler: c.pooler})
			a, b := followTopic(t, store, "a"), followTopic(t, store, "b")
			want := func(inA, inB int) {
				t.Helper()
				if c.wake {
					store.Wake()
				}
				a.want(inA)
				b.want(inB)
			}
			insertMessage(t, pool, "a", "k", "small")
			insertMessage(t, pool, "other", "k", "unread")
			insertMessage(t, pool, "a", "k", "")
			want(2, 0)

			insertMessage(t, pool, "b", "k", strings.Repeat("large", 1000))
			insertMessage(t, pool, "b", "k", "small")
			want(0, 2)

			for _, n := range []int{250, 1500} { // several pages, and more than one fetch takes
				mustExec(t, pool, strings.Replace(insertMessageSQL, " OFFSET", " FROM generate_series(1, $4::int) OFFSET", 1), "b", "k", []byte("many"), n)
				want(0, n)
			}

			tx, err := pool.Begin(t.Context())
			livetest.Check(t, err)
			defer func() { _ = tx.Rollback(t.Context()) }() // fails after the commit
			insertMessage(t, tx, "a", "k", "open")
			insertMessage(t, pool, "b", "k", "behind the open transaction")
			want(0, 0)
			livetest.Check(t, tx.Commit(t.Context()))
			want(1, 1)
		})
	}
}

func TestFollowerGetsTheRestOfARowThatSpansTheHead(t *testing.T) {
	t.Parallel()
	pool, store := newsStore(t, pgstore.Config{})
	early := followTopic(t, store, "a")
	events := func(id string, n int) eventstore.Write {
		w := eventstore.To(eventstore.NewStreamID("s", id), eventstore.AnyVersion)
		for range n {
			w.Events = append(w.Events, eventstore.EventData{Type: "test.happened"})
		}
		return w
	}
	// One row covers the positions 1 and 3 of a stream, while the writer of position 2 holds the head at 1.
	_, err := store.Append(t.Context(), events("x", 1))
	livetest.Check(t, err)
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }() // fails after the commit
	insertMessage(t, tx, "other", "k", "open")
	_, err = store.Append(t.Context(), events("x", 1))
	livetest.Check(t, err)
	mustExec(t, pool, `INSERT INTO daybook.outbox (first_position, last_position, from_version, to_version, partition, topic, key, stream_id)
	                   VALUES (1, 3, 1, 2, 0, 'a', 's-x', 's-x')`)
	early.want(1)
	late := followTopic(t, store, "a") // starts a new buffer inside the row
	livetest.Check(t, tx.Commit(t.Context()))
	store.Wake()
	late.want(1)
	early.want(1)
}

func TestFollowerLearnsOfMessagesThatWereCleanedUnread(t *testing.T) {
	t.Parallel()
	pool, store := newsStore(t, pgstore.Config{})
	a := followTopic(t, store, "a")
	insertMessage(t, pool, "a", "k", "lost")
	insertMessage(t, pool, "a", "k", "retained")
	mustExec(t, pool, `UPDATE daybook.store SET outbox_cleaned = 1; INSERT INTO daybook.outbox_topics VALUES ('a', 1);
	                   DELETE FROM daybook.outbox WHERE first_position = 1`)
	store.Wake()
	page, err := a.outbox.ReadPage(a.ctx, a.q)
	if err != nil || page.Cleaned.Ordinal() != 1 {
		t.Errorf("got Cleaned %s and error %v, want position 1", page.Cleaned, err)
	}
}

func TestDetachedOutboxPartitionStopsOnlyFollowersOfTopics(t *testing.T) {
	t.Parallel()
	pool, store := newsStore(t, pgstore.Config{})
	ctx, log := logtail.Follow(t.Context()), store.Log()
	_, err := log.ReadPage(ctx, eventstore.Position{}, eventstore.Filter{}, 10)
	livetest.Check(t, err)
	a := followTopic(t, store, "a")
	_, err = log.ReadPage(ctx, eventstore.Position{}, eventstore.Filter{}, 10)
	livetest.Check(t, err)

	insertMessage(t, pool, "a", "k", "detached")
	_, err = store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("s", "x"), eventstore.AnyVersion, eventstore.EventData{Type: "test.happened"}))
	livetest.Check(t, err)
	var partition string
	livetest.Check(t, pool.QueryRow(t.Context(), "SELECT tableoid::regclass::text FROM daybook.outbox").Scan(&partition))
	mustExec(t, pool, "ALTER TABLE daybook.outbox DETACH PARTITION "+partition)
	if page, err := log.ReadPage(ctx, eventstore.Position{}, eventstore.Filter{}, 10); err != nil || len(page.Events) != 1 {
		t.Errorf("the log: got %d events and error %v, want 1 event", len(page.Events), err)
	}
	if _, err := a.outbox.ReadPage(a.ctx, a.q); !errors.Is(err, eventstore.ErrHistory) {
		t.Errorf("the topic: got error %v, want ErrHistory", err)
	}
}
