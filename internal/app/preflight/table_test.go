package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/service"
)

func TestEveryRowIsComplete(t *testing.T) {
	t.Parallel()
	const gates = beforeUpgrade | beforeMigrate | onEdit | onMigrate | beforeStart | onStart | onRerun | onRehearsal
	seen := map[string]bool{}
	firstOfList := map[findingstore.Kind]check{}
	for _, row := range table {
		require := func(ok bool, rule string) {
			if !ok {
				t.Errorf("row %q: %s", row.name, rule)
			}
		}
		require(row.name != "" && !seen[row.name], "it needs a name of its own")
		seen[row.name] = true
		require(row.when != 0 && row.stops != 0, "set when and stops")
		if row.stops == always {
			require(row.refuse != nil && row.find == nil && row.list == "", "set refuse, and neither find nor list")
			require(row.when&^gates == 0, "a running App cannot be refused")
			require(row.when&onMigrate == 0 || row.when&onRehearsal != 0, "a rehearsal must predict Migrate")
			continue
		}
		require(row.refuse == nil && row.find != nil && row.list != "", "set find and list, and not refuse")
		if row.stops == firstStart {
			require(row.when&^(beforeUpgrade|afterMigrate) == startUp, "use startUp")
		} else {
			require(row.when&gates == 0, "an audit does not run before the start")
		}
		if first, ok := firstOfList[row.list]; ok && row.list != unlisted {
			require(row.when&^(beforeUpgrade|afterMigrate) == first.when&^beforeUpgrade && row.needsBroker == first.needsBroker, "it must run whenever its list is replaced")
		} else {
			firstOfList[row.list] = row
		}
	}
}

// trace replaces the function of each row with one that notes the name of a refusing row, or else its list.
func trace(c *Checker, note func(string)) {
	c.table = slices.Clone(table)
	for i, row := range table {
		c.table[i].refuse = func(_ context.Context, _ input, out *outcome) error {
			note(row.name)
			out.record = func() error { note("record"); return nil }
			return nil
		}
		c.table[i].find = func(context.Context, input) ([]Finding, error) {
			note("list " + string(row.list))
			return nil, nil
		}
	}
}

func TestEachOccasionRunsItsRows(t *testing.T) {
	t.Parallel()
	f := newFixture(t, pgtest.New(t))
	ctx := t.Context()
	c := f.release()
	var ran []string
	trace(c, func(name string) { ran = append(ran, name) })
	want := func(err error, rows ...string) {
		t.Helper()
		if ran = slices.Compact(ran); err != nil || !slices.Equal(ran, rows) {
			t.Errorf("ran %q with the error %v, want %q", ran, err, rows)
		}
		ran = nil
	}
	want(c.BeforeMigrate(ctx, f.Pool, false), "tenancy to migrate")
	_, err := c.Fit(ctx, f.Pool, nil)
	want(err, "fit of an edit")
	_, err = c.Migrate(ctx, f.Pool)
	want(err, "stored data", "saga installation", "projection shapes", "compatible versions", "code of views", "mirrors", "merged keys", "meanings of sagas", "remainders of erasures", "declarations of projections", "SQL of tenants", "list start", "list queue")
	want(c.AfterMigrate(ctx, f.Pool), "list start")
	want(c.BeforeStart(ctx, f.Pool), "grants of the role", "tenancy")
	want(c.Start(ctx, f.Pool, nil), "installed", "stored data at start", "declared keys", "meanings of sagas", "declarations of projections", "list start", "list queue", "record")
	want(c.Rerun(ctx, f.Pool), "imported data")
	_, err = c.Rehearse(ctx, f.Pool, false)
	want(err, "stored data", "saga installation", "projection shapes", "compatible versions", "code of views", "mirrors", "merged keys", "meanings of sagas", "remainders of erasures", "declarations of projections", "SQL of tenants", "new tags", "tenancy to rehearse", "source of keys",
		"list start", "list queue")
	_, err = c.Findings(ctx, f.Target)
	want(err, "list start", "list queue", "list audit", "list broker", "list unlisted")
	c.release.RunsMessaging = false
	_, err = c.Findings(ctx, f.Target)
	want(err, "list start", "list audit", "list unlisted")

	watching, stop := context.WithCancel(ctx)
	defer stop()
	trace(c, func(name string) {
		ran = append(ran, name)
		stop()
	})
	want(c.Watch(watching, f.Target, &service.Pool{Background: f.Pool}), "list audit")
}

