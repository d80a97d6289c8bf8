package operations

import "github.com/daybook-go/daybook/internal/testkit/livetest"

// snapshots has current snapshots of the accounts that operations erase, and one from before schema 3.
var snapshots = feature{
	name: "snapshots",
	fill: func(t *tenant) {
		s := t.shop()
		for _, id := range []string{"ann", "bob", "doomed"} {
			t.must(s.accounts.Snapshots().Rebuild(t.ctx(), id))
		}
		livetest.Exec(t, s.pool, `
INSERT INTO daybook.snapshots (stream_id, fingerprint, version, position, content_type, data) VALUES ($1, 'old', 1, 1, 'text/plain', $2)`,
			t.stream("account", "doomed").String(), []byte(t.mark("doomed second")))
	},
}
