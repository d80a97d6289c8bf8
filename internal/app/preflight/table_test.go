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
	const gates = beforeMigrate | onEdit | onMigrate | beforeStart | onStart | onRerun | onRehearsal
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
		if row.stops == ifStrict {
			require(row.when == startUp && row.list == findingstore.Start, "use startUp and findingstore.Start")
		} else {
			require(row.when&gates == 0, "an audit does not run before the start")
		}
		if first, ok := firstOfList[row.list]; ok && row.list != unlisted {
			require(row.when&^(onErasure|onOpenGrant) == first.when && row.needsBroker == first.needsBroker, "it must run whenever its list is replaced")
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
	want(err, "stored data", "saga installation", "projection shapes", "mirrors", "list start")
	want(c.BeforeStart(ctx, f.Pool), "tenancy")
	want(c.Start(ctx, f.Pool, nil), "installed", "stored data at start", "list start", "record")
	want(c.Rerun(ctx, f.Pool), "imported data")
	_, err = c.Rehearse(ctx, f.Pool, false)
	want(err, "stored data", "saga installation", "projection shapes", "mirrors", "new tags", "tenancy to rehearse", "source of keys", "list start")
	want(c.reportStale(ctx, f.Pool, "order"), "list snapshots")
	_, err = c.Findings(ctx, f.Target)
	want(err, "list start", "list audit", "list snapshots", "list reads", "list broker", "list unlisted")
	c.release.RunsMessaging = false
	_, err = c.Findings(ctx, f.Target)
	want(err, "list start", "list audit", "list snapshots", "list reads", "list unlisted")

	watching, stop := context.WithCancel(ctx)
	defer stop()
	trace(c, func(name string) {
		ran = append(ran, name)
		stop()
	})
	want(c.Watch(watching, f.Target, &service.Pool{Background: f.Pool}), "list audit", "list snapshots", "list reads")
}

func startUpRow(err error, found ...Finding) check {
	find := func(context.Context, input) ([]Finding, error) { return found, err }
	return check{when: startUp, stops: ifStrict, list: findingstore.Start, find: find}
}

func refusingRow(err error) check {
	return check{when: onMigrate | onStart | onRehearsal, stops: always, refuse: func(_ context.Context, _ input, out *outcome) error {
		out.record = func() error { return nil }
		return err
	}}
}

func TestWhatStopsAStart(t *testing.T) {
	t.Parallel()
	f := newFixture(t, pgtest.New(t))
	risk := Finding{Code: "risk", Subject: "a"}
	ofNewerRelease := startUpRow(nil, Finding{Code: "newer", AfterRollback: true})
	audit := startUpRow(nil, risk)
	audit.stops = never
	errBroken := errors.New("broken")
	for _, tc := range []struct {
		name   string
		row    check
		strict bool
		accept []string
		want   error
	}{
		{"a first start is no rollback", ofNewerRelease, true, nil, ErrFinding},
		{"finding", startUpRow(nil, risk), false, nil, nil},
		{"rollback", ofNewerRelease, true, nil, nil}, // the previous case has started without it
		{"strict", startUpRow(nil, risk), true, nil, ErrFinding},
		{"accepted code", startUpRow(nil, risk), true, []string{"risk"}, nil},
		{"accepted subject", startUpRow(nil, risk), true, []string{"risk:a"}, nil},
		{"another accepted subject", startUpRow(nil, risk), true, []string{"risk:b"}, ErrFinding},
		{"suspicion", startUpRow(nil, Finding{Code: "risk", Suspicion: true}), true, nil, nil},
		{"guess", startUpRow(nil, Finding{Code: "risk", Guess: true}), true, nil, nil},
		{"audit", audit, true, nil, nil},
		{"failed check", startUpRow(errBroken), true, nil, errBroken},
		{"refusal", refusingRow(errBroken), false, nil, errBroken},
	} {
		c := f.release()
		c.release.Strict = tc.strict
		c.release.Accept = tc.accept
		c.table = []check{refusingRow(nil), tc.row}
		verdict, err := c.Rehearse(t.Context(), f.Pool, false)
		rehearsed := errors.Join(append(verdict.Refusals, err)...)
		_, migrated := c.Migrate(t.Context(), f.Pool)
		started := c.Start(t.Context(), f.Pool, nil)
		if !errors.Is(rehearsed, tc.want) || !errors.Is(migrated, tc.want) || !errors.Is(started, tc.want) {
			t.Errorf("%s: rehearsal %v, Migrate %v, start %v; want %v", tc.name, rehearsed, migrated, started, tc.want)
		}
	}
}

func TestRefusalsAreReportedTogether(t *testing.T) {
	t.Parallel()
	c := newFixture(t, nil).release()
	c.table = []check{refusingRow(errors.New("a")), refusingRow(nil), refusingRow(several{errors.New("b"), errors.New("c")})}
	if _, err := c.Migrate(t.Context(), nil); fmt.Sprint(err) != "daybook: cannot start:\n  - a\n  - b\n  - c" {
		t.Errorf("Migrate: %v", err)
	}
	if verdict, err := c.Rehearse(t.Context(), nil, false); err != nil || fmt.Sprint(verdict.Refusals) != "[a b c]" {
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
	migrate := func(rows ...check) {
		t.Helper()
		c.table = rows
		_, err := c.Migrate(t.Context(), f.Pool)
		livetest.Check(t, err)
	}
	second := startUpRow(nil, Finding{Code: "second"})
	migrate(startUpRow(nil, Finding{Code: "first"}))
	migrate(startUpRow(errors.New("broken")), second)
	f.wantStored("first second")
	migrate(startUpRow(nil), second)
	f.wantStored("second")
	for _, line := range []string{"code=first", "code=second", "error=broken"} {
		if strings.Count(f.log.String(), line) != 1 {
			t.Errorf("want %q once in the log: %s", line, &f.log)
		}
	}
}
