package e2e_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestHistoryFilesWriteOnlyWhatIsNew(t *testing.T) {
	t.Parallel()
	s := newLakeSite(t)
	var rendered atomic.Int64
	r := s.program(watchJotted(func(string) { rendered.Add(1) }))
	r.events = eventstore.NewCatalog(jottedType)
	s.export(r, 1, 1)
	wantHistory(t, s.dir)
	rendered.Store(0)

	r.add("thing-1", jotted{"a"})
	s.export(r, 1, 1)
	s.continueAfter(49_999)
	r.add("thing-1", jotted{"b"}, jotted{"c"})
	s.continueAfter(9_000_000)
	r.add("thing-1", jotted{"d"})
	s.export(r, 1, 3)
	wantUntouched(t, s.dir, func() { s.export(r, 1, 0) })
	wantHistory(t, s.dir, "a", "b", "c", "d")
	if rendered.Load() != 4+1+3 {
		t.Errorf("got %d rendered events, want each of the 4 once, and the first of each earlier file in each run", rendered.Load())
	}
	if log := s.log.String(); !strings.Contains(log, "position=50000 end=9000001") {
		t.Errorf("got no progress in the log:\n%s", log)
	}
}

func TestHistoryFilesReportAChangedUpcaster(t *testing.T) {
	t.Parallel()
	s := newLakeSite(t)
	type old jotted
	convert := strings.ToLower
	r := s.program(eventstore.TypeOf[jotted]("jotted", eventstore.Upcast(1, func(e old) (jotted, error) { return jotted{convert(e.Text)}, nil })))
	r.events = eventstore.NewCatalog(jottedType)
	wantWarnings := func(want int) {
		t.Helper()
		if got := strings.Count(s.log.String(), "renders an event differently"); got != want {
			t.Errorf("got %d warnings, want %d", got, want)
		}
	}
	r.add("thing-1", jotted{"a"})
	s.export(r, 1, 1)
	s.export(r, 1, 0)
	wantWarnings(0)

	convert = strings.ToUpper
	r.add("thing-1", jotted{"b"})
	s.export(r, 1, 1)
	s.export(r, 1, 0)
	wantWarnings(2)

	s.export(r, 2, 1)
	s.export(r, 2, 0)
	wantWarnings(2)
	wantHistory(t, s.dir, "A", "B")
}

func TestHistoryFilesEqualTheEventTable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newLakeSite(t)
	type pair struct{ A, B string }
	type contacted struct{ Member, Mail string }
	pairType := eventstore.TypeOf[pair]("pair")
	old := s.program(pairType, eventstore.TypeOf[contacted]("joined"), jottedType)
	old.add("thing-\"é\\", pair{"x\n", "<y>"}, contacted{"m1", secret})
	s.export(old, 1, 1)

	split := eventstore.Split(pairType, func(p pair) ([]any, error) { return []any{jotted{p.A}, jotted{p.B}}, nil }, jottedType)
	r := s.release(1, split, jottedType, eventstore.TypeOf[joinedAsJSON]("joined")).start()
	metadata := eventstore.Metadata{Actor: secret, Headers: map[string]string{"from": secret}, Tenant: "t", CorrelationID: "c", CausationID: "d"}
	r.add("thing-2", joinedAsJSON{"m2", secret},
		eventstore.EventData{Type: "stranger", Data: []byte(secret), Metadata: metadata},
		eventstore.EventData{Type: "jotted", ContentType: "application/json", Data: []byte(secret)})
	r.settle()
	s.wantRefusal(r, 1, `["joined" "jotted" "pair"] have changed`, "pass version 2")
	s.export(r, 2, 1)
	s.wantRefusal(old, 1, "below the directory's version 2")

	lines := historyLines(t, s.dir)
	equal := livetest.QueryValue[int](t, s.pool, `
SELECT count(*) FROM (SELECT r.* FROM unnest($1::text[]) line, jsonb_populate_record(NULL::readmodels.events, line::jsonb) r
                      INTERSECT TABLE readmodels.events) same`, lines)
	if equal != 6 || len(lines) != 6 {
		t.Errorf("got %d rows of the table in %q, want 6", equal, lines)
	}
	columns, err := os.ReadFile(filepath.Join(s.dir, "columns.sql"))
	livetest.Check(t, err)
	for _, name := range livetest.QueryColumn[string](t, s.pool, "SELECT DISTINCT jsonb_object_keys(to_jsonb(e)) FROM readmodels.events e") {
		if !bytes.Contains(columns, []byte(`"`+name+`": `)) {
			t.Errorf("got no type for the column %s", name)
		}
	}
	all := strings.Join(lines, "") + s.log.String()
	if strings.Contains(all, secret) || !strings.Contains(all, "type=jotted reason=unreadable events=1") {
		t.Errorf("want a warning and no personal value in:\n%s", all)
	}
}

