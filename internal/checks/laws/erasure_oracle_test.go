package laws

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// erasureDumpSQL selects the text of each relation, and of the statistics of each column and statistics object.
const erasureDumpSQL = `
SELECT oid::regclass::text, query_to_xml(format('SELECT t::text FROM %s t', oid::regclass), false, false, '')::text
  FROM pg_class WHERE relkind IN ('r', 'm') AND relpersistence <> 't' AND oid >= 16384
UNION ALL SELECT format('statistics of %s, column %s', starelid::regclass, staattnum), s::text FROM pg_statistic s WHERE starelid >= 16384
UNION ALL SELECT format('extended statistics of %s', tablename), s::text FROM pg_stats_ext s
UNION ALL SELECT format('extended statistics of %s', tablename), s::text FROM pg_stats_ext_exprs s`

// erasurePlaces has the text of each place that a query can read.
type erasurePlaces map[string]string

// holding returns the places that have the marker, as text or as bytes.
func (places erasurePlaces) holding(marker string) (names []string) {
	for name, text := range places {
		if strings.Contains(text, marker) || strings.Contains(text, hex.EncodeToString([]byte(marker))) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func (w *erasureWorld) dump() erasurePlaces {
	places := erasurePlaces{}
	var name, text string
	rows, _ := w.super.Query(w.Context(), erasureDumpSQL)
	_, err := pgx.ForEachRow(rows, []any{&name, &text}, func() error {
		places[name] += text
		return nil
	})
	livetest.Check(w, err)
	return places
}

// reads returns the results and errors of the public reads of a person.
func (w *erasureWorld) reads(p *erasurePerson) erasurePlaces {
	ctx := w.contextOf(p)
	places := erasurePlaces{"Load": fmt.Sprint(w.app.members.Load(ctx, p.id))}
	for _, v := range w.app.views {
		places["Get of "+v.Name] = fmt.Sprint(v.Get(ctx, w.pool, p.id))
		if v.Search != nil {
			n, _ := v.Count(ctx, w.pool, projection.Query{Search: p.secret()}) // a deleted tenant is refused
			places["Search of "+v.Name] = strings.Repeat(p.secret(), int(n))
		}
	}
	if w.program.Saga {
		places["saga"] = fmt.Sprint(daybook.ReadSaga[erasureWelcome](ctx, w.app.App, "welcome", p.id))
	}
	return places
}

// excused reports whether a deletion has named a place that it does not reach.
func (p *erasurePerson) excused(place string) bool {
	both := func(word string) bool { return strings.Contains(place, word) && strings.Contains(p.reported, word) }
	return p.erased != erasureOfSubject && both("loose") || p.erased == erasureOfStream && both("saga")
}

// verify checks that no place has an erased value, and that all other values stay.
func (w *erasureWorld) verify() {
	w.Helper()
	stored := w.dump()
	if w.program.Calls {
		w.verifyCalls(stored)
	}
	for _, p := range w.people {
		read := w.reads(p)
		found := slices.Concat(stored.holding(p.secret()), read.holding(p.secret()))
		switch p.erased {
		case "":
			w.wantKept(p, read, found)
			continue
		case erasureOfSubject:
			if !strings.Contains(read["Load"], p.note()) {
				w.Errorf("%s has lost an untagged value: %s", p.id, read["Load"])
			}
		default:
			found = slices.Concat(found, stored.holding(p.note()), read.holding(p.note()))
		}
		if found = slices.DeleteFunc(found, p.excused); len(found) > 0 {
			w.Errorf("after the erasure of its %s, values of %s are in %q", p.erased, p.id, found)
		}
		if strings.Contains(p.reported, "statistics") {
			w.Errorf("the erasure of %s has left statistics: %s", p.id, p.reported)
		}
	}
}

func (w *erasureWorld) wantKept(p *erasurePerson, read erasurePlaces, found []string) {
	for name, text := range read {
		if !slices.Contains(found, name) {
			w.Errorf("%s is not erased, but %s returns %s", p.id, name, text)
		}
	}
	if slices.ContainsFunc(w.program.Views, func(v erasureView) bool { return v.Mirror }) && !slices.Contains(found, "mirrored") {
		w.Errorf("%s is not erased, but the target of the mirror has no row", p.id)
	}
	for i, h := range w.program.Handlers {
		inTable := func(place string) bool { return strings.HasPrefix(place, h.name(i)) }
		if !slices.ContainsFunc(found, inTable) {
			w.Errorf("%s is not erased, but %s has no row", p.id, h.name(i))
		}
	}
}
