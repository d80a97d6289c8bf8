//go:build unix

package history

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
)

func TestDuckDBComputesTheBalancesOfTheLedger(t *testing.T) {
	t.Parallel()
	ledger := filepath.Join(t.TempDir(), "ledger")
	output(t, exec.CommandContext(t.Context(), "go", "build", "-C", root, "-buildvcs=false", "-o", ledger, "./examples/ledger"))

	type sample struct{ folder, journal, balances string }
	samples := []sample{{root + "/examples/ledger/testdata", "journal.csv", "balances.csv"}}
	if folder := os.Getenv("DAYBOOK_ACCEPTANCE_DATA"); folder != "" {
		samples = append(samples, sample{folder, "ledger-3years.csv", "ledger-3years-balances.csv"})
	} else {
		t.Log("DAYBOOK_ACCEPTANCE_DATA is unset: importing only the bundled journal")
	}
	for _, s := range samples {
		t.Run(s.journal, func(t *testing.T) {
			database := postgrestest.URL(postgrestest.New(t))
			run := func(args ...string) {
				cmd := exec.CommandContext(t.Context(), ledger, args...)
				cmd.Env = append(os.Environ(), "DAYBOOK_DATABASE_URL="+database)
				output(t, cmd)
			}
			dir := t.TempDir()
			run("import", filepath.Join(s.folder, s.journal))
			run("export-history", filepath.Join(dir, "lake"))
			want := sortedRows(t, readFile(t, s.folder, s.balances))
			wantRows(t, dir, readFile(t, root, "examples/ledger/balances.sql"), want...)
		})
	}
}
