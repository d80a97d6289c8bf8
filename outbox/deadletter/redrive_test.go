package deadletter

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/jackc/pgx/v5/pgproto3"
)

// pollRedrives returns the redrive items that are due.
func (wk *worker) pollRedrives() []parking.RedriveItem {
	wk.fx.t.Helper()
	l, err := parking.PollRedrives(wk.fx.t.Context(), wk.fx.pool, wk.owner, 0, 0, partitions-1, time.Now())
	if err != nil {
		wk.fx.t.Fatal(err)
	}
	return l.Items
}

// redriveNext executes the next redrive item. The attempt fails with cause, or succeeds if cause is empty.
func (wk *worker) redriveNext(cause string) {
	wk.fx.t.Helper()
	items := wk.pollRedrives()
	if len(items) == 0 {
		wk.fx.t.Fatal("no redrive item is due")
	}
	i := items[0]
	c := wk.set.Change()
	c.Begin(i, time.Now())
	l, err := parking.ReadDeadLetter(wk.fx.t.Context(), wk.fx.pool, wk.owner, i.Key)
	switch {
	case errors.Is(err, parking.ErrNotOpen) || err == nil && l.ID != i.DeadLetter:
		c.End(i, parking.ItemSkipped, time.Now())
	case err != nil:
		wk.fx.t.Fatal(err)
	case cause == "":
		c.CloseDeadLetter(l, time.Now())
		c.Release(i.Key)
		c.End(i, parking.ItemSucceeded, time.Now())
	default:
		c.Failed(l, wk.failure(l.Message, cause), true)
		c.End(i, parking.ItemFailed, time.Now())
	}
	wk.mustCommit(wk.checkpoint, c)
}

func TestRedriveRunsFixedSelectionInOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	var want []uuid.UUID
	for i := range 12 {
		want = append(want, wk.fail(fx.append(fmt.Sprint(11-i), "x"), "no such account"))
	}
	other := wk.fail(fx.append("odd", "x"), "the amount is odd")
	group := must[[]Group](t)(fx.letters.Groups(t.Context(), Filter{}))[0]
	before := queryValue[int64](fx, `SELECT floor FROM daybook.segments`)

	preview := must[Preview](t)(fx.letters.Preview(t.Context(), OfGroup(group.Fingerprint)))
	if preview.Letters != 12 || preview.Consumer != "orders" || preview.Version != 1 || len(preview.Examples) != 10 || preview.Examples[0].ID != want[0] {
		t.Errorf("Preview = %+v, want 12 dead letters and 10 examples", preview)
	}
	o := operator
	o.Rate, o.Canary, o.MaxFailures, o.Expect = 1000, 2, 3, 12
	p := must[Plan](t)(fx.letters.Redrive(t.Context(), OfGroup(group.Fingerprint), o))
	if p.Items != 12 || p.State != "running" || p.Actor != operator.Actor || p.Reason != operator.Reason || p.Rate != 1000 || p.Canary != 2 ||
		p.MaxFailures != 3 || p.Selection != OfGroup(group.Fingerprint).String() || p.Consumer != "orders" || p.Left() != 12 || p.ETA != "1 s" {
		t.Errorf("got %+v, want a running plan with 12 items and the given options", p)
	}
	wk.fail(fx.append("new", "x"), "no such account") // fails after the plan was created

	// Only the canaries are due at first.
	if items := wk.pollRedrives(); len(items) != 2 || items[0].DeadLetter != want[0] || items[1].DeadLetter != want[1] {
		t.Fatalf("got due items %+v, want the first 2", items)
	}
	for range 12 {
		wk.redriveNext("")
	}
	if items := wk.pollRedrives(); len(items) != 0 {
		t.Errorf("got items %+v beyond the original selection", items)
	}
	p = must[Plan](t)(fx.letters.Plan(t.Context(), p.ID))
	if p.State != "done" || p.Succeeded != 12 || p.Failed != 0 || p.ETA != "" || p.EndedAt.IsZero() || p.Left() != 0 {
		t.Errorf("got %+v, want a finished plan with 12 successes", p)
	}
	for i, id := range want {
		if d := must[Detail](t)(fx.letters.Show(t.Context(), id)); d.State != Applied || d.Waiting != nil || len(d.Actions) != 1 ||
			d.Actions[0].What != "redrive" || d.Actions[0].Plan != p.ID || d.Actions[0].Actor != operator.Actor || d.Actions[0].Reason != operator.Reason {
			t.Errorf("dead letter %d: got %+v, want it applied by the plan", i, d)
		}
	}
	if d := must[Detail](t)(fx.letters.Show(t.Context(), other)); d.State != Parked || d.Plan != uuid.Nil {
		t.Errorf("dead letter of another group: got %+v, want it parked and in no plan", d)
	}
	// Only the event appended after the plan advanced the checkpoint.
	if after := queryValue[int64](fx, `SELECT floor FROM daybook.segments`); after != before+1 || queryValue[int](fx, `SELECT count(*)::int FROM daybook.checkpoints`) != 0 {
		t.Errorf("got checkpoint %d, want %d + 1", after, before)
	}
}

