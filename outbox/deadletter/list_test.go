package deadletter

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestListAndShow(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	a := fx.append("1", "secret 1")
	b := fx.append("2", "x")
	a2, a3 := fx.append("1", "later"), fx.append("1", "last")
	first := wk.fail(a, "no such account 17")
	second := wk.fail(b, "no such account 18")
	wk.queue(a2)
	wk.queue(a3)

	page := must[Page](t)(fx.letters.List(t.Context(), Filter{}))
	if len(page.Letters) != 2 || page.Next != "" || page.Letters[0].ID != first || page.Letters[1].ID != second {
		t.Fatalf("List = %+v, want both dead letters on one page", page)
	}
	l := page.Letters[0]
	want := Letter{
		ID: first, Consumer: "orders", Version: 1, Sequence: "order-1", Partition: a.Partition, Position: a.Position, State: Parked,
		Kind: "permanent", Attempts: 1, Round: 1, Fingerprint: l.Fingerprint, Error: "orders: book order-1: no such account 17",
		FirstFailedAt: fx.base, LastFailedAt: fx.base, Handler: "orders", Program: l.Program, MessageID: a.ID, Type: "order.paid",
		Stream: "order-1", StreamVersion: 1, RecordedAt: a.RecordedAt,
	}
	if l != want || l.Fingerprint == "" || l.Program == "" {
		t.Errorf("got\n%+v, want\n%+v", l, want)
	}

	d := must[Detail](t)(fx.letters.Show(t.Context(), first))
	if d.Letter != want {
		t.Errorf("show: got\n%+v, want\n%+v", d.Letter, want)
	}
	m := d.Message
	if !bytes.Equal(m.Data, a.Data) || m.ID != a.ID || m.ContentType != a.ContentType || m.Metadata.Headers["trace"] != "t1" ||
		m.Metadata.Actor != "shop" || m.Stream != a.Stream || m.Version != a.Version || m.Position != a.Position ||
		m.PartitionKey != "order-1" || m.SchemaVersion != a.SchemaVersion || !m.RecordedAt.Equal(a.RecordedAt) {
		t.Errorf("got message %+v, want %+v", m, a)
	}
	if !slices.Equal(d.Errors, []string{"orders: book order-1: no such account 17", "no such account 17"}) || !slices.Equal(d.Errors, d.FirstErrors) {
		t.Errorf("got error chains %q and %q, want the same two errors in both", d.Errors, d.FirstErrors)
	}
	if q := d.Waiting; q == nil || q.State != "parked" || q.Queued != 2 || q.First != a.Position || q.Last != a3.Position {
		t.Errorf("got blocked key %+v, want it parked with 2 queued messages", q)
	}
	if _, err := fx.letters.Show(t.Context(), uuid.New()); !errors.Is(err, ErrNotFound) {
		t.Errorf("unknown dead letter: got %v, want ErrNotFound", err)
	}
}

// For every filter and page size, List returns each dead letter once and in the same order.
func TestListPagination(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	orders, bills := fx.worker("orders"), fx.worker("bills")
	for i := range 30 {
		e := fx.append(fmt.Sprint(i), "x")
		orders.fail(e, []string{"no such account", "the amount is odd"}[i%2])
		bills.fail(e, "closed")
	}
	var closed []uuid.UUID
	for i := range 7 {
		p := must[Page](t)(fx.letters.List(t.Context(), Filter{Consumer: "bills", Limit: 1}))
		o := operator
		o.Reason = fmt.Sprint("no ", i)
		must[Discards](t)(fx.letters.Discard(t.Context(), One(p.Letters[0].ID), o))
		closed = append(closed, p.Letters[0].ID)
	}
	groups := must[[]Group](t)(fx.letters.Groups(t.Context(), Filter{Consumer: "orders"}))
	if len(groups) != 2 || groups[0].Letters != 15 || groups[1].Letters != 15 {
		t.Fatalf("got %+v, want 2 groups of 15", groups)
	}
	for _, c := range []struct {
		filter Filter
		want   int
	}{
		{Filter{}, 53},
		{Filter{State: Open}, 53},
		{Filter{State: Parked}, 53},
		{Filter{State: Retrying}, 0},
		{Filter{Consumer: "orders"}, 30},
		{Filter{Consumer: "orders", Version: 2}, 0},
		{Filter{Consumer: "orders", Sequence: "order-3"}, 1},
		{Filter{Fingerprint: groups[0].Fingerprint}, 15},
		{Filter{Fingerprint: groups[0].Fingerprint, Consumer: "orders", Version: 1}, 15},
		{Filter{Fingerprint: groups[0].Fingerprint, Consumer: "orders", Version: 1, Type: "order.shipped"}, 0},
		{Filter{Type: "order.paid"}, 53},
		{Filter{Kind: "transient"}, 0},
		{Filter{Kind: "permanent", Consumer: "bills"}, 23},
		{Filter{Since: fx.base}, 53},
		{Filter{Since: fx.base.Add(time.Microsecond)}, 0},
		{Filter{Until: fx.base}, 0},
		{Filter{Until: fx.base.Add(time.Microsecond)}, 53},
		{Filter{State: Closed}, 7},
		{Filter{State: Discarded, Consumer: "bills"}, 7},
		{Filter{State: Discarded, Consumer: "orders"}, 0},
		{Filter{State: Applied}, 0},
	} {
		var whole []Letter
		for _, limit := range []int{0, 1, 4, 1000} {
			f := c.filter
			f.Limit = limit
			var all []Letter
			for pages := 0; ; pages++ {
				p := must[Page](t)(fx.letters.List(t.Context(), f))
				all = append(all, p.Letters...)
				if f.After = p.Next; p.Next == "" {
					break
				}
				if pages > 60 || limit > 0 && len(p.Letters) > limit {
					t.Fatalf("%s, limit %d: page %d has %d dead letters: too many pages, or too large a page", c.filter, limit, pages, len(p.Letters))
				}
			}
			if whole == nil {
				whole = all
			}
			if len(all) != c.want || !slices.Equal(all, whole) && len(all) > 0 {
				t.Errorf("%s, limit %d: got %d dead letters, want %d in the same order for every limit", c.filter, limit, len(all), c.want)
			}
		}
	}
	p := must[Page](t)(fx.letters.List(t.Context(), Filter{State: Closed}))
	for i, l := range p.Letters {
		if l.ID != closed[i] || l.State != Discarded || l.ClosedBy != operator.Actor || l.Reason != fmt.Sprint("no ", i) || l.ClosedAt.IsZero() {
			t.Errorf("closed dead letter %d: got %+v, want it discarded, in closing order", i, l)
		}
	}
}

