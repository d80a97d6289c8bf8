package pgtest_test

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestCacheTimesAreShortOnlyOnRequest(t *testing.T) {
	t.Parallel()
	short := pgtest.Empty(t, pgtest.WithShortCaches())
	for _, c := range []struct {
		name        string
		db          pgsql.DB
		usual, want time.Duration
	}{
		{"by default", pgtest.Empty(t), 3 * time.Second, 3 * time.Second},
		{"shortened", short, 3 * time.Second, 200 * time.Millisecond},
		{"never longer", short, time.Millisecond, time.Millisecond},
	} {
		got := time.Duration(livetest.QueryValue[int64](t, c.db, "SELECT "+pgsql.CacheTimeSQL(c.usual)))
		if got != c.want {
			t.Errorf("%s: the cache time is %v, want %v", c.name, got, c.want)
		}
	}
}