// A permanently failing message gets one attempt per redrive. It is then parked again with the errors of both failures.
func TestRedriveParksPermanentFailureAgain(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	var ids []uuid.UUID
	for i := range 5 {
		ids = append(ids, wk.fail(fx.append(fmt.Sprint(i), "x"), "no such account"))
	}
	o := operator
	o.MaxFailures = -1
	p := must[Plan](t)(fx.letters.Redrive(t.Context(), Matching(Filter{Consumer: "orders"}), o))
	for range 5 {
		wk.redriveNext("the account is closed")
	}
	p = must[Plan](t)(fx.letters.Plan(t.Context(), p.ID))
	if p.State != "done" || p.Failed != 5 || p.Succeeded != 0 || len(p.Failures) != 5 || p.Failures[0].Letter != ids[0] || p.Failures[0].Sequence != "order-0" {
		t.Errorf("got %+v, want a finished plan with 5 failures", p)
	}
	for i, id := range ids {
		d := must[Detail](t)(fx.letters.Show(t.Context(), id))
		if d.State != Parked || d.Attempts != 2 || d.Round != 1 || d.FirstErrors[1] != "no such account" || d.Errors[1] != "the account is closed" {
			t.Errorf("dead letter %d: got %+v, want it parked after 2 attempts", i, d)
		}
	}
	// By default a plan stops at the first failure and leaves the other dead letters untouched.
	p = must[Plan](t)(fx.letters.Redrive(t.Context(), Matching(Filter{Consumer: "orders"}), operator))
	wk.redriveNext("still closed")
	if p = must[Plan](t)(fx.letters.Plan(t.Context(), p.ID)); p.State != "stopped" || p.Failed != 1 || p.Left() != 4 || len(wk.pollRedrives()) != 0 {
		t.Errorf("got %+v, want a plan stopped after 1 failure", p)
	}
	if all := must[[]Plan](t)(fx.letters.Plans(t.Context(), "orders", false)); len(all) != 2 || all[0].ID != p.ID {
		t.Errorf("Plans = %+v, want 2, newest first", all)
	}
	if running := must[[]Plan](t)(fx.letters.Plans(t.Context(), "", true)); len(running) != 0 {
		t.Errorf("got running plans %+v, want none", running)
	}
}

// Retries that are in progress when a plan ends continue. They count as Trying and then by their result, even if
// another worker finishes them.
func TestPlanCountsRetriesInProgress(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	for i := range 5 {
		wk.fail(fx.append(fmt.Sprint(i), "x"), "no such account")
	}
	p := must[Plan](t)(fx.letters.Redrive(t.Context(), Matching(Filter{Consumer: "orders"}), operator))
	items := wk.pollRedrives()
	open := func(i parking.RedriveItem) parking.DeadLetter {
		return must[parking.DeadLetter](t)(parking.ReadDeadLetter(t.Context(), fx.pool, wk.owner, i.Key))
	}
	for _, i := range items[:3] { // each fails transiently and gets a scheduled retry
		c, l := wk.set.Change(), open(i)
		f := wk.failure(l.Message, "the bank is unavailable")
		f.Due = time.Now().Add(time.Hour)
		c.Begin(i, time.Now())
		c.Failed(l, f, true)
		wk.mustCommit(wk.checkpoint, c)
	}
	want := func(step, state string, succeeded, failed, trying, left int, settled bool) {
		t.Helper()
		p = must[Plan](t)(fx.letters.Plan(t.Context(), p.ID))
		if p.State != state || p.Succeeded != succeeded || p.Failed != failed || p.Trying != trying || p.Left() != left || p.Settled() != settled || (p.ETA == "") != settled ||
			len(p.Failures) != failed {
			t.Errorf("%s: %+v, %d left, settled %v", step, p, p.Left(), p.Settled())
		}
	}
	want("begun", "running", 0, 0, 3, 2, false)
	end := func(i parking.RedriveItem, knowsPlan bool, fails bool) {
		c, l := wk.set.Change(), open(i)
		outcome := parking.ItemSucceeded
		if fails {
			outcome = parking.ItemFailed
			c.Failed(l, wk.failure(l.Message, "the account is closed"), false)
		} else {
			c.CloseDeadLetter(l, time.Now())
			c.Release(i.Key)
		}
		if knowsPlan {
			c.End(i, outcome, time.Now())
		}
		wk.mustCommit(wk.checkpoint, c)
	}
	end(items[0], true, true)
	want("stopped", "stopped", 0, 1, 2, 2, false)
	wk.acquire() // a new worker does not load the ended plan
	end(items[1], false, true)
	want("one failed", "stopped", 0, 2, 1, 2, false)
	end(items[2], false, false)
	want("settled", "stopped", 1, 2, 0, 2, true)
}

