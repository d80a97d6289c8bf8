package laws

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// Law 3 for a view with many rows and with indexes: its next version has the same rows, indexes and dead letters.
// The gate needs seven programs to reach each way in which indexes return.
func TestViewsWithIndexesEqualTheirNextVersion(t *testing.T) {
	checkExactly(t, max(testscale.N(40), 7), func(r *rapid.T) {
		p := indexedDrawProgram(r)
		if !t.Run("program", p.run) {
			r.Fatalf("the law fails for %+v", p)
		}
	})
}

// indexedProgram is a generated view and its log. Event n belongs to stream n modulo viewsStreams, and changes Fanout rows.
type indexedProgram struct {
	Tenants        bool
	Indexes        [][]string
	Search         []string
	Events, Fanout int
	// Oversized is the event whose title no index can hold, or 0.
	Oversized int
	// Abandoned lets the next version begin as the latest release leaves it: with rows, and without the indexes that a killed
	// worker has dropped.
	Abandoned bool
}

func indexedDrawProgram(t *rapid.T) indexedProgram {
	p := indexedProgram{
		Tenants: rapid.Bool().Draw(t, "tenants"),
		Indexes: rapid.SampledFrom([][][]string{{{"title"}}, {{"title"}, {"sum"}}, {{"sum", "title"}}}).Draw(t, "indexes"),
		Search:  rapid.SampledFrom([][]string{nil, {"title"}}).Draw(t, "search"),
		Events:  rapid.IntRange(120, 200).Draw(t, "events"),
		Fanout:  rapid.SampledFrom([]int{20, 12, 2}).Draw(t, "rows of an event"),
	}
	if rapid.Bool().Draw(t, "index of a list") {
		p.Indexes = append(slices.Clone(p.Indexes), []string{"tags[]"})
	}
	switch rapid.SampledFrom([]string{"oversized", "none", "abandoned"}).Draw(t, "trouble") {
	case "oversized":
		p.Oversized = rapid.IntRange(1, p.Events).Draw(t, "oversized event")
	case "abandoned":
		p.Abandoned = true
	}
	return p
}

type indexedRow struct {
	Title string
	Sum   int
	Tags  []int
}

// keys returns rows of the event's own, and one that the events of its stream share.
func (p indexedProgram) keys(n int) []int {
	keys := []int{-1 - n%viewsStreams}
	for i := 1; i < p.Fanout; i++ {
		keys = append(keys, n*p.Fanout+i)
	}
	return keys
}

func (p indexedProgram) fold(row indexedRow, n int) indexedRow {
	var title strings.Builder
	fmt.Fprint(&title, "event ", n)
	for i := 0; n == p.Oversized && i < 200; i++ {
		fmt.Fprintf(&title, " %x", sha256.Sum256([]byte{byte(i)}))
	}
	return indexedRow{title.String(), row.Sum + n, []int{n % 3, n}}
}

// model is the oracle. The oversized event blocks its stream.
func (p indexedProgram) model() map[int]indexedRow {
	rows := map[int]indexedRow{}
	for n := 1; n <= p.Events; n++ {
		if p.Oversized > 0 && n >= p.Oversized && n%viewsStreams == p.Oversized%viewsStreams {
			continue
		}
		for _, key := range p.keys(n) {
			rows[key] = p.fold(rows[key], n)
		}
	}
	return rows
}

func (p indexedProgram) view(version int) projection.View[int, indexedRow] {
	type event = projection.Event[viewsEvent]
	return projection.View[int, indexedRow]{
		Name: "indexed", Version: version, CompatibleWith: version - 1, Events: viewsCatalog, Indexes: p.Indexes, Search: p.Search, ManualSwitch: true,
		Folds: []projection.Fold[int, indexedRow]{projection.OnEach(
			func(e event) []int { return p.keys(e.Payload.N) },
			func(_ int, row indexedRow, e event) indexedRow { return p.fold(row, e.Payload.N) })},
	}
}