func startUpRow(err error, found ...Finding) check {
	find := func(context.Context, input) ([]Finding, error) { return found, err }
	return check{when: startUp, stops: firstStart, list: findingstore.Start, find: find}
}

func refusingRow(err error) check {
	return check{when: onMigrate | onStart | onRehearsal, stops: always, refuse: func(_ context.Context, _ input, out *outcome) error {
		out.record = func() error { return nil }
		return err
	}}
}

// admission runs a rehearsal, Migrate and a start, and requires the same result of each.
func (f *fixture) admission(name string, c *Checker, row check, want error) {
	f.Helper()
	c.table = []check{refusingRow(nil), row}
	verdict, err := c.Rehearse(f.Context(), f.Pool, false)
	rehearsed := errors.Join(append(verdict.Refusals, err)...)
	_, migrated := c.Migrate(f.Context(), f.Pool)
	started := c.Start(f.Context(), f.Pool, nil)
	if !errors.Is(rehearsed, want) || !errors.Is(migrated, want) || !errors.Is(started, want) {
		f.Errorf("%s: rehearsal %v, Migrate %v, start %v; want %v", name, rehearsed, migrated, started, want)
	}
}

func TestWhatStopsAStart(t *testing.T) {
	t.Parallel()
	f := newFixture(t, pgtest.New(t))
	risk := Finding{Code: "risk", Subject: "a"}
	audit := startUpRow(nil, risk)
	audit.stops = never
	errBroken := errors.New("broken")
	for i, tc := range []struct {
		name   string
		row    check
		accept []string
		want   error
	}{
		{"a first start is no rollback", startUpRow(nil, Finding{Code: "newer", AfterRollback: true}), nil, ErrFinding},
		{"finding", startUpRow(nil, risk), nil, ErrFinding},
		{"incident", startUpRow(nil, Finding{Code: "risk", Incident: true}), nil, ErrFinding},
		{"accepted code", startUpRow(nil, risk), []string{"risk"}, nil},
		{"accepted subject", startUpRow(nil, risk), []string{"risk:a"}, nil},
		{"another accepted subject", startUpRow(nil, risk), []string{"risk:b"}, ErrFinding},
		{"suspicion", startUpRow(nil, Finding{Code: "risk", Suspicion: true}), nil, nil},
		{"guess", startUpRow(nil, Finding{Code: "risk", Guess: true}), nil, nil},
		{"audit", audit, nil, nil},
		{"failed check", startUpRow(errBroken), nil, errBroken},
		{"accepted failure", startUpRow(errBroken), []string{"check-failed"}, nil},
		{"refusal", refusingRow(errBroken), nil, errBroken},
	} {
		c := f.release(withAggregate(fmt.Sprint("release", i), events))
		c.release.Accept = tc.accept
		f.admission(tc.name, c, tc.row, tc.want)
	}
}

func TestRestartWithoutARefusingCheckIsAnIncident(t *testing.T) {
	t.Parallel()
	f := newFixture(t, pgtest.New(t))
	var failure error
	stored := check{name: "stored data", when: onStart, stops: always, refuse: func(_ context.Context, _ input, out *outcome) error {
		out.record = func() error { return nil }
		return failure
	}}
	c := f.release(orders)
	c.table = []check{stored, table[slices.IndexFunc(table, func(row check) bool { return row.name == "failed checks" })]}
	livetest.Check(t, c.Start(f.Context(), f.Pool, nil))
	want := func(ids ...string) {
		t.Helper()
		found, err := c.release.findingStore(f.Pool).Current(f.Context(), findingstore.Start)
		livetest.Check(t, err)
		if !slices.EqualFunc(found, ids, func(f Finding, id string) bool { return f.ID() == id && f.Incident }) {
			t.Errorf("the findings are %v, want the incidents %q", found, ids)
		}
	}

	failure = &pgconn.PgError{Code: "XX001"}
	livetest.Check(t, c.Start(f.Context(), f.Pool, nil))
	want("check-failed:stored-data")
	c.review(f.Context(), c.input(f.Target), c.due(onReview))
	want("check-failed:stored-data")
	failure = nil
	c.review(f.Context(), c.input(f.Target), c.due(onReview))
	want()
}