func TestHistoryFilesFollowTheCatalogs(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newLakeSite(t)
	type measured struct {
		Big     *big.Int
		Max     uint64
		Numbers []json.Number
	}
	more := eventstore.NewCatalog(eventstore.TypeOf[measured]("measured"))
	data, err := more.Encode(measured{new(big.Int).Lsh(big.NewInt(1), 70), math.MaxUint64, []json.Number{"1.50", "-9007199254740993", "0.12345678901234567891", "1e999", "1e-999"}})
	livetest.Check(t, err)
	r := s.program(jottedType)
	r.add("gauge-1", data)
	s.continueAfter(50_000)
	r.add("thing-1", jotted{"a"})
	s.export(r, 1, 2)
	s.export(r, 1, 0)
	wantHistory(t, s.dir, "unknown type", "a")
	if n := strings.Count(s.log.String(), "pass its catalog to ExportHistory"); n != 2 {
		t.Errorf("got %d warnings, want one from each run", n)
	}

	s.export(r, 1, 1, more)
	const want = `{"Big":"1180591620717411303424","Max":18446744073709551615,"Numbers":[1.50,-9007199254740993,"0.12345678901234567891","1e999","1e-999"]}`
	if line := historyLines(t, s.dir)[0]; !strings.Contains(line, want) {
		t.Errorf("got %s, want the payload %s", line, want)
	}
	s.wantRefusal(r, 1, `["measured"], which this program lacks`, "pass version 2")
	s.export(r, 2, 2)

	r.add("thing-1", eventstore.EventData{Type: "jotted", SchemaVersion: 2, ContentType: "application/json", Data: []byte("{}")})
	if _, err := r.ExportHistory(t.Context(), s.dir, 2); !errors.Is(err, eventstore.ErrNewerVersion) {
		t.Errorf("got %v, want ErrNewerVersion", err)
	}
	wantHistory(t, s.dir, "unknown type", "a")
}

func TestHistoryFilesRefuseOtherDirectories(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newLakeSite(t)
	r := s.program(jottedType)
	s.export(r, 1, 1)
	livetest.Check(t, os.Remove(filepath.Join(s.dir, ".lock")))
	s.wantRefusal(newLakeSite(t).program(jottedType), 2, "another store", "export to an empty directory")
	s.wantRefusal(r, 0, "version", "start with 1")
	livetest.Check(t, os.WriteFile(filepath.Join(s.dir, "copy.jsonl.gz"), nil, 0o600))
	s.wantRefusal(r, 1, "copy.jsonl.gz", "move it")

	data, err := os.ReadFile(filepath.Join(s.dir, "manifest.json"))
	livetest.Check(t, err)
	manifest := string(data)
	for _, c := range []struct{ name, content, want string }{
		{"notes.txt", "", "but no manifest.json"},
		{firstHistoryFile, "", "but no manifest.json"},
		{"manifest.json", "", "is damaged"},
		{"manifest.json", "null", "is damaged"},
		{"manifest.json", `{"name": "a web app"}`, "another program"},
		{"manifest.json", manifest[:len(manifest)/2], "restore it from a copy"},
		{"manifest.json", strings.Replace(manifest, `"0":`, `"7":`, 1), "impossible positions"},
		{"manifest.json", `{"daybook_history": 2, "files": []}`, "upgrade Daybook"},
		{"manifest.json", "\ufeff" + strings.ReplaceAll(manifest, "\n", "\r\n"), ""},
		{"manifest.json.X.partial", "{", ""},
		{".gitkeep", "", ""},
	} {
		s.dir = t.TempDir()
		livetest.Check(t, os.WriteFile(filepath.Join(s.dir, c.name), []byte(c.content), 0o600))
		if c.want == "" {
			s.export(r, 1, 1)
		} else {
			s.wantRefusal(r, 1, c.want)
		}
	}
	for dir, want := range map[string]string{"": "is empty", "s3://history": "local directory", filepath.Join(s.dir, ".gitkeep"): "name a directory"} {
		_, err := r.ExportHistory(t.Context(), dir, 1)
		apptest.WantError(t, err, want)
	}
}

