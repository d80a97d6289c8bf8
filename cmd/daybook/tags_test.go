package main

import (
	"fmt"
	"slices"
	"testing"

	"github.com/spf13/cobra"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestTagsFromInstallationToRemoval(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type issued struct{ Number string }
	pool := pgtest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{})
	want := func(code int, line string, texts ...string) {
		t.Helper()
		out, err := run(t, append(shellWords(line), "--database", pgtest.URL(pool))...)
		if exitCode(err) != code {
			t.Fatalf("%s: %v, want exit code %d\n%s", line, err, code, out)
		}
		wantContains(t, fmt.Sprint(out, err), texts...)
	}
	for _, id := range []string{"a", "b"} {
		e, err := eventstore.NewCatalog(eventstore.TypeOf[issued]("invoice.issued")).Encode(issued{"7\x1b"})
		livetest.Check(t, err)
		_, err = store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("invoice", id), eventstore.NoStream, e))
		livetest.Check(t, err)
	}
	want(0, "tags -o json", "[]")
	want(1, "tags --schema other", "daybook migrate")
	claim := eventstore.Claims(eventstore.UniqueKey{Name: "number"}, func(e issued) string { return e.Number })
	catalog := eventstore.NewCatalog(eventstore.TypeOf[issued]("invoice.issued", claim))
	livetest.InstallTags(t, pool, catalog)

	want(0, "tags", "unique key number", "not enforced, 100%", "invoice-a, invoice-b", "daybook tags enforce number")
	want(exitProblem, "status --fail-on warning", `"number" is not ready`, "Several streams hold")
	want(0, "stream show invoice-a", `claim        number "7\x1b"`)
	want(0, "tags list", "unique key number")
	want(0, "tag list -o json", `"name": "number"`)
	want(exitRefused, "tags enforce numbr", `no tag or unique key "numbr"`)
	want(0, "tags enforce number --json", `"state": "ready"`)
	want(exitRefused, "tags remove number", "daybook tags relax number")
	want(0, "tags relax number", "relaxed, 0%")
	want(exitRefused, "tags remove number --type invoice.paid", "does not have")
	want(0, "tags remove number --type invoice.issued", "no tags or unique keys")
	want(0, "status --fail-on warning")
}

func TestEveryGroupOfThingsHasList(t *testing.T) {
	t.Parallel()
	withoutThings := []string{"dev", "epoch", "keys", "plan"}
	for _, group := range rootCommand(&settings{}).Commands() {
		hasList := slices.ContainsFunc(group.Commands(), func(cmd *cobra.Command) bool { return cmd.Name() == "list" })
		if group.HasSubCommands() && !hasList && !slices.Contains(withoutThings, group.Name()) {
			t.Errorf("daybook %s has no subcommand list", group.Name())
		}
	}
}
