package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// dumpReadModels returns the sorted rows of all read model tables as text. It leaves out the time of recording, which
// differs between two imports.
func dumpReadModels(t *testing.T, pool *pgxpool.Pool) string {
	t.Helper()
	query := func(sql string) []string {
		rows, err := pool.Query(t.Context(), sql)
		if err != nil {
			t.Fatal(err)
		}
		texts, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err != nil {
			t.Fatal(err)
		}
		return texts
	}
	var dump strings.Builder
	tables := query("SELECT tablename::text FROM pg_tables WHERE schemaname = 'readmodels' ORDER BY 1")
	for _, table := range tables {
		fmt.Fprintf(&dump, "%s\n", table)
		for _, row := range query(fmt.Sprintf(`SELECT (to_jsonb(t) - 'recorded_at')::text COLLATE "C" FROM readmodels.%s AS t ORDER BY 1`, pgx.Identifier{table}.Sanitize())) {
			dump.WriteString(row + "\n")
		}
	}
	if len(tables) != 4 || strings.Count(dump.String(), "\n") < 30 {
		t.Fatalf("want 4 read model tables and at least 30 lines, got\n%s", &dump)
	}
	return dump.String()
}

// wantReadModels compares two dumps byte for byte.
func wantReadModels(t *testing.T, got, want string) {
	t.Helper()
	if got == want {
		return
	}
	have := make(map[string]bool)
	for row := range strings.Lines(want) {
		have[row] = true
	}
	for row := range strings.Lines(got) {
		if !have[row] {
			t.Errorf("unexpected row in the read models: %s", row)
		}
	}
	t.Error("the read models differ")
}

func TestSourcesBuildSameReadModels(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	journals := samples(t)
	if exampletest.Factor() < 1 {
		journals = journals[:1]
	}
	for _, want := range journals {
		t.Run(filepath.Base(want.journal), func(t *testing.T) {
			t.Parallel()
			dumps := map[string]string{}
			for _, from := range []string{"stream", "log"} {
				s, pool := newShell(t)
				out := s.mustRun(t, "import", "--source", from, want.journal)
				if strings.Contains(out, "to published") != (from == "stream") {
					t.Errorf("--source %s: want a publish lag only for stream, got\n%s", from, out)
				}
				dumps[from] = dumpReadModels(t, pool)
				audit(t, s, pool, want.journal)
			}
			wantReadModels(t, dumps["stream"], dumps["log"])
		})
	}
}

func TestUnknownSource(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"import", "work"} {
		args := []string{command, "--source", "kafka"}
		if command == "import" {
			args = append(args, bundledSample(t).journal)
		}
		if r := (shell{url: "postgres://127.0.0.1:1/none"}).run(t, args...); r.code != 1 || !strings.Contains(r.stderr, "use stream or log") {
			t.Errorf("%s: %d %s", command, r.code, r.stderr)
		}
	}
}

// An import is stopped repeatedly, by SIGINT or SIGKILL, and resumed with the other source each time.
func TestSwitchSourceDuringImport(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	path := longJournal(t)
	total := minEventCount(t, path)
	reference, pool := newShell(t)
	reference.mustRun(t, "import", "--source", "log", path)
	want := dumpReadModels(t, pool)

	s, pool := newShell(t)
	sources := []string{"stream", "log"}
	changes := 4 + exampletest.N(8)
	midImport := 0
	for i := range changes {
		end := func(p *os.Process) error { return p.Signal(os.Interrupt) }
		if i%4 > 1 {
			end = func(p *os.Process) error { return p.Kill() }
		}
		interrupted, r := s.runAndInterrupt(t, pool, 1+i*total/changes, time.Duration(i)*5*time.Millisecond, end, "import", oneByOne, "--source", sources[i%2], path)
		if interrupted {
			midImport++
		} else if r.code != 0 {
			t.Fatalf("import: got exit code %d, want 0:\n%s", r.code, r.stderr)
		}
	}
	if midImport < changes/2 {
		t.Errorf("only %d of %d changes came in the middle of the import", midImport, changes)
	}
	s.mustRun(t, "import", path)
	wantReadModels(t, dumpReadModels(t, pool), want)
	audit(t, s, pool, path)
}