func TestHistoryFilesFollowDeletionsAsWorkerRole(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newLakeSite(t)
	r := s.program(jottedType).run()
	job := &tableRelease{App: daybook.New(livetest.RuntimeRole(t, s.pool, "daybook"), s.cfg)}
	t.Cleanup(job.Close)
	registerThings(job.App, "thing", r.events)
	r.add("thing-gone", jotted{"a"})
	for i, stream := range []string{"thing-kept", "thing-gone", "thing-kept"} {
		r.add(stream, jotted{stream})
		s.continueAfter(50_000 * int64(i+1))
	}
	s.export(job, 1, 3)
	_, err := r.DeleteStream(t.Context(), eventstore.NewStreamID("thing", "gone"), "ann", "test")
	livetest.Check(t, err)
	s.export(job, 1, 3) // two with deleted events, and one with the tombstone
	wantHistory(t, s.dir, "thing-kept", "thing-kept")
	s.export(job, 1, 0)

	s.dir = t.TempDir() // a new directory has the emptied file too, which overwrites its copy in a bucket
	s.export(job, 1, 4)
}

func TestHistoryFilesFollowTenantsOnShards(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	dir := t.TempDir()
	pools := map[string]*pgxpool.Pool{"s1": pgtest.New(t, pgtest.WithShortCaches()), "s2": pgtest.New(t, pgtest.WithShortCaches())}
	var moveNow atomic.Bool
	var shards *daybook.Shards
	watched := eventstore.NewCatalog(watchJotted(func(string) {
		if moveNow.Swap(false) {
			livetest.Check(t, shards.Move(ctx, "globex", "s1"))
		}
	}))
	shards = daybook.NewShards(pools, configWithKeyset(t), func(app *daybook.App) { apptest.RegisterOrders(app) })
	t.Cleanup(shards.Close)
	livetest.Check(t, shards.Migrate(ctx))
	for tenant, shard := range map[string]string{"acme": "s1", "globex": "s2"} {
		livetest.Check(t, shards.Add(ctx, tenant, shard))
		_, err := shards.Apps()[shard].Store().Append(daybook.WithTenant(ctx, tenant), writeJotted(t, tenant+"/1", tenant))
		livetest.Check(t, err)
	}
	livetest.Start(t, func(ctx context.Context) error { return shards.Run(ctx) })
	export := func(ctx context.Context, dir string, version int) error {
		_, err := shards.ExportHistory(ctx, dir, version, watched)
		return err
	}
	livetest.Check(t, export(ctx, dir, 1))
	wantHistory(t, dir+"/s2", "globex")
	first := shards.Apps()["s1"]
	wantUntouched(t, dir, func() {
		apptest.WantError(t, export(daybook.WithTenant(ctx, "acme"), dir, 1), "cover all tenants")
		apptest.WantError(t, export(ctx, dir+"/s1", 1), "none of the shards")
		_, err := first.ExportHistory(ctx, dir, 1, watched)
		apptest.WantError(t, err, "but no manifest.json")
	})

	moveNow.Store(true) // while the target is being exported, and before the source's turn
	livetest.Check(t, export(ctx, dir, 2))
	wantHistory(t, dir+"/s1", "acme", "globex")
	wantHistory(t, dir+"/s2")

	livetest.Check(t, first.Tenants().Suspend(ctx, "acme", "ann", "test"))
	_, err := first.Tenants().Delete(ctx, "acme", "ann", "test")
	livetest.Check(t, err)
	livetest.Check(t, export(ctx, dir, 2))
	wantHistory(t, dir+"/*", "globex")

	livetest.Check(t, os.Truncate(dir+"/s1/manifest.json", 1))
	livetest.Check(t, os.RemoveAll(dir+"/s2"))
	apptest.WantError(t, export(ctx, dir, 2), `shard "s1"`, "is damaged")
	wantHistory(t, dir+"/s2")
}

func writeJotted(t *testing.T, id, text string) eventstore.Write {
	data, err := eventstore.NewCatalog(jottedType).Encode(jotted{text})
	livetest.Check(t, err)
	return eventstore.Write{Stream: eventstore.NewStreamID("thing", id), Expected: eventstore.AnyVersion, Events: []eventstore.EventData{data}}
}

// The test is not parallel, because it measures the heap.
func TestHistoryFilesHoldFewLargePayloads(t *testing.T) {
	testscale.Long(t)
	s := newLakeSite(t)
	r := s.program(eventstore.TypeOf[home]("home"))
	const events, size = 64, 512 << 10
	for range events {
		r.add("large-1", writeJotted(t, "1", strings.Repeat("x", size)).Events[0])
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	var seen, growth int64
	s.export(r, 1, 1, eventstore.NewCatalog(watchJotted(func(text string) {
		if len(text) == size {
			seen++
		}
		if seen%16 == 0 {
			growth = max(growth, heap()-before)
		}
	})))
	if seen != events || growth > events*size/2 {
		t.Errorf("got %d more bytes of heap for %d events, want less than half of their size", growth, seen)
	}
}