// deploy starts an App with a version of the view, which waits for an operator's switch.
func (p indexedProgram) deploy(t *testing.T, pool *pgxpool.Pool, version int) *daybook.App {
	cfg := daybook.Config{Tenants: p.Tenants, MaxConns: apptest.FewConns, Logger: slog.New(slog.DiscardHandler)}
	cfg.Projections.BatchSize = 40
	cfg.Projections.Attempts = 1
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	app.Project(p.view(version))
	if p.Abandoned && version == 2 {
		livetest.Check(t, app.Migrate(t.Context()))
		livetest.Exec(t, pool, `SELECT readmodels."indexed_v2$ddl"('unindex', 0);
			INSERT INTO readmodels.indexed_v2 (`+p.keyColumns()+`, title, sum, tags) SELECT `+p.keyColumns()+`, '', 0, '[]' FROM readmodels.indexed_v1 LIMIT 1`)
	}
	return apptest.Start(t, app)
}

func (p indexedProgram) keyColumns() string {
	if p.Tenants {
		return "tenant, key"
	}
	return "key"
}

func (p indexedProgram) run(t *testing.T) {
	pool := pgtest.New(t)
	app := p.deploy(t, pool, 1)
	ctx, tenant := t.Context(), ""
	if p.Tenants {
		ctx, tenant = apptest.AddTenant(t, app, "acme"), "acme"
	}
	for n := 1; n <= p.Events; n++ {
		data, err := viewsCatalog.Encode(viewsEvent{N: n})
		livetest.Check(t, err)
		id := eventstore.NewStreamID("thing", strconv.Itoa(n%viewsStreams)).InTenant(tenant)
		_, err = app.Store().Append(ctx, eventstore.To(id, eventstore.AnyVersion, data))
		livetest.Check(t, err)
	}
	live := indexedRead(ctx, t, pool, 1)
	if diff := cmp.Diff(p.model(), live.Rows); diff != "" {
		t.Errorf("-model +live:\n%.1500s", diff)
	}
	p.deploy(t, pool, 2)
	if p.Abandoned {
		livetest.Check(t, admin.New(pool, "").Switch(t.Context(), "indexed", 2))
		livetest.Until(t, pool, "the switch", "SELECT role = 'active' FROM daybook.projection_versions WHERE version = 2")
	}
	if diff := cmp.Diff(live, indexedRead(ctx, t, pool, 2)); diff != "" {
		t.Errorf("-live +next:\n%.1500s", diff)
	}
	tagged := map[int]indexedRow{}
	page, err := p.view(2).Find(ctx, pool, projection.Query{Where: map[string]any{"tags": projection.Contains(1)}, Limit: 10_000})
	livetest.Check(t, err)
	for _, row := range page.Rows {
		tagged[row.Key] = row.State
	}
	maps.DeleteFunc(live.Rows, func(_ int, row indexedRow) bool { return !slices.Contains(row.Tags, 1) })
	if diff := cmp.Diff(live.Rows, tagged); diff != "" {
		t.Errorf("-rows with the tag +found:\n%.1500s", diff)
	}
}

// indexedVersion is what a version has stored.
type indexedVersion struct {
	Rows    map[int]indexedRow
	Indexes []string
	Blocked []int64
}

// indexedRead waits until a version has passed all events.
func indexedRead(ctx context.Context, t *testing.T, pool *pgxpool.Pool, version int) indexedVersion {
	livetest.Until(t, pool, "the end of the log",
		"SELECT coalesce(min(floor), 0) >= (SELECT max(position) FROM daybook.events) FROM daybook.segments WHERE version = $1", version)
	table := fmt.Sprint("readmodels.indexed_v", version)
	v := indexedVersion{
		Indexes: livetest.QueryColumn[string](t, pool,
			"SELECT substring(pg_get_indexdef(indexrelid) FROM ' USING .*') FROM pg_index WHERE indrelid = $1::text::regclass AND indisvalid ORDER BY 1", table),
		Blocked: livetest.QueryColumn[int64](t, pool, "SELECT first_position FROM daybook.parked WHERE version = $1 ORDER BY 1", version),
	}
	livetest.Check(t, pool.QueryRow(ctx, "SELECT jsonb_object_agg(key, jsonb_build_object('Title', title, 'Sum', sum, 'Tags', tags)) FROM "+table).Scan(&v.Rows))
	return v
}
