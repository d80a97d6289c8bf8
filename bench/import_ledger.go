package main

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/checks/release"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

// ledgerFigures compares "ledger import" with the released program, both with their default flags.
func ledgerFigures(ctx context.Context, e *env) ([]figure, error) {
	dir, err := os.MkdirTemp("", "daybook-ledger")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	journal, err := ledgerJournal(dir)
	if err != nil {
		return nil, err
	}
	released := filepath.Join(dir, "source")
	if err := release.Extract(ctx, "..", release.First, released); err != nil {
		return nil, err
	}
	var sides []side
	var balances string
	for _, version := range []struct{ name, source string }{{"current", ".."}, {release.First, released}} {
		binary := filepath.Join(dir, version.name)
		build := exec.CommandContext(ctx, "go", "build", "-C", version.source, "-trimpath", "-o", binary, "./examples/ledger")
		if out, err := build.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("build the %s ledger: %w: %s", version.name, err, out)
		}
		sides = append(sides, side{version.name, func() (float64, error) {
			rate, got, err := importLedger(ctx, e.server, binary, journal)
			if err == nil && (got == "" || balances != "" && got != balances) {
				err = fmt.Errorf("the balances are\n%s\nwant\n%s", got, balances)
			}
			balances = got
			return rate, err
		}})
	}
	rates, err := compare("entries/s", sides...)
	if err != nil {
		return nil, err
	}
	return []figure{newFigure("import", "ledger import of "+filepath.Base(journal), "×",
		"the same command at "+release.First, 5, true, divide(rates[0], rates[1]))}, nil
}

// importLedger imports into a new database. It measures from the first entry until all are published and in the read
// models, which excludes the migration.
func importLedger(ctx context.Context, server *pgserver.Server, binary, journal string) (rate float64, balances string, err error) {
	database, err := url.Parse(server.URL())
	if err != nil {
		return 0, "", err
	}
	database.Path = "/bench_ledger"
	if err := execOnServer(ctx, server, "CREATE DATABASE bench_ledger"); err != nil {
		return 0, "", err
	}
	cmd := exec.CommandContext(ctx, binary, "import", journal)
	cmd.Env = append(os.Environ(), pgserver.RunVariable+"="+database.String())
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		return 0, "", err
	}
	cmd.Stderr = cmd.Stdout
	start := time.Now()
	if err := cmd.Start(); err != nil {
		return 0, "", err
	}
	var output strings.Builder
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		line, entries := lines.Text(), 0
		if strings.HasPrefix(line, "importing ") {
			start = time.Now()
		} else if _, err := fmt.Sscanf(line, "imported: %d new", &entries); err == nil {
			rate = float64(entries) / time.Since(start).Seconds()
		}
		if !strings.HasPrefix(line, "time=") { // a log line may fall among the balances
			output.WriteString(line + "\n")
		}
	}
	if err := cmd.Wait(); err != nil || rate == 0 {
		return 0, "", fmt.Errorf("the import did not finish (%s):\n%s", cmd.ProcessState, &output)
	}
	_, balances, _ = strings.Cut(output.String(), "\n\n")
	return rate, balances, execOnServer(ctx, server, "DROP DATABASE bench_ledger WITH (FORCE)")
}

// ledgerJournal returns the journal in DAYBOOK_ACCEPTANCE_DATA. Without it, it generates one of about that size in dir.
func ledgerJournal(dir string) (string, error) {
	if data := os.Getenv("DAYBOOK_ACCEPTANCE_DATA"); data != "" {
		path := filepath.Join(data, "ledger-3years.csv")
		_, err := os.Stat(path)
		return path, err
	}
	fmt.Println("  DAYBOOK_ACCEPTANCE_DATA is unset: importing a generated journal")
	random := rand.New(rand.NewPCG(1, 1))
	text := []byte("txnidx,date,description,account,amount,commodity\n")
	for n := 1; n <= 1035; n++ {
		entry := fmt.Sprintf("%d,%s,Purchase %d", n, time.Date(2012, 1, n, 0, 0, 0, 0, time.UTC).Format(time.DateOnly), n)
		total := 0
		for range 1 + random.IntN(3) {
			amount := 1 + random.IntN(200)
			total += amount
			text = fmt.Appendf(text, "%s,expenses:%d,%d.00,USD\n", entry, random.IntN(50), amount)
		}
		text = fmt.Appendf(text, "%s,assets:%d,-%d.00,USD\n", entry, random.IntN(3), total)
	}
	path := filepath.Join(dir, "generated.csv")
	return path, os.WriteFile(path, text, 0o600)
}
