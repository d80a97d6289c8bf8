package main

import (
	"fmt"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestCommandsThatConcernAMirror(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.New(t, pool, func(app *daybook.App) {
		app.Project(apptest.OrderStatus)
		for _, name := range []string{"search", "cache", "order_status"} {
			app.Mirror(projection.NewMirror(name, apptest.OrderStatus, new(mirrortest.Target[string, apptest.Order]).Apply))
		}
	})
	livetest.Check(t, app.Migrate(t.Context()))
	for _, c := range []struct {
		code       int
		line, want string
	}{
		{0, "status", "No process sends mirror search"},
		{0, "status -o json", `"mirrors"`},
		{0, "retire mirror/cache --actor ann --reason unused", "mirror cache is removed"},
		{exitRefused, "retire cache --actor ann --reason unused", "no such consumer"},
		{exitRefused, "retire serch --actor ann --reason unused", "known consumers: search"},
		{0, "retire order_status --actor ann --reason unused", "mirror order_status is removed"},
		{0, "reset --confirm " + pool.Config().ConnConfig.Database, `The target of mirror "search" keeps its rows`},
	} {
		out, err := run(t, append(shellWords(c.line), "--database", pgtest.URL(pool))...)
		if exitCode(err) != c.code {
			t.Fatalf("%s: %v, want exit code %d\n%s", c.line, err, c.code, out)
		}
		wantContains(t, fmt.Sprint(out, err), c.want)
	}
}