func TestOnlyAReleaseThatHasStartedStartsAgain(t *testing.T) {
	t.Parallel()
	f := newFixture(t, pgtest.New(t))
	incident := startUpRow(nil, Finding{Code: "fault", Incident: true})
	ofNewerRelease := startUpRow(nil, Finding{Code: "newer", AfterRollback: true})
	rebuild := func() { f.exec("UPDATE daybook.findings SET wiring = 'other ' || wiring WHERE kind = 'started'") }

	migrated := f.release(orders)
	migrated.table = []check{refusingRow(nil), startUpRow(nil)}
	_, err := migrated.Migrate(t.Context(), f.Pool)
	livetest.Check(t, err)
	f.admission("Migrate is no start", f.release(orders), incident, ErrFinding)

	f.admission("first start", f.release(orders), startUpRow(nil), nil)
	f.admission("restart in an incident", f.release(orders), incident, nil)
	f.admission("restart with a failing check", f.release(orders), startUpRow(errors.New("broken")), nil)
	f.wantStored("check-failed")
	f.admission("restart beside a newer release", f.release(orders), ofNewerRelease, nil)
	f.admission("other registrations", f.release(orders, totals), incident, ErrFinding)

	rebuild()
	f.admission("another executable in an incident", f.release(orders), incident, ErrFinding)
	f.admission("another executable that lacks something", f.release(orders), ofNewerRelease, ErrFinding)

	f.admission("next release", f.release(orders, totals), startUpRow(nil), nil)
	f.admission("a revert in an incident", f.release(orders), incident, ErrFinding)
	f.admission("a revert", f.release(orders), ofNewerRelease, nil)
}

func TestRefusalsAreReportedTogether(t *testing.T) {
	t.Parallel()
	f := newFixture(t, pgtest.New(t))
	c := f.release()
	c.table = []check{
		refusingRow(errors.New("a")), refusingRow(nil), refusingRow(several{errors.New("b"), errors.New("c")}),
		startUpRow(nil, Finding{Code: "risk", Cause: "d", Remedy: "e"}),
	}
	const last = `a finding is not accepted: d: e; to accept the risk, add "risk" to Config.Accept`
	_, migrated := c.Migrate(t.Context(), f.Pool)
	for _, err := range []error{migrated, c.Start(t.Context(), f.Pool, nil)} {
		if fmt.Sprint(err) != "daybook: cannot start:\n  - a\n  - b\n  - c\n  - "+last {
			t.Errorf("got %v", err)
		}
	}
	if verdict, err := c.Rehearse(t.Context(), f.Pool, false); err != nil || fmt.Sprint(verdict.Refusals) != "[a b c "+last+"]" {
		t.Errorf("the rehearsal has the refusals %q and the error %v", verdict.Refusals, err)
	}

	denied := &pgconn.PgError{Code: "42501"}
	c.table = []check{refusingRow(denied)}
	if verdict, err := c.Rehearse(t.Context(), nil, false); !errors.Is(err, denied) || len(verdict.Refusals) > 0 {
		t.Errorf("a failed statement gave the refusals %q and the error %v", verdict.Refusals, err)
	}
}

func TestFailedCheckHidesNoFinding(t *testing.T) {
	t.Parallel()
	f := newFixture(t, pgtest.New(t))
	c := f.release()
	review := func(rows ...check) { c.review(t.Context(), c.input(f.Target), rows) }
	second := startUpRow(nil, Finding{Code: "second"})
	review(startUpRow(nil, Finding{Code: "first"}))
	review(startUpRow(errors.New("broken")), second)
	f.wantStored("first second")
	review(startUpRow(nil), second)
	f.wantStored("second")
	for _, line := range []string{"code=first", "code=second", "error=broken"} {
		if strings.Count(f.log.String(), line) != 1 {
			t.Errorf("want %q once in the log: %s", line, &f.log)
		}
	}
}