func TestKeyIsInOneRunningPlan(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	a := wk.fail(fx.append("a", "x"), "odd")
	b := wk.fail(fx.append("b", "x"), "odd")
	p := must[Plan](t)(fx.letters.Redrive(t.Context(), Sequence("orders", 0, "", "order-a"), operator))
	if p.Items != 1 || p.Selection != `consumer "orders", sequence "order-a"` {
		t.Errorf("got %+v, want a plan for order-a only", p)
	}
	_, err := fx.letters.Redrive(t.Context(), One(a), operator)
	wantRefused(t, err, "redrive "+a.String(), p.ID.String(), "cancel it")
	if d := must[Detail](t)(fx.letters.Show(t.Context(), a)); d.Plan != p.ID {
		t.Errorf("Detail.Plan = %s, want %s", d.Plan, p.ID)
	}
	wide := must[Plan](t)(fx.letters.Redrive(t.Context(), Matching(Filter{Consumer: "orders"}), operator))
	if wide.Items != 1 {
		t.Errorf("got %+v, want 1 item, without the key that is in a running plan", wide)
	}
	if pre := must[Preview](t)(fx.letters.Preview(t.Context(), Matching(Filter{Consumer: "orders"}))); pre.Letters != 2 || pre.Planned != 2 {
		t.Errorf("Preview = %+v, want 2 dead letters, both planned", pre)
	}
	_, err = fx.letters.Redrive(t.Context(), Matching(Filter{Consumer: "orders"}), operator)
	wantRefused(t, err, "of 2 selected dead letters", "2 in plans")

	if err := fx.letters.Cancel(t.Context(), wide.ID, operator); err != nil {
		t.Fatal(err)
	}
	wantRefused(t, fx.letters.Cancel(t.Context(), wide.ID, operator), "cancel "+wide.ID.String(), "cancelled already")
	if err := fx.letters.Cancel(t.Context(), uuid.New(), operator); !errors.Is(err, ErrNotFound) {
		t.Errorf("unknown plan: got %v, want ErrNotFound", err)
	}
	if again := must[Plan](t)(fx.letters.Redrive(t.Context(), One(b), operator)); again.Items != 1 {
		t.Errorf("after Cancel: got %+v, want 1 item", again)
	}
	// A dead letter that is closed before the plan reaches it is skipped.
	must[Discards](t)(fx.letters.Discard(t.Context(), One(a), operator))
	wk.acquire()
	wk.redriveNext("")
	if p = must[Plan](t)(fx.letters.Plan(t.Context(), p.ID)); p.State != "done" || p.Skipped != 1 || p.Succeeded != 0 || p.Left() != 0 {
		t.Errorf("got %+v, want a finished plan with 1 skipped item", p)
	}
}

