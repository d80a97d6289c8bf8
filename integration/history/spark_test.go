//go:build unix

package history

import (
	"bufio"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	sparkSession = `
import sys
from pyspark.sql import SparkSession

spark = (SparkSession.builder.master("local[1]")
    .config("spark.driver.bindAddress", "127.0.0.1").config("spark.driver.host", "127.0.0.1")
    .config("spark.ui.enabled", "false").config("spark.sql.shuffle.partitions", "1").getOrCreate())
`
	// sparkAnswers prints a line for each that it reads. Of the next two batches, the second begins after the request.
	sparkAnswers = `
def latest_batch():
    return query.lastProgress["batchId"] if query.lastProgress else -1

def fees(events):
    permits = events.where("type = 'permit.issued'").selectExpr("get_json_object(payload, '$.Fee')")
    return sorted(int(row[0]) for row in permits.collect())

for _ in sys.stdin:
    asked = latest_batch()
    while latest_batch() < asked + 2:
        query.awaitTermination(1)
    files, copy = history(), spark.read.parquet("events").drop("file")
    empty = sum(1 for row in files.collect() if None in (row.position, row.id, row.stream_id, row.type, row.recorded_at))
    differences = files.exceptAll(copy).count() + copy.exceptAll(files).count()
    print("answer:", fees(files), "with", empty, "empty rows and", differences, "differences", flush=True)
query.stop()
spark.stop()
`
)

// startSpark runs the guide's two recipes in dir. ask returns what they see of the present files.
func startSpark(t *testing.T, dir string) (ask func() string) {
	follow := strings.Replace(guideBlock(t, "python", "foreachBatch"), `"1 minute"`, `"1 second"`, 1)
	cmd := pyspark.command(t, dir, "-c", sparkSession+guideBlock(t, "python", "COLUMNS =")+follow+sparkAnswers)
	cmd.Env = append(cmd.Env, "PATH="+filepath.Dir(cmd.Path)+":/usr/bin:/bin", "TMPDIR="+dir, "SPARK_LOCAL_DIRS="+dir,
		"SPARK_LOCAL_IP=127.0.0.1", "SPARK_LOCAL_HOSTNAME=localhost")
	cmd.Stderr = t.Output()
	requests, err := cmd.StdinPipe()
	livetest.Check(t, err)
	answers, err := cmd.StdoutPipe()
	livetest.Check(t, err)
	cmd.Cancel = requests.Close // the script then stops its JVM
	livetest.Check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	lines := bufio.NewScanner(answers)
	return func() string {
		t.Helper()
		_, err := io.WriteString(requests, "\n")
		livetest.Check(t, err)
		for lines.Scan() {
			if answer, ok := strings.CutPrefix(lines.Text(), "answer: "); ok {
				return answer
			}
		}
		t.Fatalf("Spark has ended without an answer; error %v", lines.Err())
		return ""
	}
}

func TestSparkRecipesCountEachEventOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	o := newOffice(t)
	town := apptest.AddTenant(t, o.app, "town")
	o.record(town, "kept", issued{"north", 1})
	o.export()
	ask := startSpark(t, o.dir)
	want := func(fees string) {
		t.Helper()
		if got, want := ask(), fees+" with 0 empty rows and 0 differences"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	want("[1]")

	o.record(town, "kept", issued{"north", 2}) // a file grows
	o.continueInNextFile()
	o.record(town, "deleted", issued{"north", 3}) // the deletion empties this file
	o.continueInNextFile()
	o.record(town, "kept", issued{"north", 4})
	o.export()
	want("[1, 2, 3, 4]")

	_, err := o.app.DeleteStream(town, eventstore.NewStreamID("permit", "deleted"), "ann", "test")
	livetest.Check(t, err)
	o.export()
	want("[1, 2, 4]")
}
