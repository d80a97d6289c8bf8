//go:build unix

package pgbouncer

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const root = "../.."

// program is the path of an executable.
type program string

func build(t *testing.T, pkg string) program {
	t.Helper()
	path := filepath.Join(t.TempDir(), filepath.Base(pkg))
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-C", root, "-buildvcs=false", "-o", path, pkg).CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", pkg, err, out)
	}
	return program(path)
}

// run expects the program to succeed and to print want. It returns the output.
func (p program) run(t *testing.T, url, want string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), string(p), args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "DAYBOOK_DATABASE_URL="+url), &stderr
	out, err := cmd.Output()
	if err != nil || !strings.Contains(string(out), want) {
		t.Fatalf("%s %q: error %v, want %q in:\n%s\n%s", filepath.Base(string(p)), args, err, want, out, &stderr)
	}
	return string(out)
}

func TestLedgerImport(t *testing.T) {
	folder, journal, balances := os.Getenv("DAYBOOK_ACCEPTANCE_DATA"), "ledger-3years.csv", "ledger-3years-balances.csv"
	if folder == "" {
		folder, journal, balances = root+"/examples/ledger/testdata", "journal.csv", "balances.csv"
	}
	want, err := os.ReadFile(filepath.Join(folder, balances))
	check(t, err)
	ledger, url := build(t, "./examples/ledger"), serve(t)
	ledger.run(t, url, "", "import", filepath.Join(folder, journal))
	got := ledger.run(t, url, "", "balances", "--output", "csv")
	if !slices.Equal(slices.Sorted(strings.Lines(got)), slices.Sorted(strings.Lines(string(want)))) {
		t.Errorf("the balances are\n%s\nwant\n%s", got, want)
	}
}

func TestCheckout(t *testing.T) {
	checkout, url := build(t, "./examples/checkout"), serve(t)
	checkout.run(t, url, "nothing is missing", "-orders", "40", "-review", "1s")
	checkout.run(t, url, "nothing is missing", "-orders", "10", "-chaos", "-outage", "1s") // runs the workers in child processes
}