// A page that reaches the scan limit without a match still returns a cursor.
func TestListPageScansBoundedRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	var last uuid.UUID
	for i := range 10 {
		last = wk.fail(fx.append(fmt.Sprint(i), "x"), "odd")
	}
	fx.exec(`UPDATE daybook.letters SET type = 'order.rare' WHERE letter = $1`, last)
	f := Filter{Type: "order.rare", Limit: 5}
	var got []Letter
	pages := 0
	for ; pages < 10; pages++ {
		after := must[*cursor](t)(f.decodeCursor())
		sql, args := f.listSQL(after)
		args[slices.Index(args, any(bulk.MaxScanned))] = 3
		rows, _ := fx.pool.Query(t.Context(), fx.letters.sql(sql), args...)
		letters, next, err := bulk.ReadPage(rows, f.Limit, (*Letter).scanTargets, f.cursorAt)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, letters...)
		if f.After = next; next == "" {
			break
		}
	}
	if len(got) != 1 || got[0].ID != last || pages != 3 {
		t.Errorf("got %d dead letters after %d pages, want 1 after 3", len(got), pages)
	}
}

func TestInvalidFilters(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{})
	for _, c := range []struct {
		filter Filter
		field  string
	}{
		{Filter{Version: -1}, "Filter.Version"},
		{Filter{Version: 1}, "Filter.Version"},
		{Filter{Consumer: "x", Version: 1 << 31}, "Filter.Version"},
		{Filter{Sequence: "order-1"}, "Filter.Sequence"},
		{Filter{Limit: -1}, "Filter.Limit"},
		{Filter{Limit: 1001}, "Filter.Limit"},
		{Filter{Kind: "bad"}, "Filter.Kind"},
		{Filter{State: "dead"}, "Filter.State"},
		{Filter{Since: fx.base, Until: fx.base}, "Filter.Until"},
		{Filter{Type: "a\x00b"}, "Filter.Type"},
		{Filter{Consumer: "a\xffb"}, "Filter.Consumer"},
		{Filter{After: "???"}, "Filter.After"},
		{Filter{After: bulk.EncodeCursor(cursor{Order: byClosing})}, "Filter.After"},
		{Filter{After: bulk.EncodeCursor(cursor{Order: byKey, Sequence: "\x00"})}, "Filter.After"},
	} {
		_, err := fx.letters.List(t.Context(), c.filter)
		var invalid *eventstore.InvalidError
		if !errors.As(err, &invalid) || invalid.Field != c.field || strings.Count(err.Error(), "deadletter:") != 1 {
			t.Errorf("%+v: got %v, want an InvalidError for %s", c.filter, err, c.field)
		}
	}
	for _, f := range []Filter{{Tenant: "acme"}, {Type: "x"}, {Topic: "x"}, {Kind: "transient"}, {State: Closed}, {Consumer: "x", Sequence: "y"}, {After: "x"}} {
		if _, err := fx.letters.Groups(t.Context(), f); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("Groups(%+v): got %v, want ErrInvalid", f, err)
		}
	}
}

func TestGroups(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{})
	orders, bills := fx.worker("orders"), fx.worker("bills")
	for i := range 5 {
		fx.base = fx.base.Add(time.Minute)
		orders.fail(fx.append(fmt.Sprint(i), "x"), fmt.Sprint("no such account ", i))
	}
	bills.fail(fx.append("b", "x"), "no such account 9")
	odd := bills.fail(fx.append("odd", "x"), "the amount is odd")
	groups := must[[]Group](t)(fx.letters.Groups(t.Context(), Filter{}))
	if len(groups) != 3 {
		t.Fatalf("got %+v, want 3 groups", groups)
	}
	g := groups[0]
	if g.Consumer != "orders" || g.Letters != 5 || !g.Newest.Equal(fx.base) || !g.Oldest.Equal(fx.base.Add(-4*time.Minute)) ||
		!strings.Contains(g.Error, "no such account 4") || g.Type != "order.paid" || g.Example == uuid.Nil {
		t.Errorf("first group: got %+v, want the 5 dead letters of orders", g)
	}
	if got := must[[]Group](t)(fx.letters.Groups(t.Context(), Filter{Since: fx.base, Limit: 1})); len(got) != 1 {
		t.Errorf("Limit 1: got %+v, want 1 group", got)
	}
	must[Discards](t)(fx.letters.Discard(t.Context(), One(odd), operator))
	if got := must[[]Group](t)(fx.letters.Groups(t.Context(), Filter{Consumer: "bills", Version: 1})); len(got) != 1 || got[0].Letters != 1 {
		t.Errorf("after a discard: got %+v, want 1 group of 1", got)
	}
}
