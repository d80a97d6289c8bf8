package main

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/catchup"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

type opened struct{ Cents int64 }

var accountEvents = eventstore.NewCatalog(eventstore.TypeOf[opened]("account.opened"))

type balance struct{ Cents int64 }

func balances(name string, inline bool) projection.View[string, balance] {
	return projection.View[string, balance]{
		Name: name, Version: 3, Events: accountEvents, Inline: inline,
		Folds: []projection.Fold[string, balance]{projection.On(projection.ByStream,
			func(b balance, e projection.Event[opened]) balance { return balance{b.Cents + e.Payload.Cents} })},
	}
}

// consumerRow runs status and returns a consumer's row by column name. A column ends where the next heading begins.
func consumerRow(t *testing.T, url, name string, flags ...string) map[string]string {
	t.Helper()
	out, err := run(t, append([]string{"status", "--database", url}, flags...)...)
	if err != nil {
		t.Fatal(err)
	}
	var head string
	for line := range strings.Lines(out) {
		switch first, _, _ := strings.Cut(line, " "); first {
		case "CONSUMER":
			head = strings.TrimSpace(line)
		case name:
			row := map[string]string{}
			columns := strings.Fields(head)
			for i, column := range columns {
				from, to := strings.Index(head, column), len(line)
				if i+1 < len(columns) {
					to = strings.Index(head, columns[i+1])
				}
				row[column] = strings.TrimSpace(line[from:to])
			}
			return row
		}
	}
	t.Fatalf("status does not show %q:\n%s", name, out)
	return nil
}

func wantRow(t *testing.T, row, want map[string]string) {
	t.Helper()
	for column, text := range want {
		if row[column] != text {
			t.Errorf("%s is %q, want %q, in %q", column, row[column], text, row)
		}
	}
}

func TestStatusShowsConsumers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := context.Background()
	pool := pgtest.New(t)
	url := pool.Config().ConnString()
	followed, inline := balances("balances", false), balances("limits", true)
	if err := projector.Install(ctx, pool, followed, inline); err != nil {
		t.Fatal(err)
	}
	store := livetest.Store(t, pool, pgstore.Config{Inline: projector.ForStore(inline)})
	var tokens []eventstore.Token
	for i := range 10 {
		event, err := accountEvents.Encode(opened{int64(i)})
		if err != nil {
			t.Fatal(err)
		}
		result, err := store.Append(ctx, eventstore.To(eventstore.NewStreamID("account", fmt.Sprint(i)), eventstore.NoStream, event))
		if err != nil {
			t.Fatal(err)
		}
		tokens = append(tokens, result.Token)
	}
	wantRow(t, consumerRow(t, url, "balances"), map[string]string{"VERSION": "3", "KIND": "projection", "STATE": "no worker",
		"CHECKPOINT": "0", "LAG": "10", "OWNER": "-"})

	runner, err := projector.NewRunner(pool, catchup.Prefix(store.Log(), tokens[5]), projection.Config{}, followed)
	if err != nil {
		t.Fatal(err)
	}
	if err := catchup.To(ctx, pool, runner.Run, projection.NewWaiter(pool, projection.WaiterConfig{}), tokens[5], []projection.Named{followed}); err != nil {
		t.Fatal(err)
	}
	row := consumerRow(t, url, "balances")
	wantRow(t, row, map[string]string{"STATE": "no worker", "CHECKPOINT": "6", "LAG": "4", "OWNER": "-"})
	if !strings.HasSuffix(row["OLDEST"], "s") {
		t.Errorf("OLDEST is %q, want the age of the event at position 7", row["OLDEST"])
	}
	// An inline projection is updated in every append, so it never lags.
	wantRow(t, consumerRow(t, url, "limits"), map[string]string{"VERSION": "3", "KIND": "inline", "STATE": "running",
		"CHECKPOINT": "10", "LAG": "0", "OLDEST": "-", "OWNER": "-", "REASON": ""})

	const pause = `UPDATE daybook.consumers SET state = 'paused', reason = $2, since = clock_timestamp() WHERE consumer = $1`
	livetest.Exec(t, pool, pause, "balances", "the disk is being changed")
	wantRow(t, consumerRow(t, url, "balances"), map[string]string{"STATE": "paused", "CHECKPOINT": "6", "LAG": "4",
		"REASON": "the disk is being changed"})

	// OWNER names the worker that holds the lease.
	const own = `UPDATE daybook.segments SET owner = 'host-1', expires_at = clock_timestamp() + interval '1 hour' WHERE consumer = $1`
	if tag, err := pool.Exec(ctx, own, "balances"); err != nil || tag.RowsAffected() != 1 {
		t.Fatalf("got %v, %v; want one updated segment", tag, err)
	}
	wantRow(t, consumerRow(t, url, "balances"), map[string]string{"OWNER": "host-1"})
}