// Of several concurrent redrives of one selection, exactly one succeeds.
func TestConcurrentRedrivesCreateOnePlan(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	for i := range 20 {
		wk.fail(fx.append(fmt.Sprint(i), "x"), "odd")
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	items, refused := 0, 0
	for range 8 {
		wg.Go(func() {
			p, err := fx.letters.Redrive(t.Context(), Matching(Filter{Consumer: "orders"}), operator)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == nil:
				items += p.Items
			case errors.Is(err, ErrRefused):
				refused++
			default:
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if items != 20 || refused != 7 {
		t.Errorf("%d items, %d refused, want 20 and 7", items, refused)
	}
}

func TestRedriveRejectsBadInput(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{})
	orders, bills := fx.worker("orders"), fx.worker("bills")
	e := fx.append("a", "x")
	a := orders.fail(e, "odd")
	bills.fail(e, "odd")
	_, err := fx.letters.Redrive(t.Context(), Matching(Filter{Type: "order.paid"}), operator)
	wantRefused(t, err, "bills v1, orders v1", "name one")
	for _, s := range []Selection{{}, Matching(Filter{}), Matching(Filter{State: Closed}), Matching(Filter{State: Discarded})} {
		if _, err := fx.letters.Redrive(t.Context(), s, operator); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%q: got %v, want ErrInvalid", s, err)
		}
	}
	for _, s := range []Selection{One(uuid.New()), Sequence("orders", 0, "", "order-b"), OfGroup("none"), Sequence("orders", 2, "", "order-a"), Matching(Filter{Consumer: "x"})} {
		if _, err := fx.letters.Redrive(t.Context(), s, operator); !errors.Is(err, ErrNotFound) {
			t.Errorf("%q: got %v, want ErrNotFound", s, err)
		}
	}
	for _, o := range []Options{{}, {Actor: "a", Rate: -1}, {Actor: "a\xff"}, {Actor: "a", Reason: "\x00"}, {Actor: "a", Rate: 1e-9}, {Actor: "a", Rate: math.NaN()}, {Actor: "a", Rate: math.Inf(1)}, {Actor: "a", Canary: -1}, {Actor: "a", Expect: -1}} {
		if _, err := fx.letters.Redrive(t.Context(), One(a), o); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%+v: got %v, want ErrInvalid", o, err)
		}
	}
	orders.fail(fx.append("b", "x"), "odd")
	o := operator
	o.Expect = 1
	_, err = fx.letters.Redrive(t.Context(), Matching(Filter{Consumer: "orders"}), o)
	wantRefused(t, err, "2 dead letters are selected by now, not 1")
	if n := queryValue[int](fx, `SELECT count(*)::int FROM daybook.redrives`); n != 0 {
		t.Errorf("got %d plans after refused redrives, want 0", n)
	}
}

func TestETA(t *testing.T) {
	t.Parallel()
	now := time.Now()
	plan := func(items, done int, rate float64, age time.Duration) Plan {
		return Plan{State: "running", Consumer: "orders", Version: 1, Items: items, Succeeded: done, Rate: rate, CreatedAt: now.Add(-age)}
	}
	for _, c := range []struct {
		plan            Plan
		segments, owned int
		want            string
	}{
		{plan(1000, 100, 0, 10*time.Second), 1, 1, "90 s"},
		{plan(1000, 0, 10, time.Second), 1, 1, "100 s"},
		{plan(1000, 0, 0, time.Second), 1, 1, "not known yet"},
		{plan(10, 10, 0, time.Second), 1, 1, "0 s"},
		{plan(1000, 1, 0, time.Second), 4, 0, "waits: no worker is running orders v1"},
		{plan(1000, 1, 0, time.Second), 0, 0, "never: orders v1 is no longer installed"},
	} {
		if got := c.plan.eta(now, c.segments, c.owned); got != c.want {
			t.Errorf("%+v: %q, want %q", c.plan, got, c.want)
		}
	}
}

func TestRedriveDoesNotFetchSelectedIDs(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const letters, idBytes = 1000, 16
	fx := newFixture(t, Config{})
	fx.insertGroups("orders", letters)
	var received bytes.Buffer
	cfg := fx.pool.Config()
	cfg.MinConns, cfg.MaxConns = 0, 1
	cfg.ConnConfig.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		return pgproto3.NewFrontend(io.TeeReader(r, &received), w)
	}
	l := must[*Letters](t)(tools.New(livetest.Connect(t, cfg), Config{}))
	plan := must[Plan](t)(l.Redrive(t.Context(), Matching(Filter{Consumer: "orders"}), operator))
	if plan.Items != letters || received.Len() >= letters*idBytes {
		t.Errorf("%d items and %d bytes received, want %d and fewer than %d", plan.Items, received.Len(), letters, letters*idBytes)
	}
}
