package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// TestNoEventIsForgotten runs the guide's linter on the tutorial's program and on the examples, from which the README's
// listing comes. `make lint` runs this test.
func TestNoEventIsForgotten(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	shop := finalShop(t)
	run := func(dir, script string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "REPOSITORY="+root(t), "LINTER="+filepath.Join(shop, "linter"))
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	install := regexp.MustCompile(`(?m)^go get -tool (\S+/go-check-sumtype)@\S+$`).FindStringSubmatch(read(t, "docs/guides/aggregates.md"))
	if install == nil {
		t.Fatal("the guide to aggregates does not install the linter")
	}
	// The shop gets this module's requirements. `go tool` would ignore GOFLAGS, and compile every package again.
	script := `cp "$REPOSITORY/go.mod" "$REPOSITORY/go.sum" . &&
		go mod edit -module example.com/shop -require github.com/daybook-go/daybook@v0.0.0 -replace "github.com/daybook-go/daybook=$REPOSITORY" &&
		` + install[0] + ` && go build -o "$LINTER" ` + install[1] + ` && "$LINTER" -test=false ./...`
	if out, err := run(shop, script); err != nil {
		t.Fatalf("the tutorial: %v\n%s", err, out)
	}
	if out, err := run(root(t), `"$LINTER" -test=false ./examples/...`); err != nil {
		t.Errorf("the examples: %v\n%s", err, out)
	}

	const forgotten = "package main\n\ntype Forgotten struct{}\n\nfunc (Forgotten) orderEvent() {}\n"
	livetest.Check(t, os.WriteFile(filepath.Join(shop, "forgotten.go"), []byte(forgotten), 0o600))
	if out, err := run(shop, `"$LINTER" -test=false ./...`); err == nil || !strings.Contains(out, "missing cases for Forgotten") {
		t.Errorf("the linter does not report a forgotten event: %v\n%s", err, out)
	}
}

func TestEventInterfacesAreDeclaredAsSumTypes(t *testing.T) {
	t.Parallel()
	declaration, seen := regexp.MustCompile(`(?m)^(.*)\n(type \w*Event interface)`), 0
	for _, name := range append(files(t, ".md"), files(t, ".go")...) {
		if filepath.Ext(name) == ".go" && (!strings.HasPrefix(name, "examples/") || strings.HasSuffix(name, "_test.go")) {
			continue
		}
		for _, m := range declaration.FindAllStringSubmatch(read(t, name), -1) {
			if seen++; m[1] != "//sumtype:decl" {
				t.Errorf("%s: put //sumtype:decl above %q, or the linter ignores it", name, m[2])
			}
		}
	}
	if seen == 0 {
		t.Error("no interface of events was found: update this test's regular expression")
	}
}
