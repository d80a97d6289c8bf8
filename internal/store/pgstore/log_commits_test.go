package pgstore_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// headQueries counts the round trips of reads, and those among them that query the safe head.
type headQueries struct {
	readTrips
	all, heads atomic.Int64
}

func (c *headQueries) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	c.all.Add(1)
	for _, q := range data.Batch.QueuedQueries {
		if strings.Contains(q.SQL, "pg_locks") {
			c.heads.Add(1)
		}
	}
	return ctx
}

// twoProcesses is a store with a relay and a view, and another store that writes.
type twoProcesses struct {
	t              *testing.T
	pool           *pgxpool.Pool
	reader, writer *pgstore.Store
	counts         headQueries
	relay, view    context.Context
	relayAt        eventstore.Position
	viewAt         eventstore.Position
}

func newTwoProcesses(t *testing.T) *twoProcesses {
	p := &twoProcesses{t: t, pool: pgtest.New(t)}
	config := p.pool.Config()
	config.ConnConfig.Tracer = &p.counts
	p.reader = openStore(t, livetest.Connect(t, config), pgstore.Config{})
	p.writer = openStore(t, p.pool, pgstore.Config{Routes: routes()})
	p.relay = logtail.FollowOutbox(t.Context(), demand.NewPace(""), logtail.PartitionRange(0, 63, 64))
	p.view = logtail.Follow(t.Context())
	p.read()
	return p
}

func (p *twoProcesses) relayQuery() protocol.OutboxQuery {
	return protocol.OutboxQuery{Partition: protocol.AllPartitions, After: p.relayAt, Limit: 1000}
}

// read takes one page for the relay and one for the view. They must equal those of readers with their own queries.
func (p *twoProcesses) read() (messages, events int) {
	p.t.Helper()
	wantOutbox, err := p.writer.Outbox().ReadPage(p.t.Context(), p.relayQuery())
	livetest.Check(p.t, err)
	wantLog, err := p.writer.Log().ReadPage(p.t.Context(), p.viewAt, eventstore.Filter{}, 1000)
	livetest.Check(p.t, err)

	p.reader.Wake()
	outbox, err := p.reader.Outbox().ReadPage(p.relay, p.relayQuery())
	livetest.Check(p.t, err)
	log, err := p.reader.Log().ReadPage(p.view, p.viewAt, eventstore.Filter{}, 1000)
	livetest.Check(p.t, err)
	same := cmp.Options{cmp.Comparer(func(a, b eventstore.Position) bool { return a == b }), cmpopts.EquateEmpty()}
	if diff := cmp.Diff(wantOutbox, outbox, same) + cmp.Diff(wantLog, log, same); diff != "" {
		p.t.Fatalf("the pages differ (-own query +follower):\n%s", diff)
	}
	p.relayAt, p.viewAt = outbox.Through, log.Through
	return len(outbox.Messages), len(log.Events)
}

func (p *twoProcesses) order(id string, events ...eventstore.EventData) eventstore.Write {
	return eventstore.To(eventstore.NewStreamID("order", id), eventstore.AnyVersion, events...)
}

func TestCommitsOfAnotherProcessTakeOneReadWithoutTheSafeHead(t *testing.T) {
	t.Parallel()
	p := newTwoProcesses(t)
	full := newEvent("x!")
	full.Metadata = eventstore.Metadata{CorrelationID: "a", CausationID: "b", Actor: "c", Headers: map[string]string{"h": "v"}}
	for name, write := range map[string]func(){
		"one event":   func() { mustAppend(t, p.writer, p.order("a", newEvent("1"))) },
		"two streams": func() { mustAppend(t, p.writer, p.order("a", full, newEvent("x")), p.order("b", newEvent("!"), full)) },
		"no route":    func() { mustAppend(t, p.writer, eventstore.To(newStream("s"), eventstore.AnyVersion, full)) },
		"messages": func() {
			insertMessage(t, p.pool, "jobs", "k", "")
			mustAppend(t, p.writer, p.order("b", full))
			insertMessage(t, p.pool, "jobs", "k", "small")
		},
	} {
		write()
		all, heads := p.counts.all.Load(), p.counts.heads.Load()
		if _, events := p.read(); events == 0 {
			t.Errorf("%s: the view got no event", name)
		}
		if all, heads = p.counts.all.Load()-all, p.counts.heads.Load()-heads; all != 1 || heads != 0 {
			t.Errorf("%s: %d round trips and %d queries of the safe head, want 1 and 0", name, all, heads)
		}
	}
}

func TestCommitsOfAnotherProcessNeedTheirOutbox(t *testing.T) {
	t.Parallel()
	p := newTwoProcesses(t)
	mustAppend(t, p.writer, p.order("a", newEvent("1")))
	mustExec(t, p.pool, `ALTER TABLE daybook.outbox DETACH PARTITION daybook.outbox_1`)
	p.reader.Wake()
	if page, err := p.reader.Outbox().ReadPage(p.relay, p.relayQuery()); !errors.Is(err, eventstore.ErrHistory) {
		t.Errorf("got a page through %s and the error %v, want ErrHistory", page.Through, err)
	}
}

func TestCommitsOfAnotherProcessAreNeverSkipped(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *twoProcesses){
		"behind an open transaction": func(t *testing.T, p *twoProcesses) {
			tx, err := p.pool.Begin(t.Context())
			livetest.Check(t, err)
			defer func() { _ = tx.Rollback(context.Background()) }() // fails after the commit
			insertMessage(t, tx, "jobs", "k", "first")
			mustAppend(t, p.writer, p.order("a", newEvent("1")))
			if messages, events := p.read(); messages+events != 0 {
				t.Errorf("%d messages and %d events have overtaken the transaction", messages, events)
			}
			livetest.Check(t, tx.Commit(t.Context()))
		},
		"after a rollback": func(t *testing.T, p *twoProcesses) {
			mustExec(t, p.pool, `SELECT nextval('daybook.log_position')`)
			mustAppend(t, p.writer, p.order("a", newEvent("1")))
		},
		"many events": func(t *testing.T, p *twoProcesses) {
			mustAppend(t, p.writer, p.order("a", manyEvents(logtail.MaxFetched+1)...))
		},
		"a large event": func(t *testing.T, p *twoProcesses) {
			mustAppend(t, p.writer, p.order("a", newEvent("1"), newEvent(strings.Repeat("large", 2000))))
		},
		"a large message": func(t *testing.T, p *twoProcesses) {
			mustAppend(t, p.writer, p.order("a", newEvent("1")))
			insertMessage(t, p.pool, "jobs", "k", strings.Repeat("large", 2000))
		},
		"inside an outbox row": func(t *testing.T, p *twoProcesses) {
			mustAppend(t, p.writer, p.order("a", manyEvents(logtail.MaxFetched+8)...))
			_, err := p.reader.SafeHead(t.Context())
			livetest.Check(t, err)
			p.relayAt = eventstore.PositionAt(p.relayAt.Ordinal() + logtail.MaxFetched)
		},
		"cleaned messages": func(t *testing.T, p *twoProcesses) {
			mustAppend(t, p.writer, p.order("a", newEvent("1")))
			mustExec(t, p.pool, `UPDATE daybook.store SET outbox_cleaned = daybook.last_drawn()`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newTwoProcesses(t)
			mustAppend(t, p.writer, p.order("a", newEvent("1")))
			p.read()
			test(t, p)
			if messages, events := p.read(); messages == 0 || events == 0 {
				t.Errorf("got %d messages and %d events, want some of each", messages, events)
			}
		})
	}
}
