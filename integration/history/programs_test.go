//go:build unix

package history

import (
	"cmp"
	"encoding/csv"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

const root = "../.."

// program is a program in a conda environment.
type program struct{ name, variable, defaultPrefix, condaPackages string }

var (
	duckdb  = program{"duckdb", "DAYBOOK_DUCKDB", "/opt/daybook-test/duckdb", "duckdb-cli=1.5"}
	pyspark = program{"python", "DAYBOOK_SPARK", "/opt/daybook-test/spark", "pyspark=4 openjdk=21"}
	rclone  = program{"rclone", "DAYBOOK_RCLONE", "/opt/daybook-test/rclone", "rclone=1"}
	seaweed = program{"weed", "DAYBOOK_SEAWEEDFS", "/opt/daybook-test/seaweedfs", "seaweedfs=4.18"}
)

// command returns a command that runs in dir. It inherits no environment, so it finds none of the user's settings,
// credentials or proxies.
func (p program) command(t *testing.T, dir string, args ...string) *exec.Cmd {
	t.Helper()
	prefix := cmp.Or(os.Getenv(p.variable), p.defaultPrefix)
	path := filepath.Join(prefix, "bin", p.name)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%s is not installed (%v): set %s to its conda environment, or run: %s", p.name, err, p.variable,
			safetext.Command("micromamba create -y -p %s -c conda-forge "+p.condaPackages, prefix))
	}
	cmd := exec.CommandContext(t.Context(), path, args...)
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir}
	return cmd
}

// output expects cmd to succeed, and returns its standard output.
func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s\n%s", cmd, err, out, &stderr)
	}
	return string(out)
}

// query runs a script with DuckDB in dir, and returns its rows. DuckDB may use only its built-in extensions.
func query(t *testing.T, dir, script string) []string {
	t.Helper()
	cmd := duckdb.command(t, dir, "-bail", "-csv")
	cmd.Stdin = strings.NewReader("SET autoinstall_known_extensions = false;\nSET autoload_known_extensions = false;\n" + script)
	return sortedRows(t, output(t, cmd))
}

// sortedRows returns the rows of CSV text below its header, with "|" between the fields.
func sortedRows(t *testing.T, text string) (rows []string) {
	t.Helper()
	records, err := csv.NewReader(strings.NewReader(text)).ReadAll()
	livetest.Check(t, err)
	for _, record := range records[min(1, len(records)):] {
		rows = append(rows, strings.Join(record, "|"))
	}
	slices.Sort(rows)
	return rows
}

func wantRows(t *testing.T, dir, script string, want ...string) {
	t.Helper()
	if got := query(t, dir, script); !slices.Equal(got, want) {
		t.Errorf("%s\ngot  %q\nwant %q", script, got, want)
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	livetest.Check(t, err)
	return string(data)
}

// guideBlock returns the first code block of the guide that is in language and contains text.
func guideBlock(t *testing.T, language, text string) string {
	t.Helper()
	for part := range strings.SplitSeq(readFile(t, root, "docs/guides/history-files.md"), "```") {
		if code, ok := strings.CutPrefix(part, language+"\n"); ok && strings.Contains(code, text) {
			return code
		}
	}
	t.Fatalf("the guide has no %s block with %q", language, text)
	return ""
}
