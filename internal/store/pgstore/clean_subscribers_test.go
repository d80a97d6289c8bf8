package pgstore_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A subscriber is declared lost when its oldest unprocessed message is older than the retention. The number of
// unprocessed messages does not matter.
func TestSubscribersAreDeclaredLost(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	clock := &now
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 1000}))
	store := openStore(t, pool, pgstore.Config{Routes: routes(), Clock: func() time.Time { return *clock }})
	appendAt := func(at time.Time, data string) {
		now = at
		for range 3 {
			list := manyEvents(700)
			list[0] = newEvent(data)
			mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, list...))
		}
	}
	old := now
	appendAt(old, "1") // 1 to 2100
	appendAt(old.Add(90*time.Minute), "2!")
	end := queryValue[int64](t, pool, `SELECT max(last_position) FROM daybook.outbox`)
	subscribe(t, pool, "outbox-relay", "", 0)
	subscribe(t, pool, "down", "all", 2000)    // before the last old message
	subscribe(t, pool, "slow", "all", 2100)    // has processed all old messages
	subscribe(t, pool, "done", "some", end)    // caught up
	subscribe(t, pool, "rare", "public", 0)    // far behind, but its topic has recent messages only
	subscribe(t, pool, "other", "no topic", 0) // its topic has no messages
	subscribe(t, pool, "new", "all", 0)        // also subscribes to a second topic, below
	mustExec(t, pool, `INSERT INTO daybook.subscribers (topic, group_name, consumer, version) VALUES ('public', 'second', 'new', 1)`)
	now = old.Add(2 * time.Hour)
	report := mustClean(t, store)
	var names []string
	for _, l := range report.Lost {
		names = append(names, l.Topic+"/"+l.Group+"/"+l.Consumer)
		if l.Version != 1 || !l.Oldest.Equal(old) || !strings.Contains(l.String(), l.Consumer) {
			t.Errorf("got %+v (%s), want version 1, the oldest message's time and the consumer's name", l, l)
		}
	}
	if got := strings.Join(names, " "); got != "all/group of down/down all/group of new/new" {
		t.Errorf("got lost subscribers %s in the report, want down and new", got)
	}
	if got := queryValue[string](t, pool, `SELECT string_agg(consumer || ' ' || topic, ', ' ORDER BY consumer) FROM daybook.subscribers WHERE state = 'lost'`); got != "down all, new all" {
		t.Errorf("got lost subscribers %s in the table, want down and new", got)
	}
	if again := mustClean(t, store); len(again.Lost) != 0 || !again.Cleaned.IsZero() {
		t.Errorf("second Clean: got %+v, want nothing done", again)
	}
	// Lost subscribers and subscribers of empty topics do not hold back cleaning. A checkpoint inside an outbox row
	// retains that whole row.
	setCheckpoint(t, pool, "outbox-relay", end)
	for _, name := range []string{"slow", "rare"} {
		setCheckpoint(t, pool, name, 2200)
	}
	mustExec(t, pool, `DELETE FROM daybook.subscribers WHERE consumer = 'new' AND topic = 'public'`)
	if report := mustClean(t, store); report.Cleaned.Ordinal() != 2100 {
		t.Errorf("got %+v, want 2100 cleaned", report)
	}
}

