package delivery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// addSubscriber registers a consumer of topic "t" whose checkpoint is floor.
func (w *relayFixture) addSubscriber(name string, floor int64) {
	w.t.Helper()
	w.exec("INSERT INTO daybook.consumers (consumer, version, kind) VALUES ($1, 7, 'projection')", name)
	w.exec("INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, floor) VALUES ($1, 7, 0, 0, 63, $2)", name, floor)
	w.exec("INSERT INTO daybook.subscribers (topic, group_name, consumer, version) VALUES ('t', 'of ' || $1, $1, 7)", name)
}

// preventCleanup prevents cleanup, so that a test can compare the published messages with the stored ones.
func (w *relayFixture) preventCleanup() { w.addSubscriber("keeper", 0) }

// Cleanup removes the messages that are published and that all subscribers have processed. The last row stays, because
// it marks the end of the log.
func TestRelayCleans(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.send(100, "t", 1)
	passed := w.head()
	w.send(50, "t", 2)
	w.addSubscriber("fast", w.head())
	w.addSubscriber("slow", passed)
	var lines logBuffer
	cfg := Config{CleanEvery: 20 * time.Millisecond, Logger: lines.logger()}
	b := &recordingBroker{}
	w.start(w.relay(b, cfg))
	w.waitPublished()
	livetest.Eventually(t, "the messages that both processed are removed", func() bool { return w.storedCount() == 50 })
	w.exec("UPDATE daybook.segments SET floor = $1 WHERE consumer = 'slow'", w.head())
	livetest.Eventually(t, "all but the last row are removed", func() bool { return w.storedCount() == 1 })
	if strings.Contains(lines.String(), "lost") {
		t.Errorf("a subscriber was logged as lost:\n%s", lines.String())
	}
	w.send(10, "t", 1)
	w.waitPublished()
	if n := checkChains(t, b.all()); n != 160 {
		t.Errorf("%d messages arrived, want 160", n)
	}
}

// Cleanup removes no unpublished message.
func TestCleanupKeepsUnpublishedMessages(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.send(100, "t", 1)
	w.addSubscriber("fast", w.head()) // has read the outbox directly
	var seen atomic.Int64
	release := make(chan struct{})
	b := &recordingBroker{before: func(_ string, got outbox.Received) error {
		if got.Kind != outbox.KindHead && seen.Add(1) == 50 { // in the third page
			<-release
		}
		return nil
	}}
	w.start(w.relay(b, Config{CleanEvery: 10 * time.Millisecond, BatchSize: 20}))
	livetest.Eventually(t, "the first two pages are removed", func() bool { return w.storedCount() == 60 })
	<-time.After(100 * time.Millisecond)
	if got := w.storedCount(); got != 60 || w.checkpoint() != 40 {
		t.Errorf("got %d messages and checkpoint %d, want 60 and 40", got, w.checkpoint())
	}
	close(release)
	w.waitPublished()
	if n := checkChains(t, b.all()); n != 100 {
		t.Errorf("%d messages arrived, want 100", n)
	}
}

// A subscriber that is behind for longer than the retention is logged as lost, and cleanup stops waiting for it.
func TestRelayLogsLostSubscriber(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.send(100, "t", 1)
	w.addSubscriber("search", w.head()-90)
	w.addSubscriber("fast", w.head())
	var lines logBuffer
	w.start(w.relay(&recordingBroker{}, Config{CleanEvery: 10 * time.Millisecond, Retention: 300 * time.Millisecond, Logger: lines.logger()}))
	livetest.Eventually(t, "all but the last row are removed", func() bool { return w.storedCount() == 1 })
	livetest.Eventually(t, "the lost subscriber is logged", func() bool { return strings.Contains(lines.String(), "is lost") })
	text := lines.String()
	for _, want := range []string{"level=WARN", "topic=t", `group="of search"`, "consumer=search", "version=7", fmt.Sprint("floor=", 10)} {
		if !strings.Contains(text, want) {
			t.Errorf("the log lacks %s:\n%s", want, text)
		}
	}
	if strings.Contains(text, "consumer=fast") {
		t.Errorf("the fast subscriber is lost too:\n%s", text)
	}
}

