package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

func TestDeadLetterListOmitsPayloads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newDeadLetterFixture(t, "secret", "secret", "secret")
	f.park(9, "order-9", "secret", "evil \x1b[31mred\n")
	out := f.run("list")
	wantContains(t, out, "DEAD LETTER", f.ids[0].String(), "orders v1", "order-1", "parked", "permanent", "order.paid", "orders: book: no such account 1", `evil �[31mred`)
	if n := strings.Count(out, "\n"); n != 5 || strings.Contains(out, "\x1b") {
		t.Errorf("got %d lines, want 5 without control characters:\n%s", n, out)
	}
	if out = f.run("list", "--limit", "2"); strings.Count(out, "\n") != 4 {
		t.Errorf("want a header, two rows and a cursor, got:\n%s", out)
	}
	_, token, ok := strings.Cut(lastLine(out), "more: --after ")
	if !ok {
		t.Fatalf("the page has no cursor:\n%s", out)
	}
	wantContains(t, f.run("list", "--after", token), f.ids[2].String(), f.ids[3].String())

	var page deadletter.Page
	text := f.run("list", "--json", "--sequence", "order-2", "--consumer", "orders")
	if err := json.Unmarshal([]byte(text), &page); err != nil || len(page.Letters) != 1 || page.Letters[0].ID != f.ids[1] {
		t.Errorf("got %v and %s, want only the dead letter of order-2", err, text)
	}
	for _, out := range []string{text, f.run("list", "--json"), f.run("groups"), f.run("groups", "--json"), f.run("status")} {
		if strings.Contains(out, "secret") || strings.Contains(out, "c2VjcmV0") {
			t.Errorf("the output shows the payload:\n%s", out)
		}
	}
	wantContains(t, f.run("list", "--since", "1h", "--until", "0s", "--type", "order.paid"), f.ids[0].String())
	wantContains(t, f.run("list", "--until", "1h"), "no dead letters")
	wantContains(t, f.run("groups", "--consumer", "orders"), "GROUP", "orders v1  3 ", "no such account 3")
	wantContains(t, f.run("status"), "CONSUMER", "orders v1  0         4 ")
	f.wantError(1, "--since", "list", "--since", "yesterday")
	f.wantError(1, "requires a consumer", "list", "--sequence", "x")
	f.wantError(1, "Filter.State", "list", "--state", "dead")
}

func TestDeadLetterShowSanitizesPayload(t *testing.T) {
	t.Parallel()
	f := newDeadLetterFixture(t, "plain text, ä\n", "\x00\x01\xffbinary", "evil \x1b[31m", strings.Repeat("ä", 40_000))
	wantContains(t, f.run("show", f.ids[0].String()), "orders v1", "permanent", "no such account 1", "order-1 version 1", "\n15 bytes:\nplain text, ä\n")
	wantContains(t, f.run("show", f.ids[1].String()), "00000000  00 01 ff 62 69 6e 61 72  79 ")
	wantContains(t, f.run("show", f.ids[2].String()), "00000000  65 76 69 6c 20 1b")
	wantContains(t, f.run("show", f.ids[3].String()), "80000 bytes:\n", "äää\n… 14464 more bytes: save the whole payload with --raw FILE\n")

	if out := f.run("show", f.ids[1].String(), "--raw", "-"); out != "\x00\x01\xffbinary" {
		t.Errorf("--raw - printed %q, want the payload unchanged", out)
	}
	file := filepath.Join(t.TempDir(), "letter")
	f.run("show", f.ids[1].String(), "--raw", file)
	data, err := os.ReadFile(file)
	info, err2 := os.Stat(file)
	if err != nil || err2 != nil || string(data) != "\x00\x01\xffbinary" || info.Mode().Perm() != 0o600 {
		t.Errorf("got %q with mode %v (errors %v, %v), want the payload with mode 0600", data, info.Mode(), err, err2)
	}
	f.wantError(1, "exists", "show", f.ids[1].String(), "--raw", file)

	var got struct {
		ID   uuid.UUID
		Data []byte
	}
	if err := json.Unmarshal([]byte(f.run("show", f.ids[1].String(), "--json")), &got); err != nil || got.ID != f.ids[1] || string(got.Data) != "\x00\x01\xffbinary" {
		t.Errorf("got %+v, %v; want the ID and payload as JSON", got, err)
	}
	f.wantError(exitRefused, "not found", "show", uuid.NewString())
	f.wantError(1, "is not a dead letter ID", "show", "1")
}

