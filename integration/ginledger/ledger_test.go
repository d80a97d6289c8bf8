package ginledger

import (
	"bytes"
	"context"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/shopspring/decimal"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestMain(m *testing.M) {
	livetest.RunChild(runRelease)
	m.Run()
}

// readRows returns the rows of a CSV file, by the names in its header.
func readRows(t *testing.T, path string) (rows []map[string]string) {
	t.Helper()
	file, err := os.ReadFile(path)
	livetest.Check(t, err)
	records, err := csv.NewReader(bytes.NewReader(file)).ReadAll()
	livetest.Check(t, err)
	for _, record := range records[1:] {
		row := map[string]string{}
		for i, name := range records[0] {
			row[name] = record[i]
		}
		rows = append(rows, row)
	}
	return rows
}

func millionths(amount string) int64 { return decimal.RequireFromString(amount).Shift(6).IntPart() }

// readLedger returns the entries of a journal, and the balances that are not zero.
func readLedger(t *testing.T) (entries []postWithMemo, balances map[string]int64) {
	journal, expected := "../../examples/ledger/testdata/journal.csv", "../../examples/ledger/testdata/balances.csv"
	if folder := os.Getenv("DAYBOOK_ACCEPTANCE_DATA"); folder != "" {
		journal, expected = filepath.Join(folder, "ledger-3years.csv"), filepath.Join(folder, "ledger-3years-balances.csv")
	}
	index := ""
	for _, row := range readRows(t, journal) {
		if row["txnidx"] != index {
			index = row["txnidx"]
			entries = append(entries, postWithMemo{Memo: "entry " + index})
		}
		entry := &entries[len(entries)-1]
		entry.Lines = append(entry.Lines, line{row["account"], row["commodity"], millionths(row["amount"])})
	}
	balances = map[string]int64{}
	for _, row := range readRows(t, expected) {
		if balance := millionths(row["balance"]); balance != 0 {
			balances[row["account"]+" "+row["commodity"]] = balance
		}
	}
	return entries, balances
}

// replica is the current process in one of the two places.
type replica struct {
	process *livetest.Process
	url     atomic.Pointer[string]
}

// send posts an entry as a client does: after a lost or a temporary answer, it repeats the request at the other replica.
func send(ctx context.Context, replicas *[2]replica, first int, key string, body []byte) (answer string, _ error) {
	for n := first; backoff.Sleep(ctx, time.Duration(min(n-first, 10))*20*time.Millisecond); n++ {
		request, err := http.NewRequestWithContext(ctx, "POST", *replicas[n%2].url.Load()+"/entries", bytes.NewReader(body))
		if err != nil {
			return "", err
		}
		request.Header.Set("Idempotency-Key", key)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			continue
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		answer = fmt.Sprintf("%d %s", response.StatusCode, text)
		if err == nil && response.StatusCode != http.StatusServiceUnavailable {
			return answer, nil
		}
	}
	return answer, ctx.Err()
}

func TestEachEntryIsPostedOnceThroughAKillAndARelease(t *testing.T) {
	entries, want := readLedger(t)
	pool := pgtest.New(t)
	var replicas [2]replica
	replace := func(place int, release string, signal os.Signal) {
		r := &replicas[place]
		if r.process != nil {
			r.process.Signal(signal)
			r.process.Wait()
		}
		r.process = livetest.Spawn(t, livetest.Child{DB: pool, Role: release})
		r.url.Store(new(r.process.WaitForLine("http://")))
	}
	replace(0, "first", nil)
	replace(1, "first", nil)
	ctx, cancel := context.WithTimeout(t.Context(), 5*livetest.Timeout)
	defer cancel()
	defer http.DefaultClient.CloseIdleConnections()

	answers := make([][2]string, len(entries))
	clients := make(chan struct{}, 16)
	var requests sync.WaitGroup
	defer requests.Wait()
	lastBeforeRelease := len(entries) * 3 / 4
	post := func(n, attempt int) {
		body, err := json.Marshal(entries[n]) // the first release reads it without the memo
		livetest.Check(t, err)
		clients <- struct{}{}
		requests.Go(func() {
			defer func() { <-clients }()
			if answers[n][attempt], err = send(ctx, &replicas, n+attempt, strconv.Itoa(n), body); err != nil {
				t.Errorf("entry %d: %v; the last answer is %s", n, err, answers[n][attempt])
			}
		})
	}
	for n := range entries {
		post(n, 0)
		if n%2 == 0 { // the other half is repeated after the release
			post(n, 1)
		}
		switch n {
		case len(entries) / 4:
			replace(0, "first", syscall.SIGKILL)
		case len(entries) / 2:
			replace(0, "second", syscall.SIGTERM)
		case lastBeforeRelease:
			replace(1, "second", syscall.SIGTERM)
		}
	}
	for n := 1; n < len(entries); n += 2 {
		post(n, 1)
	}
	requests.Wait()
	for n, pair := range answers {
		if pair[0] != pair[1] || !strings.HasPrefix(pair[0], "201 ") {
			t.Errorf("entry %d got %q and %q, want the same success", n, pair[0], pair[1])
		}
	}

	var got map[string]int64
	livetest.Eventually(t, "the view has the expected balances", func() bool {
		got = livetest.QueryValue[map[string]int64](t, pool, "SELECT coalesce(json_object_agg(key, value), '{}') FROM readmodels.balances WHERE value <> 0")
		return maps.Equal(got, want)
	}, func() string { return fmt.Sprintf("got %v, want %v", got, want) })
	lines := 0
	for _, entry := range entries {
		lines += len(entry.Lines)
	}
	if stored := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.events"); stored != lines {
		t.Errorf("the log has %d events, want %d", stored, lines)
	}
}
