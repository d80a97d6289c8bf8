package admin

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestListByTimeAndOutcome(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newListFixture(t)
	for key, progress := range map[string]string{
		"f1": `{"steps":[{"text":"\u0000 é"}],"extra":{"a":"1","outcome:":"fault pay"}}`,
		"f2": `{"extra":{"outcome:":"fault ` + strings.Repeat("s", 48) + `"}}`,
		"r":  `{"extra":{"outcome:":"refusal"}}`,
		"u":  `{"steps":[{"text":",\"outcome:\":\"fault pay\""}],"extra":{"why:a:,\"outcome:":"fault"}}`,
	} {
		w.exec(`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, changed_at, ended_at)
			VALUES ('checkout', $1, 1, 1, 'process', 'compensated', $2, '', '', gen_random_uuid(), $3, $4)`, key, []byte(progress), after(50), after(8))
	}
	longFault := "f2 fault " + strings.Repeat("s", 48)
	for _, c := range []struct {
		filter Filter
		want   string
	}{
		{Filter{Outcome: OutcomeFault}, longFault + ", f1 fault pay"},
		{Filter{Outcome: OutcomeRefusal, State: "compensated"}, "r refusal"},
		{Filter{Outcome: OutcomeUnknown}, "u unknown"},
		{Filter{Outcome: OutcomeCompleted, Since: after(4), Until: after(12)}, "k08 completed, k04 completed"},
		{Filter{Outcome: OutcomeFault, Since: after(9)}, ""},
		{Filter{Since: after(7), Until: after(11)}, "k10, k09, u unknown, r refusal, k08 completed, " + longFault + ", f1 fault pay, k07"},
		{Filter{Newest: true, State: "compensating"}, "k09, k06, k03"},
		{Filter{Newest: true, Older: 55 * time.Second}, "k04 completed, k03, k02, k01"},
		{Filter{Newest: true, Tenant: "acme"}, ""},
	} {
		for _, limit := range []int{0, 1} {
			f := c.filter
			f.Saga = "checkout"
			f.Limit = limit
			var got []string
			for more := true; more && len(got) < 20; more = f.After != "" {
				page, err := List(t.Context(), w.pool, f, At(after(60)))
				if err != nil {
					t.Fatal(err)
				}
				for _, s := range page.Sagas {
					got = append(got, strings.TrimSpace(s.Key+" "+s.Outcome+" "+s.OutcomeStep))
				}
				f.After = page.Next
			}
			if got := strings.Join(got, ", "); got != c.want {
				t.Errorf("%s with limit %d: got %s, want %s", f, limit, got, c.want)
			}
		}
	}
	for _, f := range []Filter{
		{Outcome: "failed"},
		{Outcome: OutcomeFault, State: "running"},
		{Since: after(2), Until: after(1)},
		{Newest: true, Stuck: true},
		{Newest: true, After: listCursor{Order: byKey.name}.String()},
	} {
		f.Saga = "checkout"
		if _, err := List(t.Context(), w.pool, f); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%+v: got %v, want ErrInvalid", f, err)
		}
	}
	if err := Matching(Filter{Saga: "checkout", Since: noon}).validate(); !errors.Is(err, eventstore.ErrInvalid) {
		t.Errorf("an action by time: got %v, want ErrInvalid", err)
	}

	// The faults now lie behind more instances than two pages examine.
	w.exec(`INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, ended_at)
		SELECT 'checkout', 'new' || n, 1, 1, 'process', 'completed', '{}', '', '', gen_random_uuid(), $1::timestamptz + n * interval '1 ms'
		  FROM generate_series(1, $2::int) n`, after(100), 2*bulk.MaxScanned+100)
	tx, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	list := func(f Filter, mostRows int) Page {
		const readSQL = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'sagas'"
		before := livetest.QueryValue[int](t, tx, readSQL)
		page, err := List(t.Context(), tx, f)
		livetest.Check(t, err)
		if read := livetest.QueryValue[int](t, tx, readSQL) - before; read == 0 || read > mostRows {
			t.Errorf("%s: a page read %d rows, want 1 to %d", f, read, mostRows)
		}
		return page
	}
	list(Filter{Saga: "checkout", Newest: true}, 2*bulk.DefaultLimit)
	for _, tenant := range []string{"acme", "zenith"} {
		next := list(Filter{Saga: "checkout", Newest: true, Tenant: tenant}, bulk.MaxScanned+100).Next
		if c, err := bulk.DecodeCursor(check, next, Filter{Newest: true}.accepts); err != nil || c == nil || strings.HasPrefix(c.Key, "new") {
			t.Errorf("%s: got the cursor %+v, %v; want one without the key of another tenant", tenant, c, err)
		}
	}
	f := Filter{Saga: "checkout", Outcome: OutcomeFault}
	for _, want := range []int{0, 0, 2} {
		page := list(f, bulk.MaxScanned+100)
		if len(page.Sagas) != want || (page.Next == "") != (want > 0) {
			t.Fatalf("got %+v, want %d instances", page, want)
		}
		f.After = page.Next
	}
}
