package pgstore_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func ordinals(events []eventstore.RecordedEvent) (positions []int64) {
	for _, e := range events {
		positions = append(positions, e.Position.Ordinal())
	}
	return positions
}

// scanPages returns the positions of each page of q, each followed by the position up to which it has searched.
func scanPages(t *testing.T, r eventlog.Reader, q eventlog.Query) string {
	t.Helper()
	var pages []string
	for q.After < q.Through {
		page, err := r.Scan(t.Context(), q)
		livetest.Check(t, err)
		q.After = page.Through.Ordinal()
		pages = append(pages, fmt.Sprint(ordinals(page.Events), q.After))
	}
	return strings.Join(pages, ", ")
}

func TestEventlogPagesAndFilters(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, pool := t.Context(), smallRanges(t)
	store := openStore(t, pool, pgstore.Config{})
	event := func(name string, size int) eventstore.EventData {
		return eventstore.EventData{Type: name, Data: make([]byte, size)}
	}
	renamed := event("b", 1)
	renamed.Metadata.Headers = map[string]string{upcast.ReplacesHeader: "(b<old)"}
	large := event("large", pagesize.Bytes/4)
	mustAppend(t, store, eventstore.To(eventstore.NewStreamID("small", "1"), eventstore.NoStream, event("old", 1), event("a", 1), renamed, event("a", 1)))
	for range 5 {
		mustAppend(t, store, eventstore.To(eventstore.NewStreamID("big", "1"), eventstore.AnyVersion, large))
	}
	for _, mode := range []pgx.QueryExecMode{0, pgx.QueryExecModeExec} {
		r := eventlog.Reader{DB: pool, Mode: mode}
		for want, q := range map[string]eventlog.Query{
			"[1 2] 2, [3 4] 4":           {Through: 4, Limit: 2},
			"[2 3] 3, [4] 4":             {After: 1, Through: 4, Limit: 2},
			"[5 6 7 8] 8, [9] 20":        {After: 4, Through: 20, Limit: 100},
			"[1 3] 9":                    {Through: 9, Limit: 100, Types: []string{"old"}},
			"[2] 3, [4] 6, [] 8":         {Through: 8, Limit: 100, Types: []string{"a"}, MaxSpan: 3},
			"[1] 1, [2] 2, [4] 4, [] 20": {Through: 20, Limit: 1, Where: "e.type = $1 OR e.type = $2", Args: []any{"old", "a"}},
		} {
			if got := scanPages(t, r, q); got != want {
				t.Errorf("Scan(%+v) = %s, want %s", q, got, want)
			}
		}
		want := func(got string, err error, want string) {
			t.Helper()
			if err != nil || got != want {
				t.Errorf("got %s and error %v, want %s", got, err, want)
			}
		}
		positions, err := r.Positions(ctx, eventlog.Query{Through: 8, Limit: 6, Backward: true})
		want(fmt.Sprint(positions), err, "[8 7 6 5 4 3]")
		events, err := r.At(ctx, []int64{9, 8, 7, 6, 5, 1, 50})
		want(fmt.Sprint(ordinals(events)), err, "[1 5 6 7 8]")
		events, err = r.OfStream(ctx, "big-1", 0, 5)
		want(fmt.Sprint(ordinals(events)), err, "[5 6 7 8]")
		last, count, err := r.Step(ctx, 2, eventlog.Unbounded, 3)
		want(fmt.Sprint(last, count), err, "5 3")
		last, count, err = r.Step(ctx, 9, eventlog.Unbounded, 3)
		want(fmt.Sprint(last, count), err, "9 0")
		end, err := r.End(ctx)
		want(fmt.Sprint(end), err, "9")
		found, err := r.FindType(ctx, []string{"none", "b"}, 0)
		want(found, err, "b")
		categories, err := r.Categories(ctx, 10)
		want(fmt.Sprint(categories), err, "[big small]")
		types, err := r.SampleTypes(ctx, "small", 1)
		slices.Sort(types)
		want(fmt.Sprint(types), err, "[a old]")
	}
}

