package release_test

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// grocery is a store of the program grocer.
type grocery struct {
	depot
	keyset string
}

func newGrocery(t *testing.T, released string) grocery {
	g := grocery{depot{t, pgtest.Empty(t)}, filepath.Join(t.TempDir(), "keyset.json")}
	livetest.Check(t, privacy.AddLocalKey(g.keyset))
	g.migrate(released)
	return g
}

func (g grocery) command(commit string, args ...string) *exec.Cmd {
	cmd := command(g.T, pgtest.URL(g.pool), program(g.T, commit, grocer), args...)
	cmd.Env = append(cmd.Env, privacy.KeysetEnv+"="+g.keyset)
	return cmd
}

func (g grocery) migrate(commit string) { output(g.T, g.command(commit, "migrate")) }

func (g grocery) start(commit, name string, flags ...string) *process {
	return g.launch(name, g.command(commit, append(flags, "-name", name)...))
}

// ask sends a request to a grocer or a caterer, and returns its answer.
func (p *process) ask(request ...string) (answer string) {
	p.t.Helper()
	livetest.Check(p.t, json.NewEncoder(p.in).Encode(request))
	if _, err := fmt.Fscanf(p.out, "%q\n", &answer); err != nil {
		p.t.Fatalf("%q: %v", request, err)
	}
	return answer
}
