package archtest

import (
	"maps"
	"path"
	"regexp"
	"testing"
)

// bypassesHooks matches code that opens a connection without a pool, rebuilds a pool's settings from its URL, or takes
// a connection away from the pool that would close it.
var bypassesHooks = regexp.MustCompile(`\b(pgx|pgconn)\.Connect(Config|WithOptions)?\(|\bstdlib\.(OpenDB|GetConnector|RegisterConnConfig)\(|\.(ConnString|Hijack)\(\)`)

// hookCallers lists the files that may do so, with the reason.
var hookCallers = map[string]string{
	"aggregate/commandhttp/exchange_writer.go": "hijacks a connection of HTTP",
	"internal/store/pgsql/detach.go":           "calls BeforeClose itself",
	"internal/worker/service/conn.go":          "calls BeforeClose itself, once an abandoned handler has returned",
}

// A hook may supply the password, the role or the search path.
func TestEveryConnectionRunsThePoolsHooks(t *testing.T) {
	t.Parallel()
	unused := maps.Clone(hookCallers)
	for name, text := range readSources(t) {
		if path.Ext(name) != ".go" || isTestSupport(path.Dir(name)) {
			continue
		}
		if call := bypassesHooks.FindString(text); call != "" {
			delete(unused, name)
			if hookCallers[name] == "" {
				t.Errorf("%s has %s, which skips hooks of the pool: use WithConn, Connect or Detach of internal/store/pgsql", name, call)
			}
		}
	}
	for name := range unused {
		t.Errorf("%s no longer bypasses a pool: remove it from hookCallers", name)
	}
}
