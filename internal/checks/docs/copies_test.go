package docs

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// terminal runs scripts in one directory.
type terminal struct {
	dir string
	env []string
}

// newTerminal returns a terminal in the repository. It has no database URL, no module proxy, and a development server of
// its own.
func newTerminal(t *testing.T) terminal {
	t.Helper()
	server, err := os.MkdirTemp("", "daybook-dev-") // under root, the server's user cannot enter t.TempDir
	livetest.Check(t, err)
	t.Cleanup(func() {
		_, err := pgserver.StopPersistent(context.Background(), server)
		livetest.Check(t, err)
		livetest.Check(t, os.RemoveAll(server))
	})
	livetest.Check(t, os.Chmod(server, 0o711))
	return terminal{root(t), append(os.Environ(), "DAYBOOK_DATABASE_URL=", "DAYBOOK_SERVER_DIR="+server, "DAYBOOK_NO_INSTALL=1",
		"DAYBOOK_ACCEPTANCE_DATA=", "GOPROXY=off", "GOSUMDB=off", "GOWORK=off", "CLONE="+root(t), "BIN="+t.TempDir())}
}

func (term terminal) in(dir string, env ...string) terminal {
	return terminal{dir, slices.Concat(term.env, env)}
}

// run requires that script succeeds and prints each of the texts.
func (term terminal) run(t *testing.T, script string, texts ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = term.dir
	cmd.Env = term.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	for _, text := range texts {
		if !strings.Contains(string(out), text) {
			t.Errorf("%s: want %q in:\n%s", script, text, out)
		}
	}
}

// TestReferenceApplications runs them in the repository, and as copies that follow examples/README.md.
func TestReferenceApplications(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	terminal{dir: root(t)}.run(t, "go mod download") // for a new machine
	repository := newTerminal(t)
	// `go run` keeps the executable, so the CLI is linked once.
	repository.run(t, `printf '#!/bin/sh\ncp "$1" "$BIN/$2"\n' > "$BIN/keep"; chmod +x "$BIN/keep"
		go run -exec "$BIN/keep" ./cmd/daybook daybook`)

	t.Run("repository", func(t *testing.T) { checkExamplesInRepository(t, repository) })
	t.Run("moving", func(t *testing.T) {
		t.Parallel()
		checkCopyOfMoving(t, repository)
	})
	for _, app := range []struct{ name, prints, next, nextPrints string }{
		{"ledger", "48 new", "balances", "1891.57"},
		{"checkout", "nothing is missing or duplicated", "-orders 1", "run 2: 1 order"},
		{"orders", "200 rows imported", `import "$CLONE/examples/orders/testdata/orders.csv"`, "200 already present"},
	} {
		t.Run(app.name, func(t *testing.T) {
			t.Parallel()
			module := repository.in(t.TempDir(), "APP="+app.name, "MODULE=example.com/my"+app.name)
			copyApplication(t, module)
			module.run(t, `go list -deps -test ./... tool > "$BIN/$APP.deps"; ! grep "/examples/$APP" "$BIN/$APP.deps"`)

			// The module is complete on its own. A workspace now lets it share the repository's compiled packages.
			module = module.in(module.dir, "GOWORK="+filepath.Join(module.dir, "go.work"))
			module.run(t, `go work init . "$CLONE"`)
			module.run(t, copyStep(t, "\n(go vet .+)"))
			if testscale.Factor() >= 0.1 || app.name == "orders" { // a small run tests one copy
				module.run(t, copyStep(t, "\n(go test .+)")+" -vet=off") // it would analyse all dependencies again
			}
			export := strings.Replace(copyStep(t, "\n(export .+go tool daybook dev url.)"), "go tool daybook", `"$BIN/daybook"`, 1) + "\n"
			first := copyStep(t, app.name+" [|] `(go run [^`]+)")
			module.run(t, "! "+first, "DAYBOOK_DATABASE_URL is not set", "go tool daybook dev url")
			module.run(t, export+first, app.prints)
			module.run(t, export+`"$BIN/daybook" status`, "for development")
			module.run(t, export+"go run . "+app.next, app.nextPrints)
		})
	}
}

// copyApplication makes the copy as examples/README.md says. It may ask the configured module proxy, because a copy has
// fewer dependencies than the repository, and so selects an older version of some of them.
func copyApplication(t *testing.T, module terminal) {
	t.Helper()
	module.in(module.dir, "GOPROXY="+os.Getenv("GOPROXY")).run(t, copyStep(t, "```sh\n(cp -R [^`]+)"))
}

// checkCopyOfMoving follows the README of that example in a copy.
func checkCopyOfMoving(t *testing.T, repository terminal) {
	module := repository.in(t.TempDir(), "APP=moving", "MODULE=example.com/mymoving", "KEYS="+t.TempDir())
	copyApplication(t, module)
	module = module.in(module.dir, "GOWORK="+filepath.Join(module.dir, "go.work"))
	module.run(t, `go work init . "$CLONE"`)
	module.run(t, copyStep(t, "\n(go vet .+)"))
	if testscale.Factor() >= 0.1 {
		module.run(t, copyStep(t, "\n(go test .+)")+" -vet=off")
	}
	blocks := parsePage("README.md", read(t, "examples/moving/README.md")).blocks
	setup, move := blocks[0].text, blocks[2].text
	module.run(t, strings.ReplaceAll(setup, "$HOME", "$KEYS")+move, "the backfill is complete", "the table and the view are equal")
}

// copyStep returns the commands of examples/README.md that the group of pattern matches.
func copyStep(t *testing.T, pattern string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(read(t, "examples/README.md"))
	if match == nil {
		t.Fatalf("examples/README.md has no step %q", pattern)
	}
	return match[1]
}

func checkExamplesInRepository(t *testing.T, repository terminal) {
	const balance = "1891.57"
	repository.run(t, "go run ./cmd/dev run", balance)
	repository.run(t, copyStep(t, "\n(export .+cmd/dev url.)")+"\ngo run ./examples/ledger balances", balance)
	repository.run(t, `go run -exec "$BIN/keep" ./examples/ledger ledger`)

	elsewhere := repository.in(t.TempDir())
	elsewhere.run(t, `! "$BIN/ledger" balances`, "DAYBOOK_DATABASE_URL is not set", "go run ./cmd/dev url")
	elsewhere.run(t, `DAYBOOK_DATABASE_URL="$("$BIN/daybook" dev url --shared)&pool_max_conns=20" "$BIN/ledger" balances`,
		balance, "PostgreSQL: DAYBOOK_DATABASE_URL")
	elsewhere.run(t, `! DAYBOOK_DATABASE_URL=nonsense "$BIN/ledger" balances`, "DAYBOOK_DATABASE_URL is not a connection URL")
}
