package archtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// listedPackage is a package in the output of go list.
type listedPackage struct {
	ImportPath, Dir                    string
	Imports, TestImports, XTestImports []string
	Deps                               []string
	Error                              *struct{ Err string }
}

// name returns the package's path within the module, or "" for the root package.
func (p listedPackage) name() string {
	name, _ := localName(p.ImportPath)
	return name
}

// root returns the module's root directory.
func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// packages lists all packages of the module.
func packages(t *testing.T) []listedPackage {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-e", "-json=ImportPath,Dir,Imports,TestImports,XTestImports,Deps,Error", "./...")
	cmd.Dir = root(t)
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []listedPackage
	for d := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listedPackage
		switch err := d.Decode(&p); {
		case errors.Is(err, io.EOF):
			if len(all) == 0 {
				t.Fatal("go list returned no packages")
			}
			return all
		case err != nil:
			t.Fatal(err)
		}
		if p.Error != nil {
			t.Errorf("%s: %s", p.ImportPath, p.Error.Err)
		}
		all = append(all, p)
	}
}

func TestImports(t *testing.T) {
	for _, p := range packages(t) {
		for _, fault := range checkImports(p) {
			t.Error(fault)
		}
	}
}

// checkImports returns a message for each import of p that rules.go forbids.
func checkImports(p listedPackage) []string {
	name := p.name()
	faults := slices.Concat(checkLayers(p), checkGroup(p), checkCopyable(p))
	fault := func(parts ...string) {
		faults = append(faults, display(name)+" "+strings.Join(parts, ""))
	}
	for _, path := range slices.Concat(p.TestImports, p.XTestImports) {
		if dep, local := localName(path); local && dep == "" && slices.Contains(testedWithoutApp, name) {
			fault("must not import the root package in its tests: pass values, or move the test to internal/checks/e2e")
		}
	}
	for _, o := range restrictedModules {
		checkRestricted := func(paths []string, allowed ...string) {
			for _, path := range paths {
				if within(path, o.prefix) && !slices.ContainsFunc(allowed, func(pkg string) bool { return within(name, pkg) }) {
					fault("must not import ", path, ": only ", displayAll(allowed), " may")
				}
			}
		}
		checkRestricted(p.Imports, o.pkgs...)
		checkRestricted(append(p.TestImports, p.XTestImports...), append(o.tests, o.pkgs...)...)
	}
	for _, path := range p.Deps {
		if path == "testing" && !isTestKit(name) {
			fault("depends on testing, which only packages whose name ends in test may do")
		}
		for _, n := range neverReach {
			if n.pkg == name && within(path, n.prefix) {
				fault("must not depend on ", path, ": ", n.why)
			}
		}
	}
	return faults
}

// checkLayers returns a message for each dependency of p that lies in a higher layer.
func checkLayers(p listedPackage) []string {
	name := p.name()
	own, ok := layerOf(name)
	if !ok {
		return []string{name + " has no layer: add it to internal/checks/archtest/rules.go"}
	}
	var faults []string
	for _, path := range p.Deps {
		dep, local := localName(path)
		if !local || isTestKit(name) && within(dep, "internal/testkit") {
			continue
		}
		if other, _ := layerOf(dep); other > own && layers[other].name != shared {
			faults = append(faults, fmt.Sprintf("%s (%s) must not depend on %s (%s)", display(name), layers[own].name, display(dep), layers[other].name))
		}
	}
	return faults
}

func displayAll(names []string) string {
	shown := make([]string, len(names))
	for i, name := range names {
		shown[i] = display(name)
	}
	return strings.Join(shown, " and ")
}

func display(name string) string {
	if name == "" {
		return "the root package"
	}
	return name
}

func TestPartsOfAppMayNotImportIt(t *testing.T) {
	app := []string{strings.TrimSuffix(module, "/")}
	for _, name := range testedWithoutApp {
		for _, p := range []listedPackage{{ImportPath: module + name, Deps: app}, {ImportPath: module + name, XTestImports: app}} {
			if faults := checkImports(p); len(faults) != 1 || !strings.Contains(faults[0], "the root package") {
				t.Errorf("%+v: got %q, want one fault about the root package", p, faults)
			}
		}
	}
}

func TestCheckFindsFaults(t *testing.T) {
	t.Parallel()
	for text, p := range map[string]listedPackage{
		"has no layer": {ImportPath: module + "novelty"},
		"(domain) must not depend on eventstore/postgres (storage)": {ImportPath: module + "aggregate/bus", Deps: []string{module + "eventstore/postgres"}},
		"(storage) must not depend on outbox (workers)":             {ImportPath: module + "internal/store/pgstore", Deps: []string{module + "outbox"}},
		"(shared) must not depend on the root package":              {ImportPath: module + "internal/novelty", Deps: []string{strings.TrimSuffix(module, "/")}},
		"must not depend on internal/testkit/pgserver":              {ImportPath: module + "console", Deps: []string{module + "internal/testkit/pgserver"}},
		"must not import github.com/spf13/cobra":                    {ImportPath: module + "eventstore", Imports: []string{cobra}},
		"must not depend on github.com/jackc":                       {ImportPath: module + "snapshot", Deps: []string{pgx}},
		"depends on testing":                                        {ImportPath: module + "projection", Deps: []string{"testing"}},
		"only the root package and daybooktest and outbox":          {ImportPath: module + "projection", Imports: []string{watermill + "/message"}},
		"only projection and":                                       {ImportPath: module + "aggregate", XTestImports: []string{watermill + "/message"}},
		"pgcontainer may":                                           {ImportPath: module + "cmd/dev", Imports: []string{testcontainers + "/wait"}},
	} {
		if got := strings.Join(checkImports(p), "\n"); !strings.Contains(got, text) {
			t.Errorf("%s: got %q, want %q", p.ImportPath, got, text)
		}
	}
	for _, p := range []listedPackage{
		{ImportPath: strings.TrimSuffix(module, "/"), Imports: []string{"fmt"}},
		{ImportPath: module + "eventstore", Imports: []string{"context", "github.com/google/uuid"}},
		{ImportPath: module + "examples/ledger", Imports: []string{module + "examples/shared/database", module + "examples/ledger/journal", "github.com/spf13/cobra"}},
		{ImportPath: module + "saga/schedule", Deps: []string{module + "saga", module + "eventstore", "github.com/adhocore/gronx"}},
		{ImportPath: module + "eventstore", Deps: []string{module + "internal/novelty"}},
		{ImportPath: module + "internal/ops/novelty", Deps: []string{module + "outbox", module + "internal/base/backoff"}},
		{ImportPath: module + "saga/sagatest", Deps: []string{module + "internal/testkit/pgtest"}},
		{ImportPath: module + "outbox", Imports: []string{"github.com/ThreeDotsLabs/watermill/message", "github.com/jackc/pgx/v5"}},
		{ImportPath: module + "outbox/inbox", Imports: []string{module + "outbox", "github.com/ThreeDotsLabs/watermill/message"}},
		{ImportPath: module + "examples/ledger", Imports: []string{"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"}},
		{ImportPath: module + "aggregate/aggregatetest", Imports: []string{"testing"}, Deps: []string{"testing"}},
	} {
		if got := checkImports(p); len(got) > 0 {
			t.Errorf("%s: got %q, want no faults", p.ImportPath, got)
		}
	}
}
