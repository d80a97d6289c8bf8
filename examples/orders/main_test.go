package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/shared/database"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

const sample = "testdata/orders.csv"

// killAtVariable makes the test binary run as the program. With the value "append:2", the program kills itself at its
// second append.
const killAtVariable = "ORDERS_TEST_KILL_AT"

func TestMain(m *testing.M) {
	at := os.Getenv(killAtVariable)
	if at == "" {
		os.Exit(m.Run())
	}
	cmd := (&program{observer: crashPoints{reach: killSelfAt(at)}}).command()
	cmd.SetArgs(os.Args[1:])
	fmt.Println("the program ended before its crash point:", cmd.Execute())
}

func killSelfAt(at string) func(point string) {
	target, count, _ := strings.Cut(at, ":")
	fatalVisit, _ := strconv.ParseInt(count, 10, 64)
	var visits atomic.Int64
	return func(point string) {
		if point != target || visits.Add(1) < fatalVisit {
			return
		}
		fmt.Println("killed at", at)
		self, _ := os.FindProcess(os.Getpid()) // cannot fail on Unix
		_ = self.Kill()
		select {} // no goroutine may pass the point before the signal takes effect
	}
}

type crashPoints struct {
	eventstore.NopObserver
	reach func(point string)
}

func (c crashPoints) ObserveAppend(eventstore.AppendObservation) { c.reach("append") }

func (c crashPoints) ObserveBatch(b eventstore.BatchObservation) {
	if b.Version < 0 { // the copy that a rebuild fills
		c.reach("replay")
	}
}

// cli runs commands on one database.
type cli struct {
	t    *testing.T
	pool *pgxpool.Pool
}

func (c cli) try(args ...string) (string, error) {
	var out strings.Builder
	cmd := (&program{url: exampletest.URL(c.pool)}).command()
	cmd.SetArgs(args)
	cmd.SetOut(&out)
	err := cmd.ExecuteContext(c.t.Context())
	return out.String(), err
}

func (c cli) run(args ...string) string {
	c.t.Helper()
	out, err := c.try(args...)
	exampletest.Check(c.t, err)
	return out
}

func (c cli) killAt(point string, args ...string) {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), os.Args[0], args...)
	cmd.Env = append(os.Environ(), killAtVariable+"="+point, database.Variable+"="+exampletest.URL(c.pool))
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "killed at "+point) {
		c.t.Fatalf("orders %v: got %v, want a kill at %s:\n%s", args, err, point, out)
	}
}

// checkReports compares the reports with those in the log's -expected.json file, except the entries named in omit.
func (c cli) checkReports(log string, omit ...string) {
	c.t.Helper()
	data, err := os.ReadFile(strings.TrimSuffix(log, ".csv") + "-expected.json")
	exampletest.Check(c.t, err)
	var want map[string]any
	exampletest.Check(c.t, json.Unmarshal(data, &want))
	for _, state := range omit {
		delete(want, state)
	}
	for state := range want {
		args := []string{"report", "-o", "json"}
		if limit, ok := strings.CutPrefix(state, "before "); ok {
			args = append(args, "--before", limit)
		}
		var got any
		exampletest.Check(c.t, json.Unmarshal([]byte(c.run(args...)), &got))
		if diff := cmp.Diff(want[state], got); diff != "" {
			c.t.Errorf("%s (-want +got):\n%s", state, diff)
		}
	}
}

func writeLog(t *testing.T, rows string) string {
	path := filepath.Join(t.TempDir(), "log.csv")
	exampletest.Check(t, os.WriteFile(path, []byte(header+rows), 0o600))
	return path
}

func wantText(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("got %v, want %q", got, want)
	}
}

func TestImportIsIdempotent(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	c := cli{t, exampletest.Database(t)}
	wantText(t, c.run("import", sample), "200 rows imported, 0 already present")
	wantText(t, c.run("import", sample), "0 rows imported, 200 already present")
	c.checkReports(sample)
}

func TestSecondFileWithTheSameEventIDs(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	c := cli{t, exampletest.Database(t)}
	c.run("import", writeLog(t, placed+"2,payment reminder,2025-03-02 09:00:00Z,,7,,\n"))
	otherPrice := strings.Replace(placed, "1250.5", "3", 1)
	for row, want := range map[string]string{
		otherPrice:                                     `order "7": item "a": event "1" was imported with other values`,
		"2,pay order,2025-03-02 09:00:00Z,,7,,":        `order "7": event "2" was imported with other values`,
		"3,payment reminder,2025-03-02 09:00:00Z,,7,,": `order "7": "payment reminder" already happened in event "2"`,
		"3,place order,2025-03-02 09:00:00Z,c,7,,1":    `order "7": "place order" already happened in event "1"`,
		"3,pay order,2025-02-01 09:00:00Z,,7,,":        `order "7": "pay order" needs an earlier "place order"`,
		"3,create package,2025-03-02 09:00:00Z,a,,p,":  `package "p": item "a": "create package" needs an earlier "pick item"`,
	} {
		_, err := c.try("import", writeLog(t, row))
		wantText(t, err, "log.csv: line 2: "+want)
	}
	c.run("import", writeLog(t, "1,place order,2025-04-01 09:00:00Z,c,8,,10"))
	c.run("import", writeLog(t, otherPrice), "--schema", "other")
	wantText(t, c.run("report"), " 1260.50\n")
	wantText(t, c.run("report", "--before", "2025-04-01T11:00:00+02:00"), " 1250.50\n")
	wantText(t, c.run("report", "--schema", "other"), " 3.00\n")
}

func TestReportsSurviveKillsAndRebuild(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	log := sample
	if exampletest.Factor() >= 1 {
		log = largestLog()
	}
	t.Log("importing", log)
	c := cli{t, exampletest.Database(t)}
	c.killAt("append:2", "import", log)
	wantText(t, c.run("import", log), fmt.Sprintf(", %d already present", 2*batchSize))
	c.checkReports(log)
	revenue, _ := sumByDay(t, log)
	c.checkRevenue(revenue)
	c.killAt("replay:1", "rebuild")
	c.checkReports(log)
	exampletest.Exec(t, c.pool, "UPDATE readmodels.sales_orders_v1 SET price = 0; DELETE FROM readmodels.sales_activity_v1")
	exampletest.Exec(t, c.pool, "UPDATE readmodels.sales_revenue SET value = 0")
	c.run("rebuild")
	c.checkReports(log)
	c.checkRevenue(revenue)
}

func largestLog() string {
	if dir := os.Getenv("DAYBOOK_ACCEPTANCE_DATA"); dir != "" {
		return filepath.Join(dir, "order-log.csv")
	}
	return sample
}

// Importing the whole acceptance log is slow under the race detector. Its first quarter is enough for the expected
// report that uses --before.
func TestReportOnTheStartOfTheLog(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	file, err := os.Open(largestLog())
	exampletest.Check(t, err)
	defer file.Close()
	commands, err := readLog(file, nil)
	exampletest.Check(t, err)
	c := cli{t, exampletest.Database(t)}
	p := program{url: exampletest.URL(c.pool)}
	cmd := p.command()
	cmd.SetContext(t.Context())
	exampletest.Check(t, p.run(cmd, func(ctx context.Context, s *shop) error {
		_, err := s.replay(ctx, commands[:min(len(commands), 5500)])
		return err
	}))
	c.run("rebuild")
	c.checkReports(file.Name(), "end of log")
}