func TestBulkDiscardNeedsConfirmation(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newDeadLetterFixture(t, "x", "x", "x")
	discard := []string{"discard", "--consumer", "orders", "--reason", "never mind"}
	all := f.argv(discard...)
	f.wantError(exitRefused, "3 dead letters are selected, and there is no terminal to ask: give --yes to discard them all", discard...)
	for _, answer := range []string{"n\n", "\n", "", "yess\n"} {
		_, prompt, err := runInteractive(t.Context(), answer, all...)
		if exitCode(err) != exitRefused || !errors.Is(err, errNotConfirmed) {
			t.Errorf("answer %q: got %v, want errNotConfirmed", answer, err)
		}
		wantContains(t, prompt, "Discard 3 dead letters of orders v1, with 0 messages queued behind them? [y/N]")
	}
	wantContains(t, f.run(append(discard, "--dry-run")...), "3 dead letters of orders v1", f.ids[0].String(), "nothing was changed")
	if f.state(f.ids[0]) != "parked" {
		t.Error("an unconfirmed discard or a dry run changed the dead letter")
	}
	f.wantError(1, "--reason is missing", "discard", f.ids[0].String())
	f.wantError(exitRefused, "nothing is selected", "discard", "--reason", "x")
	f.wantError(1, "not both", "discard", f.ids[0].String(), "--consumer", "orders", "--reason", "x")
	f.wantError(1, "closed dead letters", "discard", "--consumer", "orders", "--state", "closed", "--reason", "x")

	// Ctrl-C at the prompt counts as no.
	ctx, cancel := context.WithCancel(t.Context())
	r, w := io.Pipe()
	defer func() { _ = w.Close() }()
	var errOut bytes.Buffer
	cmd := rootCommand(&settings{in: r, out: io.Discard, errOut: writerFunc(func(p []byte) (int, error) { cancel(); return errOut.Write(p) }), interactive: func() bool { return true }})
	cmd.SetArgs(all)
	if err := cmd.ExecuteContext(ctx); !errors.Is(err, errNotConfirmed) {
		t.Errorf("Ctrl-C: got %v, want errNotConfirmed", err)
	}

	out, _, err := runInteractive(t.Context(), "Yes\n", all...)
	if err != nil || !strings.Contains(out, "discarded 3 dead letters") || f.state(f.ids[2]) != "discarded" {
		t.Errorf("got %v, want 3 dead letters discarded:\n%s", err, out)
	}
	wantContains(t, f.run("list", "--state", "closed"), "discarded")
	wantContains(t, f.run("show", f.ids[0].String()), "by "+whoami(), "never mind")
	f.exec(`UPDATE daybook.segments SET floor = 3`) // a worker has passed the events that it parked
	wantContains(t, f.run("undo", f.ids[0].String(), "--actor", "ann", "--reason", "a slip"), "is restored")
	wantContains(t, f.run("show", f.ids[0].String()), "undo by ann: a slip", "parked, 0 queued")
	f.wantError(exitRefused, "not discarded", "undo", f.ids[0].String())
}

func TestRedrivePlanCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newDeadLetterFixture(t, "x", "x", "x")
	out := f.run("redrive", "--consumer", "orders", "--yes", "--rate", "10", "--canary", "1", "--max-failures", "0", "--reason", "fixed")
	id, ok := strings.CutPrefix(strings.Fields(out)[1], "")
	id = strings.TrimSuffix(id, ":")
	if !ok || !strings.Contains(out, "3 dead letters of orders v1") {
		t.Fatalf("redrive printed %s, want a plan of 3 dead letters", out)
	}
	wantContains(t, f.run("plans"), id, "running", "waits: no worker is running orders v1", `consumer "orders", state "parked"`)
	wantContains(t, f.run("plans", id), "by "+whoami(), "fixed", "0 of 3 succeeded, 0 failed, 3 left, 1 in the canary batch")
	var plan deadletter.Plan
	if err := json.Unmarshal([]byte(f.run("plans", id, "--json")), &plan); err != nil || plan.Rate != 10 || plan.Canary != 1 || plan.MaxFailures != 0 {
		t.Errorf("got %v and %+v, want rate 10, canary 1 and no failure limit", err, plan)
	}
	f.wantError(exitRefused, id, "redrive", f.ids[0].String())
	f.wantError(exitRefused, "3 in plans that are running", "redrive", "--consumer", "orders", "--yes")
	f.wantError(exitRefused, "not found", "redrive", "--group", "none")
	f.wantError(1, "--max-failures", "redrive", f.ids[0].String(), "--max-failures", "-1")
	f.wantError(1, "--wait needs a plan ID", "plans", "--wait")
	for _, unknown := range []string{uuid.Nil.String(), uuid.NewString()} {
		f.wantError(exitRefused, unknown, "plans", unknown, "--wait")
		f.wantError(exitRefused, unknown, "plans", unknown)
		f.wantError(exitRefused, unknown, "cancel", unknown)
	}

	// An interrupted wait reports that the plan continues.
	ctx, cancel := context.WithCancel(t.Context())
	var output bytes.Buffer
	cmd := rootCommand(&settings{out: writerFunc(func(p []byte) (int, error) { cancel(); return output.Write(p) }), errOut: io.Discard, pollInterval: time.Millisecond})
	cmd.SetArgs(f.argv("plans", id, "--wait"))
	if err := cmd.ExecuteContext(ctx); exitCode(err) != exitInterrupted || !strings.Contains(err.Error(), "continues") {
		t.Errorf("interrupted wait: got %v, want exit code 130 and a note that the plan continues", err)
	}
	wantContains(t, f.run("cancel", id, "--reason", "too early"), "cancelled: 0 of 3 succeeded")
	f.wantError(exitRefused, "cancelled already", "cancel", id)
	f.wantError(exitPlanFailed, "is cancelled, 3 dead letters were not retried", "plans", id, "--wait")
	wantContains(t, f.run("plans", "--running"), "no plans")
}

// The result of an awaited plan sets the exit code, and the output names the dead letters that failed again.
func TestWaitReportsPlanResult(t *testing.T) {
	t.Parallel()
	f := newDeadLetterFixture(t, "x", "x")
	finishItems := func(outcomes ...string) {
		for i := 0; i < len(outcomes); {
			look, err := parking.PollRedrives(f.t.Context(), f.pool, f.owner, 0, 0, 63, time.Now())
			if err != nil {
				t.Error(err)
				return
			}
			if len(look.Items) == 0 { // the plan is not stored yet
				continue
			}
			c := f.set.Change()
			c.Begin(look.Items[0], time.Now())
			c.End(look.Items[0], outcomes[i], time.Now())
			f.commit(c)
			i++
		}
	}
	go finishItems(parking.ItemSucceeded, parking.ItemFailed)
	out, _, err := runInteractive(t.Context(), "", f.argv("redrive", "--consumer", "orders", "--yes", "--wait")...)
	if exitCode(err) != exitPlanFailed || !strings.Contains(out, "stopped: 1 of 2 succeeded, 1 failed\nfailed again: dead letter "+f.ids[1].String()+", partition key order-2: orders: book: no such account 2") {
		t.Errorf("got %v, want a stopped plan that names its failure:\n%s", err, out)
	}
	go finishItems(parking.ItemSucceeded)
	if out, _, err := runInteractive(t.Context(), "", f.argv("redrive", f.ids[0].String(), "--wait")...); err != nil || !strings.HasSuffix(out, "done: 1 of 1 succeeded, 0 failed\n") {
		t.Errorf("got %v, want a finished plan:\n%s", err, out)
	}
}