// Blocked keys are counted per consumer and per segment, and reported as a problem.
func TestStatusCountsBlockedKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newDeadLetterFixture(t, "x", "x", "x")
	f.exec(`INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('quiet', 1, 'projection')`)
	f.exec(`INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition) VALUES ('quiet', 1, 0, 0, 63), ('orders', 1, 1, 32, 63)`)
	f.exec(`UPDATE daybook.segments SET last_partition = 31 WHERE consumer = 'orders' AND segment = 0`)
	f.exec(`UPDATE daybook.parked SET partition = CASE sequence WHEN 'order-1' THEN 31 ELSE 32 END`)
	out, err := run(t, "status", "--database", f.url)
	if err != nil || !strings.Contains(out, "WARNING: Projection orders v1 has 3 dead letters. ") {
		t.Errorf("got %v, want a warning of 3 dead letters:\n%s", err, out)
	}
	wantRow(t, consumerRow(t, f.url, "quiet"), map[string]string{"BLOCKED": "0"})
	wantRow(t, consumerRow(t, f.url, "orders"), map[string]string{"BLOCKED": "3"})
	wantRow(t, consumerRow(t, f.url, "orders", "--segments"), map[string]string{"SEGMENT": "0", "BLOCKED": "1"})
	f.exec(`DELETE FROM daybook.segments WHERE consumer = 'orders' AND segment = 0`)
	wantRow(t, consumerRow(t, f.url, "orders", "--segments"), map[string]string{"SEGMENT": "1", "BLOCKED": "2"})
	f.exec(`DELETE FROM daybook.parked`)
	if out, err := run(t, "status", "--database", f.url); err != nil || strings.Contains(out, "dead letter") {
		t.Errorf("got %v, want no mention of dead letters:\n%s", err, out)
	}
}

// A consumer is 36,000 events behind. It handles 1,200 per second while 1,000 arrive, so it needs three minutes.
func TestStatusEstimatesTheTimeLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seconds int64
		lag := overview.Backlog{Count: 36_000, Age: time.Minute, Estimated: true}
		r, err := measure(t.Context(), func() (overview.Reading, error) {
			defer func() { seconds++ }()
			return overview.Reading{At: time.Now(), Log: overview.Log{SafeHead: 36_200 + 1000*seconds}, Consumers: []overview.Consumer{
				{Name: "orders", State: overview.Running, Lag: lag, Segments: []overview.Segment{{Checkpoint: 1200 * seconds, Lag: lag}}},
			}}, nil
		}, 0, true)
		livetest.Check(t, err)
		var out strings.Builder
		livetest.Check(t, printConsumers(&out, r, false))
		wantContains(t, out.String(), "LAG     OLDEST  CATCH-UP", "~36000  1m      3m")
	})
	pool := pgtest.New(t)
	url := pool.Config().ConnString()
	if text, err := run(t, "status", "--database", url, "--over", "1ms"); err != nil || !strings.Contains(text, "consumers   none") {
		t.Errorf("got %q, %v; want a status without consumers", text, err)
	}
	if _, err := run(t, "status", "--database", url, "--over=-1s"); err == nil || !strings.Contains(err.Error(), "--over") {
		t.Errorf("negative --over: got %v, want an error that names the flag", err)
	}
}

func TestStatusFailOn(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newDeadLetterFixture(t, "x")
	want := func(first string, codes map[string]int) {
		t.Helper()
		for flag, code := range codes {
			out, err := run(t, "status", "--database", f.url, flag)
			if exitCode(err) != code || code != 1 && !strings.HasPrefix(out, first) {
				t.Errorf("%s: %v, want exit code %d and first %q:\n%s", flag, err, code, first, out)
			}
		}
	}
	f.exec(`UPDATE daybook.consumers SET since = now() - interval '1 hour'`)
	want("CRITICAL: Projection orders v1 has had no worker for 1h. ", map[string]int{"--over=0": 0, "--fail-on=warning": 3, "--fail-on=critical": 3})
	f.exec(`UPDATE daybook.segments SET owner = 'a', expires_at = now() + interval '1 hour'`)
	want("WARNING: Projection orders v1 has 1 dead letter. ", map[string]int{"--fail-on=critical,lag": 0, "--fail-on=lag, Dead-Letters": 3})
	out, _ := run(t, "status", "--database", f.url)
	first, _, _ := strings.Cut(out, "\n")
	wantContains(t, first, "1 dead letter", "`daybook deadletter ")
	f.exec(`UPDATE daybook.parked SET state = 'retrying'`)
	want("OK: Nothing needs attention.\nINFO: ", map[string]int{"--fail-on=warning,dead_letters": 0, "--fail-on=": 1, "--fail-on=warn": 1})
}

func TestStatusNamesAShadowByItsVersion(t *testing.T) {
	t.Parallel()
	f := newDeadLetterFixture(t)
	f.exec(`INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('balances', -3, 'projection')`)
	wantRow(t, consumerRow(t, f.url, "balances"), map[string]string{"VERSION": "3 (shadow)"})
}
