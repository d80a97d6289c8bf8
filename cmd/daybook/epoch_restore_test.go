package main

import (
	"context"
	"errors"
	"maps"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// The store is a backup from before ann was forgotten and the stream of cy was deleted.
func TestRestoreBringsNobodyBack(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s, keyset := newTransferStore(t), newKeyset(t)
	var target mirrortest.Target[string, guestRow]
	run := func(task func(context.Context, *daybook.App) error) {
		t.Helper()
		app := daybook.New(s.pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}, Logger: new(livetest.LogBuffer).Logger()})
		app.Project(guestsView)
		app.Mirror(projection.NewMirror("search", guestsView, target.Apply))
		livetest.Check(t, app.Migrate(t.Context()))
		livetest.Check(t, app.Run(t.Context(), func(ctx context.Context) error { return errors.Join(task(ctx, app), app.WaitIdle(ctx)) }))
	}
	s.join(keyset, "ann", "bob", "cy")
	run(func(context.Context, *daybook.App) error { return nil })
	livetest.Exec(t, pgtest.Superuser(t, s.pool), "UPDATE daybook.store SET system_identifier = system_identifier + 1")

	const list = `{"subject":"ann","actor":"support","reason":"ticket 7","requested_at":"2025-01-02T03:04:05Z"}
{"stream":"guest-cy","actor":"support","reason":"ticket 8"}`
	wantContains(t, s.fail("", "epoch", "new"), "--erasures FILE", "--no-erasures")
	wantContains(t, s.fail(list, "epoch", "new", "--erasures", "-", "--no-erasures"), "either")
	wantContains(t, s.fail("", "epoch", "new", "--erasures", "-"), "the epoch is unchanged", "the list is empty")
	wantContains(t, s.fail(list[:len(list)-5], "epoch", "new", "--erasures", "-"), "line 2")
	wantContains(t, s.fail("", "epoch"), "restored or copied")
	s.run(list, "epoch", "new", "--erasures", "-")

	want := map[string]guestRow{"ann": {privacy.ErasedFor("ann")}, "bob": {"bob@example.com"}}
	target.Clear()
	target.Before(func(_ context.Context, batch []projection.Change[string, guestRow]) error {
		for _, c := range batch {
			if c.State != want[c.Key] {
				t.Errorf("the mirror has sent %v for %s, want %v", c.State, c.Key, want[c.Key])
			}
		}
		return nil
	})
	run(func(context.Context, *daybook.App) error {
		s.wantColumn("SELECT email FROM readmodels.guests ORDER BY key", want["ann"].Email, want["bob"].Email)
		return nil
	})
	if got := target.Rows(""); !maps.Equal(got, want) {
		t.Errorf("the target has %v, want %v", got, want)
	}
}
