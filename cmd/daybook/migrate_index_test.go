package main

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestMigrateIndexesEventsOnRequest(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	for _, want := range []string{"false", "true", "true"} {
		out, err := run(t, "migrate", "--database", pool.Config().ConnString(), "--index-events="+want)
		if got := livetest.QueryValue[string](t, pool, `SELECT (to_regclass('daybook.events_by_type') IS NOT NULL)::text`); err != nil || got != want {
			t.Fatalf("indexed: %s, want %s: %v\n%s", got, want, err, out)
		}
	}
	if _, err := run(t, "migrate", "--print", "--index-events"); err == nil || !strings.Contains(err.Error(), "omit --print") {
		t.Errorf("with --print: got %v, want advice to omit it", err)
	}
}
