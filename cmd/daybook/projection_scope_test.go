package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestFlagsThatWouldBeIgnoredAreRefused(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"projection rebuild v --stream a-1 --stream a-2": "--stream is given more than once",
		"projection rebuild v --tenant a --tenant b":     "--tenant is given more than once",
		"stream delete a-1 --tenant a --tenant b":        "--tenant is given more than once",
		"projection rebuild v --tenant a --cancel":       "--cancel cannot be combined with --tenant: give --cancel alone",
		"projection rebuild v --stream a-1 --rate 5":     "--rate cannot be combined with --stream",
		"projection rebuild v --wait --no-wait":          "--wait cannot be combined with --no-wait",
		"tail --last 1 --after 1":                        "--last cannot be combined with --after",
		"projection verify v x --repair a --repair b":    "unexpected argument",
		"stream delete a-1 --tenant a --reason=":         "--reason is required",
		"status -o text --json":                          "--json cannot be combined with --output",
	} {
		if _, err := run(t, strings.Fields(line)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

func TestPendingScopedRebuildsAreShown(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newTillFixture(t)
	w.install(1)
	w.run("projection rebuild tills --stream till-a --no-wait", 0, "")
	w.run("projection show tills", 0, `the rebuild of stream "till-a" is waiting for a worker, but no process runs`)
	w.run("projection history tills", 0, `waiting  stream "till-a"`)
	w.run("projection history tills -o json", 0, `"stream": "till-a"`)
	w.run("status", 0, "has 1 pending rebuild")
	livetest.Exec(t, w.pool, "UPDATE daybook.projection_actions SET at = at - interval '1 minute'")
	w.run("status", 0, "and has made no progress for 1m")
	w.run("projection verify tills --no-wait", 0, "") // the rebuild is no verification
	w.run("projection verify tills --no-wait", exitRefused, "already waiting")
	w.runWithErrOut("projection rebuild tills --cancel", `cancelled the rebuild of stream "till-a"`, func() {})
	w.run("projection history tills", 0, `cancelled  stream "till-a"`)

	w.deploy(1)
	livetest.Exec(t, w.pool, "UPDATE readmodels.tills_v1 SET value = 99")
	tx, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	pid := livetest.QueryValue[int](t, tx, "SELECT pg_backend_pid() FROM readmodels.tills_v1 FOR UPDATE")
	blocked := fmt.Sprintf("is waiting for a lock that database process %d holds", pid)
	w.runWithErrOut("projection rebuild tills --stream till-a", blocked, func() {
		w.run("status", 0, blocked)
		livetest.Check(t, tx.Rollback(t.Context()))
	})
	w.wantSum(20)
	w.run("projection history tills", 0, "done")
}

// runWithErrOut runs a command that must succeed, and calls then once it has written want to standard error.
func (w tillFixture) runWithErrOut(line, want string, then func()) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), livetest.Timeout)
	defer cancel()
	errOut, writer := io.Pipe()
	defer errOut.Close()
	cmd := rootCommand(&settings{out: io.Discard, errOut: writer})
	cmd.SetArgs(append(strings.Fields(line), "--database", pgtest.URL(w.pool)))
	go func() { writer.CloseWithError(cmd.ExecuteContext(ctx)) }()
	var got string
	for buffer := make([]byte, 1000); !strings.Contains(got, want); {
		n, err := errOut.Read(buffer)
		if err != nil {
			w.t.Fatalf("%s: got %q and %v, want %q", line, got, err, want)
		}
		got += string(buffer[:n])
	}
	then()
	_, err := io.Copy(io.Discard, errOut)
	livetest.Check(w.t, err)
}

func TestStreamsAndKeysOfATenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	s := newTransferStore(t)
	s.withTenants(newKeyset(t), func(app *daybook.App, store *postgres.Store) {
		for _, tenant := range []string{"acme", "beta"} {
			livetest.Check(t, app.Tenants().Add(ctx, tenant))
			e, err := creditEvents.Encode(credited{1})
			livetest.Check(t, err)
			_, err = store.Append(daybook.WithTenant(ctx, tenant), eventstore.To(eventstore.NewStreamID("till", "a").InTenant(tenant), eventstore.NoStream, e))
			livetest.Check(t, err)
		}
	})
	w := tillFixture{t, s.pool, livetest.Store(t, s.pool, pgstore.Config{})}
	w.run("stream delete till-a --tenant acne --reason=r --yes", exitRefused, `no tenant "acne"`)
	w.run("stream delete till-beta/a --tenant acme --reason=r --yes", exitRefused, "no stream")
	w.run("stream delete till-a --tenant acme --reason=r --yes", 0, `"till-acme/a" is deleted (1 event)`)
	w.run("stream show till-acme/a --tenant acme", 0, "deleted")
	w.run("stream show till-a --tenant beta", 0, "till.credited")

	w.deploy(1)
	w.run("projection rebuild tills --stream till-a --tenant acme", exitRefused, `stream "till-acme/a" is deleted`)
	for _, key := range []string{"a", "7", `["beta"]`, `["beta","a","b"]`} {
		w.run("projection verify tills --repair "+key, 1, "does not fit the key columns (tenant text, key text)")
	}
	w.run("projection rebuild tills --stream till-a --tenant beta", 0, "")
	w.run("projection history tills -o json", 0, `"tenant": "beta"`)
	w.run("tenant suspend beta --reason=r", 0, "")
	w.run("tenant delete beta --reason=r --yes", 0, "")
	if out := w.run("projection history tills -o json", 0, `"scope": "stream"`); strings.Contains(out, "beta") {
		t.Errorf("the history names the deleted tenant:\n%s", out)
	}
}