func TestEventlogReadsOneTenant(t *testing.T) {
	t.Parallel()
	ctx, pool := t.Context(), pgtest.New(t)
	store := openStore(t, pool, pgstore.Config{})
	for _, id := range []string{"acme/1", "acme2/1", "acme/2"} {
		mustAppend(t, store, eventstore.To(eventstore.NewStreamID("order", id), eventstore.NoStream, manyEvents(600)...))
	}
	r := eventlog.Reader{DB: pool}
	var events []eventstore.RecordedEvent
	for e, err := range r.OfTenant(ctx, "acme", 10, 1790) {
		livetest.Check(t, err)
		events = append(events, e)
	}
	got := ordinals(events)
	if len(got) != 1180 || !slices.IsSorted(got) || got[0] != 11 || got[590] != 1201 || got[1179] != 1790 {
		t.Errorf("got %d events, want those at 11 to 600 and 1201 to 1790", len(got))
	}
	if end, count, err := r.CountTenant(ctx, "acme2"); end != 1200 || count != 600 || err != nil {
		t.Errorf("CountTenant = %d, %d, %v, want 1200 and 600", end, count, err)
	}
}

func TestEventlogReportsMissingHistory(t *testing.T) {
	t.Parallel()
	ctx, l := t.Context(), newSpreadLog(t)
	mustExec(t, l.pool, "ALTER TABLE daybook.events DETACH PARTITION daybook.events_101")
	r := eventlog.Reader{DB: l.pool}
	q := eventlog.Query{Through: 300, Limit: 100, MaxSpan: 50}
	_, err := r.Scan(ctx, q)
	wantMissing(t, "Scan", err, "events_101")
	_, err = r.Positions(ctx, q)
	wantMissing(t, "Positions", err, "events_101")
	_, err = r.FindType(ctx, []string{"other"}, 0)
	wantMissing(t, "FindType", err, "events_101")
	wantMissing(t, "OfTenant", drain(r.OfTenant(ctx, "", 0, 300)), "events_101")
	for _, through := range []int64{4, 6} {
		_, err = r.OfStream(ctx, l.long.String(), 0, through)
		wantMissing(t, "OfStream", err, "version 3 ")
	}
	_, _, err = r.Count(ctx)
	wantMissing(t, "Count", err, "has 6 events, but its streams have 9")
	if got := scanPages(t, r, eventlog.Query{After: 200, Through: 300, Limit: 100}); got != "[202 203 204] 300" {
		t.Errorf("beyond the gap: got %s", got)
	}
	if got := scanPages(t, r, eventlog.Query{After: 3, Through: 202, Limit: 100, Unchecked: true}); got != "[4 202] 202" {
		t.Errorf("without the check: got %s", got)
	}
}

func TestEventlogFindsMessagesAroundABlockBoundary(t *testing.T) {
	t.Parallel()
	const first, last = eventlog.BlockSize - 3, eventlog.BlockSize + 2
	pool := pgtest.New(t)
	store := openStore(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all", Categories: []string{"long"}}}})
	mustExec(t, pool, `SELECT setval('daybook.log_position', $1)`, first-1)
	mustAppend(t, store, eventstore.To(newStream("long"), eventstore.NoStream, manyEvents(last-first+1)...))
	sql := pgsql.Expand(`SELECT count(*) FROM `+eventlog.MessagesSQL("o.*", "$1::bigint", "")+` o, `+eventlog.ContentsSQL+` e WHERE e.position > $1`, "")
	for after := int64(first - 1); after <= last; after++ {
		if got := queryValue[int64](t, pool, sql, after); got != last-after {
			t.Errorf("%d messages follow position %d, want %d", got, after, last-after)
		}
		if got := queryValue[int64](t, pool, `SELECT `+eventlog.BlockStartSQL("$1::bigint"), after); got != eventlog.BlockStart(after) {
			t.Errorf("the block of position %d starts at %d in SQL, but at %d in Go", after, got, eventlog.BlockStart(after))
		}
	}
}