// A cleanup failure is logged once, and publishing continues.
func TestRelayPublishesWhileCleanupFails(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	w.exec("ALTER FUNCTION daybook.raise_cleaned RENAME TO raise_no_more")
	var lines logBuffer
	b := &recordingBroker{}
	w.start(w.relay(b, Config{CleanEvery: 5 * time.Millisecond, Logger: lines.logger()}))
	livetest.Eventually(t, "the failure is logged", func() bool { return strings.Contains(lines.String(), "cannot clean") })
	w.send(5, "t", 1)
	w.waitPublished()
	w.exec("ALTER FUNCTION daybook.raise_no_more RENAME TO raise_cleaned")
	livetest.Eventually(t, "the recovery is logged", func() bool { return strings.Contains(lines.String(), "cleans the outbox again") })
	if n := strings.Count(lines.String(), "cannot clean"); n != 1 {
		t.Errorf("the failure was logged %d times, want once", n)
	}
	if n := checkChains(t, b.all()); n != 5 {
		t.Errorf("%d messages arrived, want 5", n)
	}
}

// A relay is frozen while another takes over and cleanup runs. It must not publish the remaining rows, because their
// chain would omit the removed messages.
func TestRelayBehindCleanupPublishesNothing(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	first := &recordingBroker{}
	gate := &gatedRows{Rows: w.store.Outbox(), reached: make(chan struct{}, 1), open: make(chan struct{})}
	frozen, err := NewRelay(w.pool, gate, first, Config{Lease: 5 * time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	w.start(frozen)
	w.send(10, "t", 1)
	w.waitPublished()
	behind := w.checkpoint()
	gate.closed.Store(true)
	<-gate.reached // the earlier reads have finished
	w.send(5, "t", 1)
	w.exec("UPDATE daybook.outbox_tails SET position = $1", w.head()) // simulate a takeover
	w.exec(`UPDATE daybook.segments SET owner = 'another', epoch = epoch + 1, expires_at = clock_timestamp() + interval '1 hour', floor = $1
		WHERE consumer = 'outbox-relay'`, w.head())
	w.addSubscriber("fast", w.head())
	if report, err := w.store.Outbox().Clean(t.Context(), time.Hour); err != nil || report.Cleaned.Ordinal() <= behind {
		t.Fatalf("the outbox is cleaned up to %s: %v", report.Cleaned, err)
	}
	w.send(3, "t", 1)
	close(gate.open)
	livetest.Eventually(t, "the frozen relay notices", func() bool { return frozen.Health(t.Context()).State == "standby" })
	if n := len(first.messages()); n != 10 {
		t.Errorf("the frozen relay published %d messages, want the 10 from before", n)
	}
}

// gatedRows blocks reads while the gate is closed.
type gatedRows struct {
	Rows
	closed        atomic.Bool
	reached, open chan struct{}
}

func (g *gatedRows) ReadPage(ctx context.Context, q protocol.OutboxQuery) (protocol.OutboxPage, error) {
	if g.closed.Load() {
		select {
		case g.reached <- struct{}{}:
		default:
		}
		select {
		case <-g.open:
		case <-ctx.Done():
		}
	}
	return g.Rows.ReadPage(ctx, q)
}

// A clean shutdown commits only what the broker accepted. Otherwise the next relay would name an unpublished message as
// a predecessor.
func TestRelayShutdownDuringOutage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	b := &recordingBroker{}
	var more atomic.Int64
	b.before = func(_ string, got outbox.Received) error {
		switch more.Add(1) {
		case 1, 2: // the commit after the second message is deferred
			w.send(1, "t", 1)
			return nil
		}
		return errors.New("the broker is full")
	}
	r := w.relay(b, Config{commitEvery: time.Hour})
	w.send(1, "t", 1)
	stop := w.start(r)
	livetest.Eventually(t, "the broker rejects a message", func() bool { return more.Load() > 2 && r.Health(t.Context()).State == "waiting" })
	stop()
	if beyond := relayQuery[int](w, `SELECT count(*) FROM daybook.outbox_tails t, daybook.segments s
		WHERE s.consumer = 'outbox-relay' AND t.partition BETWEEN s.first_partition AND s.last_partition AND t.position > s.floor`); beyond != 0 {
		t.Error("a chain ends with an unpublished message")
	}
	after := &recordingBroker{}
	w.start(w.relay(after, Config{}))
	w.waitPublished()
	checkWithDuplicates(t, b.all(), after.all())
	if n := len(after.messages()); n != 1 {
		t.Errorf("the next relay published %d messages, want only the one that the broker had refused", n)
	}
	if last := after.messages(); len(last) == 0 || last[len(last)-1].Previous.IsZero() || !last[len(last)-1].Previous.Before(last[len(last)-1].Position) {
		t.Errorf("the last message has no valid predecessor: %+v", last)
	}
}
