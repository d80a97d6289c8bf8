package brokertest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/outbox"
)

// awaitApplied waits until both read models have applied at least as many events as were appended.
func (w *torture) awaitApplied() {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), catchUpTimeout)
	defer cancel()
	for _, m := range models {
		for {
			n, err := queryModel[int](ctx, w, m, "SELECT coalesce(sum(count), 0)::bigint FROM readmodels.{model}_seen")
			if err == nil && n >= w.appended {
				break
			}
			if !sleep(ctx, 20*time.Millisecond) {
				w.t.Fatalf("%s has applied %d of %d events within %v", m.name, n, w.appended, catchUpTimeout)
			}
		}
	}
}

// verify runs the final checks and logs the latencies.
func (w *torture) verify() {
	w.t.Helper()
	ctx := w.t.Context()
	for _, m := range models {
		w.verifyModel(ctx, m)
		latency, err := queryModel[string](ctx, w, m, latencySQL)
		if err != nil {
			w.t.Fatal(err)
		}
		w.t.Logf("%s: latency from append to apply: %s", m.name, latency)
	}
	w.verifyPublishErrors()
	w.witness.verify(w.t, w.appended)
}

// verifyModel compares a read model with the appended events.
func (w *torture) verifyModel(ctx context.Context, m model) {
	w.t.Helper()
	wrong, err := queryModel[int](ctx, w, m, "SELECT count(*) FROM readmodels.{model}_wrong")
	if err != nil || wrong > 0 {
		w.t.Errorf("%s: %d events were applied out of order (error %v)", m.name, wrong, err)
	}
	rows, err := w.pool.Query(ctx, m.sql("SELECT stream, count, last FROM readmodels.{model}_seen"))
	if err != nil {
		w.t.Fatal(err)
	}
	type seen struct {
		Stream      string
		Count, Last int64
	}
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[seen])
	if err != nil {
		w.t.Fatal(err)
	}
	got := map[string]seen{}
	for _, s := range all {
		got[s.Stream] = s
	}
	faults := 0
	for i, n := range w.versions {
		if s := got[streamKey(i)]; (s.Count != n || s.Last != n) && faults < 10 {
			faults++
			w.t.Errorf("%s: stream %s has %d applied events and is at version %d, want %d for both", m.name, streamKey(i), s.Count, s.Last, n)
		}
	}
	if len(all) > len(w.versions) {
		w.t.Errorf("%s: got %d streams, want %d", m.name, len(all), len(w.versions))
	}
}

// verifyPublishErrors counts the errors that errorLoggingPublisher wrote to the relays' logs. None may be permanent.
func (w *torture) verifyPublishErrors() {
	w.t.Helper()
	counts := map[string]int{}
	for i := range relays {
		text, err := os.ReadFile(w.logPath(fmt.Sprint("relay", i)))
		if err != nil {
			w.t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			rest, ok := strings.CutPrefix(line, "refused ")
			if !ok {
				continue
			}
			kind, errorText, _ := strings.Cut(strings.TrimSpace(rest), " ")
			if counts[kind]++; kind == eventstore.Permanent.String() && counts[kind] == 1 {
				w.t.Errorf("a publish error was classified as permanent, although every message is valid: %s", errorText)
			}
		}
	}
	w.t.Logf("publish errors by kind: %v", counts)
}

// readStats returns the latest subscription statistics of each read model, from the consumer's log.
func (w *torture) readStats() map[string]outbox.Stats {
	w.t.Helper()
	text, err := os.ReadFile(w.logPath("consumer"))
	if err != nil {
		w.t.Fatal(err)
	}
	all := map[string]outbox.Stats{}
	for line := range strings.Lines(string(text)) {
		var name string
		var s outbox.Stats
		if _, err := fmt.Sscanf(line, "stats %s %d %d %d %d %d %d\n", &name, &s.Received, &s.Repeated, &s.Filled, &s.Overruns, &s.Refused, &s.Silences); err == nil {
			all[name] = s
		}
	}
	return all
}

// calmRounds limits the rounds of appends without faults. A round is repeated if the consumer did not receive all its
// messages from the broker, because the consumer may have reconnected in the middle of it.
const calmRounds = 3

// awaitReceived waits until each read model has received the given number of messages from the broker since the
// statistics before, and reports whether all have. A timeout fails the test only in the last round.
func (w *torture) awaitReceived(before map[string]outbox.Stats, events int64, lastRound bool) bool {
	w.t.Helper()
	limit := waitTimeout / calmRounds
	ctx, cancel := context.WithTimeout(w.t.Context(), limit)
	defer cancel()
	all := true
	for _, m := range models {
		for {
			s := w.readStats()[m.name]
			if got := s.Received - before[m.name].Received; got >= events {
				w.t.Logf("%s: the last consumer received %d messages (%d duplicates, %d refused), read %d from the outbox, overruns %d, silences %d",
					m.name, s.Received, s.Repeated, s.Refused, s.Filled, s.Overruns, s.Silences)
				break
			} else if !sleep(ctx, statsInterval) {
				all = false
				text := fmt.Sprintf("%s: the last consumer has received %d of %d messages from the broker within %v, although it has applied them",
					m.name, got, events, limit)
				if lastRound {
					w.t.Error(text + ": it did not reconnect to the broker")
				} else {
					w.t.Log(text)
				}
				break
			}
		}
	}
	return all
}

// awaitPublished waits until the relays have published every message.
func (w *torture) awaitPublished() {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), catchUpTimeout)
	defer cancel()
	for {
		progress.Refresh(ctx, w.pool, "daybook", "outbox-relay")
		relays, err := progress.Read(ctx, w.pool, progress.Query{Schema: "daybook", Names: []string{"outbox-relay"}, Version: 2})
		head, headErr := w.store.Outbox().SafeHead(ctx)
		if err = errors.Join(err, headErr); err == nil && len(relays) == 1 && relays[0].Slowest().Checkpoint >= head.Ordinal() {
			return
		}
		if !sleep(ctx, 20*time.Millisecond) {
			w.t.Fatalf("the relays did not finish within %v: %+v, %v", catchUpTimeout, relays, err)
		}
	}
}

func queryModel[T any](ctx context.Context, w *torture, m model, sql string) (v T, err error) {
	err = w.pool.QueryRow(ctx, m.sql(sql)).Scan(&v)
	return v, err
}

// logTail returns the last 30 lines of a file, for the log of a failed test.
func logTail(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return strings.Join(lines[max(0, len(lines)-30):], "\n")
}

const latencySQL = `
SELECT format('p50 %s ms, p99 %s ms, max %s ms', round((percentile_cont(0.5) WITHIN GROUP (ORDER BY ms))::numeric, 1),
              round((percentile_cont(0.99) WITHIN GROUP (ORDER BY ms))::numeric), round(max(ms)::numeric))
  FROM readmodels.{model}_took`
