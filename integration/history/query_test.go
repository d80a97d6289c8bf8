//go:build unix

package history

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	readColumns = ".read lake/columns.sql\n"
	allLines    = "history('lake/*.jsonl.gz')"
	parquetFile = "'history.parquet'"
	// filePositions is the number of log positions in a file.
	filePositions = 50_000
	// sampledFiles is the number of files from which DuckDB guesses types, unless it is given them.
	sampledFiles = 32
)

type (
	// issued is the event of the guide's query.
	issued struct {
		District string
		Fee      float64
	}
	surveyed struct {
		Parcel int64
		Area   json.Number
		Note   string
	}
)

var (
	events     = eventstore.NewCatalog(eventstore.TypeOf[issued]("permit.issued"), eventstore.TypeOf[surveyed]("permit.surveyed"))
	permitType = aggregate.Define("permit", func(n int, _ any) int { return n + 1 }, events)
)

// office is a running App with tenants. It exports to the directory lake in dir.
type office struct {
	t    *testing.T
	pool *pgxpool.Pool
	app  *daybook.App
	dir  string
}

func newOffice(t *testing.T) office {
	pool := postgrestest.New(t)
	app := apptest.NewWithTenants(t, pool, func(app *daybook.App) { daybook.Aggregate(app, permitType) })
	return office{t: t, pool: pool, app: apptest.Start(t, app), dir: t.TempDir()}
}

func (o office) record(ctx context.Context, permit string, payload any) {
	o.t.Helper()
	data, err := events.Encode(payload)
	livetest.Check(o.t, err)
	stream := eventstore.NewStreamID("permit", permit).InTenant(eventstore.MetadataFrom(ctx).Tenant)
	_, err = o.app.Store().Append(ctx, eventstore.To(stream, eventstore.AnyVersion, data))
	livetest.Check(o.t, err)
}

func (o office) continueInNextFile() {
	livetest.Exec(o.t, o.pool, "SELECT setval('daybook.log_position', last_value + $1) FROM daybook.log_position", filePositions)
}

func (o office) export() {
	o.t.Helper()
	_, err := o.app.ExportHistory(o.t.Context(), filepath.Join(o.dir, "lake"), 1)
	livetest.Check(o.t, err)
}

// wantFees runs the guide's statements in dir. They sum the fees by district, and write a Parquet file.
func wantFees(t *testing.T, dir string, want ...string) {
	t.Helper()
	wantRows(t, dir, guideBlock(t, "sql", parquetFile), want...)
	const differences = "SELECT count(*) FROM ((FROM %[1]s EXCEPT ALL FROM %[2]s) UNION ALL (FROM %[2]s EXCEPT ALL FROM %[1]s));"
	wantRows(t, dir, readColumns+fmt.Sprintf(differences, allLines, parquetFile), "0")
}

func TestSumsFollowAppendsAndDeletions(t *testing.T) {
	t.Parallel()
	t.Run("directory", func(t *testing.T) {
		followChanges(t, func(dir string) string { return dir })
	})
	t.Run("S3", func(t *testing.T) {
		testscale.Long(t)
		store := startObjectStore(t)
		analyst := t.TempDir()
		followChanges(t, func(dir string) string {
			store.carry(dir, analyst)
			return analyst
		})
	})
}

// followChanges exports after each change of a store, and queries the directory that deliver returns.
func followChanges(t *testing.T, deliver func(dir string) string) {
	o := newOffice(t)
	want := func(fees ...string) {
		t.Helper()
		livetest.Check(t, apptest.WaitIdle(t, o.app))
		o.export()
		wantFees(t, deliver(o.dir), fees...)
	}
	want()

	town := apptest.AddTenant(t, o.app, "town")
	village := apptest.AddTenant(t, o.app, "village")
	o.record(town, "kept", issued{"north", 0.1})
	o.record(town, "deleted", issued{"north", 20})
	o.record(village, "kept", issued{"south", 300})
	want("north|20.10", "south|300.00")

	o.record(town, "kept", issued{"north", 0.2})
	o.continueInNextFile()
	o.record(town, "deleted", issued{"west", 4000}) // the deletion empties this file
	o.continueInNextFile()
	o.record(village, "kept", issued{"south", 1.5})
	want("north|20.30", "south|301.50", "west|4000.00")

	_, err := o.app.DeleteStream(town, eventstore.NewStreamID("permit", "deleted"), "ann", "test")
	livetest.Check(t, err)
	want("north|0.30", "south|301.50")

	livetest.Check(t, o.app.Tenants().Suspend(t.Context(), "village", "ann", "test"))
	_, err = o.app.Tenants().Delete(t.Context(), "village", "ann", "test")
	livetest.Check(t, err)
	want("north|0.30")
}

func TestDuckDBReadsExactValues(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	town := apptest.AddTenant(t, o.app, "town")
	for range sampledFiles {
		o.record(town, "whole", issued{"north", 1})
		o.continueInNextFile()
	}
	o.record(town, "fraction", issued{"south", 1.5})
	survey := surveyed{Parcel: math.MaxInt64, Area: "1234567890123456789.0123456789", Note: "Łódź, \"east\"\n\\ 🌳"}
	o.record(town, "survey", survey)
	o.export()

	wantFees(t, o.dir, "north|32.00", "south|1.50")
	for _, source := range []string{allLines, parquetFile} {
		sql := "SELECT tenant, aggregate_id, version, typeof(recorded_at), payload ->> 'Parcel', payload ->> 'Area', payload ->> 'Note' FROM " +
			source + " WHERE type = 'permit.surveyed';"
		wantRows(t, o.dir, readColumns+sql, fmt.Sprintf("town|survey|1|TIMESTAMP WITH TIME ZONE|%d|%s|%s", survey.Parcel, survey.Area, survey.Note))
	}

	t.Run("events in the files of two shards count once", func(t *testing.T) {
		dir := t.TempDir()
		for _, shard := range []string{"s1", "s2"} {
			livetest.Check(t, os.CopyFS(filepath.Join(dir, "lake", shard), os.DirFS(filepath.Join(o.dir, "lake"))))
		}
		want := query(t, o.dir, readColumns+"FROM "+allLines+";")
		wantRows(t, dir, guideBlock(t, "sql", "DISTINCT ON"), want...)
	})
}