// A wait for a stopped plan includes the retries that have started, and does not count them as "not retried".
func TestWaitIncludesStartedRetries(t *testing.T) {
	t.Parallel()
	f := newDeadLetterFixture(t, "x", "x", "x")
	id := strings.TrimSuffix(strings.Fields(f.run("redrive", "--consumer", "orders", "--yes"))[1], ":")
	look, err := parking.PollRedrives(t.Context(), f.pool, f.owner, 0, 0, 63, time.Now())
	if err != nil || len(look.Items) != 3 {
		t.Fatalf("got %+v, %v; want 3 items", look, err)
	}
	again := look.Items[0]
	letter, err := parking.ReadDeadLetter(t.Context(), f.pool, f.owner, again.Key)
	if err != nil {
		t.Fatal(err)
	}
	failure := parking.Failure{Message: letter.Message, Kind: eventstore.Transient, Handler: "orders", At: time.Now(), Err: errors.New("unavailable"), Due: time.Now().Add(time.Hour)}
	c := f.set.Change()
	c.Begin(again, time.Now())
	c.Failed(letter, failure, true)
	c.Begin(look.Items[1], time.Now())
	c.End(look.Items[1], parking.ItemFailed, time.Now())
	f.commit(c)
	wantContains(t, f.run("plans", id), "stopped: 0 of 3 succeeded, 1 failed, 1 retrying, 1 left, time left: waits: no worker is running orders v1")

	var output bytes.Buffer
	ended := false
	cmd := rootCommand(&settings{errOut: io.Discard, pollInterval: time.Millisecond, out: writerFunc(func(p []byte) (int, error) {
		if output.Write(p); !ended { // the command is waiting, so let the last attempt fail
			ended = true
			failure.Due = time.Time{}
			c := f.set.Change()
			c.Failed(letter, failure, false)
			c.End(again, parking.ItemFailed, time.Now())
			f.commit(c)
		}
		return len(p), nil
	})})
	cmd.SetArgs(f.argv("plans", id, "--wait"))
	err = cmd.ExecuteContext(t.Context())
	if exitCode(err) != exitPlanFailed || !strings.Contains(err.Error(), "is stopped, 1 dead letter was not retried") {
		t.Errorf("got %v (exit %d), want a stopped plan with 1 dead letter not retried", err, exitCode(err))
	}
	wantContains(t, output.String(), "1 retrying, 1 left", "stopped: 0 of 3 succeeded, 2 failed, 1 left\nfailed again: dead letter "+letter.ID.String())
}

func TestOneDeadLetterIsSingular(t *testing.T) {
	t.Parallel()
	f := newDeadLetterFixture(t, "x")
	wantContains(t, f.run("discard", f.ids[0].String(), "--reason", "x", "--dry-run"), "1 dead letter of orders v1, with 0 messages queued")
	wantContains(t, f.run("redrive", f.ids[0].String()), ": 1 dead letter of orders v1\n")
	wantContains(t, f.run("discard", f.ids[0].String(), "--reason", "x"), "discarded 1 dead letter;")
}

// cron starts programs with the null device, which is a character device but not a terminal.
func TestNullDeviceIsNotTerminal(t *testing.T) {
	t.Parallel()
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = null.Close() }()
	if isTerminal(null) {
		t.Error("the null device counts as a terminal")
	}
}

func TestExitCodes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err  error
		want int
	}{
		{nil, 0},
		{errors.New("x"), 1},
		{fmt.Errorf("x: %w", deadletter.ErrRefused), 2},
		{fmt.Errorf("x: %w", deadletter.ErrNotFound), 2},
		{fmt.Errorf("x: %w", &exitError{exitPlanFailed, errors.New("y")}), 3},
	} {
		if got := exitCode(c.err); got != c.want {
			t.Errorf("%v: got exit code %d, want %d", c.err, got, c.want)
		}
	}
	_, err := run(t, "deadletter", "list", "--database", pgtest.URL(pgtest.Empty(t)))
	if err == nil || !strings.Contains(err.Error(), "daybook migrate") {
		t.Errorf("without a store: got %v, want advice to migrate", err)
	}
}

// A script with an unset variable must not select every dead letter.
func TestEmptyFilterIsRejected(t *testing.T) {
	t.Parallel()
	f := newDeadLetterFixture(t, "one", "two")
	for _, flag := range []string{"sequence", "group", "topic", "type", "kind", "state", "since", "until"} {
		for _, verb := range []string{"discard", "redrive"} {
			f.wantError(1, "--"+flag+" is empty", verb, "--consumer", "orders", "--"+flag+"=", "--yes", "--reason", "x")
		}
	}
	f.wantError(1, "--consumer is empty", "groups", "--consumer", "")
}

func TestUnknownCommandIsRejected(t *testing.T) {
	t.Parallel()
	if _, err := run(t, "deadletter", "discrad", "5a0c1a3e-6a52-5f0e-9d0c-0d7b3c0f6b11"); err == nil || !strings.Contains(err.Error(), "discrad") {
		t.Errorf("got %v, want an error that names the unknown command", err)
	}
}

func TestDeadLetterShowsEachErrorOnce(t *testing.T) {
	t.Parallel()
	var d deadletter.Detail
	d.Errors = []string{"a fold panicked: nil map", "nil map", "a hidden cause"}
	var out strings.Builder
	if err := printDeadLetter(&out, d, time.Now()); err != nil || strings.Count(out.String(), "nil map") != 1 {
		t.Errorf("got %v, want the panic once:\n%s", err, &out)
	}
	wantContains(t, out.String(), "a fold panicked: nil map", "a hidden cause")
}