// A topic without subscribers retains its messages for a grace period, so that a subscriber deployed together with the
// relay finds them.
func TestCleanRetainsTopicWithoutSubscribers(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	var later atomic.Int64
	store := openStore(t, pool, pgstore.Config{
		Routes: []eventstore.Route{{Topic: "all"}, {Topic: "some"}},
		Clock:  func() time.Time { return time.Now().Add(time.Duration(later.Load())) },
	})
	for range 10 {
		mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x")))
	}
	end := safeHead(t, store).Ordinal()
	subscribe(t, pool, "outbox-relay", "", end)
	subscribe(t, pool, "view", "all", end)
	clean := func() int64 {
		report, err := store.Outbox().Clean(t.Context(), 7*24*time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		return report.Cleaned.Ordinal()
	}
	if cleaned := clean(); cleaned != 0 {
		t.Errorf("cleaned up to %d, want 0 while one topic has no subscriber", cleaned)
	}
	mustExec(t, pool, `INSERT INTO daybook.subscribers (topic, group_name, consumer, version) VALUES ('some', 'g', 'view', 1)`)
	if cleaned := clean(); cleaned != end {
		t.Errorf("both topics have subscribers: cleaned up to %d, want %d", cleaned, end)
	}
	mustExec(t, pool, `DELETE FROM daybook.subscribers`)
	mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x")))
	last := safeHead(t, store).Ordinal()
	setCheckpoint(t, pool, "outbox-relay", last)
	if cleaned := clean(); cleaned != end {
		t.Errorf("cleaned up to %d within the grace period", cleaned)
	}
	later.Store(int64(2 * time.Hour))
	if cleaned := clean(); cleaned != last {
		t.Errorf("after two hours: cleaned up to %d, want %d", cleaned, last)
	}
}

// An absent subscriber of an idle topic does not hold back other topics. Cleaning one topic does not raise the Cleaned
// position of another.
func TestCleanTracksTopicsSeparately(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: []eventstore.Route{{Topic: "busy"}, {Topic: "late", Types: []string{"test.late"}}}})
	for range 20 {
		mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x")))
	}
	end := safeHead(t, store).Ordinal()
	subscribe(t, pool, "outbox-relay", "", end)
	subscribe(t, pool, "view", "busy", end)
	subscribe(t, pool, "gone", "quiet", 0)
	if report := mustClean(t, store); report.Cleaned.Ordinal() != end || len(report.Lost) != 0 {
		t.Errorf("got %+v, want %d cleaned and no lost subscribers", report, end)
	}
	cleaned := func(topic string) int64 {
		page, err := store.Outbox().ReadPage(t.Context(), protocol.OutboxQuery{Topic: topic, Partition: protocol.AllPartitions, Limit: 10})
		if err != nil {
			t.Fatal(err)
		}
		return page.Cleaned.Ordinal()
	}
	if busy, late, all := cleaned("busy"), cleaned("late"), cleaned(""); busy != end || late != 0 || all != end {
		t.Errorf("got cleaned positions busy %d, late %d, all topics %d, want %d, 0, %d", busy, late, all, end, end)
	}
}

// A lost subscriber that catches up is following again. One that does not catch up stays lost.
func TestLostSubscriberRecovers(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, manyEvents(20)...))
	subscribe(t, pool, "outbox-relay", "", 20)
	subscribe(t, pool, "up", "all", 0)
	subscribe(t, pool, "down", "all", 0)
	mustExec(t, pool, `UPDATE daybook.subscribers SET state = 'lost'`)
	clean := func() string {
		if _, err := store.Outbox().Clean(t.Context(), time.Nanosecond); err != nil {
			t.Fatal(err)
		}
		return queryValue[string](t, pool, `SELECT string_agg(consumer || ' ' || state, ', ' ORDER BY consumer) FROM daybook.subscribers`)
	}
	if got := clean(); got != "down lost, up lost" {
		t.Errorf("got states %s, want both lost", got)
	}
	setCheckpoint(t, pool, "up", 20)
	if got := clean(); got != "down lost, up following" {
		t.Errorf("got states %s, want down lost, up following", got)
	}
}

// A subscriber that registers while Clean is running still finds the retained messages.
func TestCleanRetainsMessagesForNewSubscriber(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	store := openStore(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	for range 10 {
		mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x")))
	}
	end := safeHead(t, store).Ordinal()
	subscribe(t, pool, "outbox-relay", "", end)
	tx, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := tx.Exec(ctx, "LOCK TABLE daybook.outbox IN ACCESS EXCLUSIVE MODE"); err != nil {
		t.Fatal(err)
	}
	type cleaning struct {
		report protocol.CleanReport
		err    error
	}
	done := make(chan cleaning, 1)
	go func() {
		report, err := store.Outbox().Clean(ctx, time.Hour)
		done <- cleaning{report, err}
	}()
	const waiting = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))"
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for blocked := false; !blocked; <-tick.C {
		if err := pool.QueryRow(ctx, waiting).Scan(&blocked); err != nil {
			t.Fatalf("waiting for Clean to block: %v", err)
		}
	}
	subscribe(t, pool, "view", "all", 0)
	if err := tx.Commit(ctx); err != nil {
		t.Fatal(err)
	}
	if c := <-done; c.err != nil || !c.report.Cleaned.IsZero() {
		t.Errorf("cleaned up to %v of %d (error %v), want nothing cleaned before the new subscriber reads", c.report.Cleaned, end, c.err)
	}
}
