package release_test

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The ledger example of a release imports half of a journal, and that of the working tree then imports all of it.
func TestUpgradeOfTheLedger(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	forReleasesSince(t, release.Third, func(t *testing.T, released string) {
		l := newLedgerStore(t)
		l.importFirst(released, len(l.entries)/2)
		l.finish()
	})
	t.Run("new store", func(t *testing.T) {
		t.Parallel()
		newLedgerStore(t).finish()
	})
}

// The migration starts during a pg_dump. It may have to wait for the dump, and neither of them fails.
func TestUpgradeDuringADump(t *testing.T) {
	t.Parallel()
	l := newLedgerStore(t)
	l.importFirst(release.Commit, len(l.entries)/2)
	finishDump := startDump(t, l.pool)
	migrated := startMigration(t, l.pool)
	finishDump()
	livetest.Check(t, <-migrated)
	l.finish()
}

// ledgerStore is a store of the ledger example, and the journal that it imports. The journal is the three-year one in
// DAYBOOK_ACCEPTANCE_DATA if that is set, and otherwise the example's own.
type ledgerStore struct {
	*testing.T
	pool     *pgxpool.Pool
	header   []string
	entries  []entry
	imported int
	balances string // the file of the expected ones
}

func newLedgerStore(t *testing.T) *ledgerStore {
	journal := filepath.Join(root, ledger, "testdata", "journal.csv")
	balances := filepath.Join(root, ledger, "testdata", "balances.csv")
	if dir := os.Getenv("DAYBOOK_ACCEPTANCE_DATA"); dir != "" {
		journal = filepath.Join(dir, "ledger-3years.csv")
		balances = filepath.Join(dir, "ledger-3years-balances.csv")
	}
	header, entries := readJournal(t, journal)
	return &ledgerStore{T: t, pool: pgtest.Empty(t), header: header, entries: entries, balances: balances}
}

func (l *ledgerStore) run(commit string, args ...string) string {
	l.Helper()
	return output(l.T, command(l.T, pgtest.URL(l.pool), program(l.T, commit, ledger), args...))
}

func (l *ledgerStore) importFirst(commit string, n int) {
	l.Helper()
	out := l.run(commit, "import", writeJournal(l.T, l.header, l.entries[:n]))
	want := fmt.Sprintf("imported: %d new, %d already imported\n", n-l.imported, l.imported)
	if !strings.Contains(out, want) {
		l.Fatalf("%s printed:\n%swant %s", commit, out, want)
	}
	l.Logf("%s %s", commit, want)
	l.imported = n
}

// finish imports the whole journal with the working tree, and checks the balances.
func (l *ledgerStore) finish() {
	l.Helper()
	l.importFirst(workingTree, len(l.entries))
	want, err := os.ReadFile(l.balances)
	livetest.Check(l, err)
	got := l.run(workingTree, "balances", "-o", "csv")
	if !slices.Equal(slices.Sorted(strings.Lines(got)), slices.Sorted(strings.Lines(string(want)))) {
		l.Errorf("got the balances:\n%swant:\n%s", got, want)
	}
	l.Logf("compared %d lines with %s", strings.Count(got, "\n"), filepath.Base(l.balances))
}

// startDump returns once pg_dump holds its locks. It keeps them until finish is called, because nothing reads its output.
func startDump(t *testing.T, pool *pgxpool.Pool) (finish func()) {
	t.Helper()
	var stderr bytes.Buffer
	cmd := clientProgram(t, "pg_dump", pool)
	cmd.Stderr = &stderr
	pipe, err := cmd.StdoutPipe()
	livetest.Check(t, err)
	livetest.Check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // only after a failure is there a process to wait for
	out := bufio.NewReader(pipe)
	if _, err := out.Peek(1); err != nil { // pg_dump locks every table before it writes
		t.Fatalf("pg_dump: %v\n%s", cmd.Wait(), &stderr)
	}
	return func() {
		t.Helper()
		if !livetest.QueryValue[bool](t, pool, `
SELECT EXISTS (SELECT FROM pg_locks JOIN pg_stat_activity USING (pid)
                WHERE datname = current_database() AND application_name = 'pg_dump' AND relation = 'daybook.events'::regclass)`) {
			t.Error("pg_dump has released its locks too early")
		}
		dump, err := io.ReadAll(out)
		livetest.Check(t, err)
		if err := cmd.Wait(); err != nil || !bytes.Contains(dump, []byte("PostgreSQL database dump complete")) {
			t.Fatalf("the dump is incomplete: %v\n%s", err, &stderr)
		}
	}
}

// startMigration returns once Migrate has connected. The channel receives its result.
func startMigration(t *testing.T, pool *pgxpool.Pool) <-chan error {
	t.Helper()
	own := livetest.Connect(t, pool.Config())
	migrated := make(chan error, 1)
	go func() { migrated <- postgres.Migrate(t.Context(), own, postgres.MigrateConfig{}) }()
	livetest.Eventually(t, "the migration starts", func() bool { return own.Stat().AcquireCount() > 0 || len(migrated) > 0 })
	return migrated
}

// entry holds the rows of a journal that have one txnidx.
type entry [][]string

func readJournal(t *testing.T, path string) (header []string, entries []entry) {
	t.Helper()
	text, err := os.ReadFile(path)
	livetest.Check(t, err)
	rows, err := csv.NewReader(bytes.NewReader(text)).ReadAll()
	livetest.Check(t, err)
	for i, row := range rows[1:] {
		if previous := rows[i]; row[0] != previous[0] {
			entries = append(entries, nil)
		}
		last := &entries[len(entries)-1]
		*last = append(*last, row)
	}
	return rows[0], entries
}

func writeJournal(t *testing.T, header []string, entries []entry) (path string) {
	t.Helper()
	var text bytes.Buffer
	livetest.Check(t, csv.NewWriter(&text).WriteAll(append(entry{header}, slices.Concat(entries...)...)))
	path = filepath.Join(t.TempDir(), "journal.csv")
	livetest.Check(t, os.WriteFile(path, text.Bytes(), 0o600))
	return path
}
