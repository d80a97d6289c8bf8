package failover

import (
	"net/url"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/testkit/trickletest"
)

func TestLowRateAcrossAFailover(t *testing.T) {
	failOverAtLowRate(t, trickletest.Crashes, func(c *cluster, _ *pgserver.Server) {
		primary := c.primary.Load()
		c.exec(primary, "ALTER SYSTEM SET synchronous_standby_names = '*'")
		c.exec(primary, "SELECT pg_reload_conf()")
		c.await(primary, "current_setting('synchronous_commit') = 'on' AND EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')")
	})
}

// The nodes still have the lost commits in memory when they reach the new primary.
func TestLowRateAcrossLostCommits(t *testing.T) {
	failOverAtLowRate(t, trickletest.LostCommits, (*cluster).disconnect)
}

// failOverAtLowRate calls prepare with the standby, some commands before it kills the primary.
func failOverAtLowRate(t *testing.T, faults trickletest.Faults, prepare func(*cluster, *pgserver.Server)) {
	testscale.Long(t)
	t.Parallel()
	trickletest.ForEachLoss(t, func(t *testing.T, loss trickletest.Loss) {
		c := newCluster(t)
		standby := c.standby(nil)
		address := writableOf(t, c.primary.Load(), standby)
		r := trickletest.New(t, trickletest.Config{DB: c.ownerPool(), Loss: loss, Faults: faults})
		r.Start(0, address)
		r.Start(1, address)
		r.Play()
		prepare(c, standby)
		r.Play()
		check(t, c.primary.Load().Kill())
		c.promote(standby)
		r.Play()
		r.Play()
		r.Verify()
	})
}

// writableOf returns a URL that leads to whichever server accepts writes.
func writableOf(t *testing.T, primary, standby *pgserver.Server) string {
	both, err := url.Parse(primary.URL())
	check(t, err)
	second, err := url.Parse(standby.URL())
	check(t, err)
	both.Host += "," + second.Host
	query := both.Query()
	query.Set("target_session_attrs", "read-write")
	both.RawQuery = query.Encode()
	return both.String()
}
