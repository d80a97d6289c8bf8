package archtest

import (
	"encoding/json"
	"errors"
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
	return strings.TrimSuffix(strings.TrimPrefix(p.ImportPath+"/", module), "/")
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
	var faults []string
	fault := func(parts ...string) {
		faults = append(faults, display(name)+" "+strings.Join(parts, ""))
	}
	r, ok := ruleFor(name)
	if !ok {
		fault("has no rule: add one to internal/checks/archtest/rules.go")
	}
	for _, path := range p.Imports {
		if ok && !isStandard(path) && !r.allows(path) {
			fault("must not import ", path)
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

func TestCheckFindsFaults(t *testing.T) {
	t.Parallel()
	for text, p := range map[string]listedPackage{
		"has no rule":                             {ImportPath: module + "novelty"},
		"must not import github.com/jackc/pgx":    {ImportPath: module + "aggregate", Imports: []string{"github.com/jackc/pgx/v5/pgconn"}},
		"must not import github.com/spf13/cobra":  {ImportPath: module + "eventstore", Imports: []string{"github.com/spf13/cobra"}},
		"must not import " + module + "aggregate": {ImportPath: module + "saga", Imports: []string{module + "aggregate"}},
		"must not depend on github.com/jackc":     {ImportPath: module + "snapshot", Deps: []string{"github.com/jackc/pgx/v5"}},
		"depends on testing":                      {ImportPath: module + "projection", Deps: []string{"testing"}},
		"only the root package and daybooktest and outbox and examples and bench and integration and internal/broker and internal/checks/release and internal/checks/e2e and internal/testkit/apptest may": {ImportPath: module + "projection", Imports: []string{"github.com/ThreeDotsLabs/watermill/message"}},
		"only projection and": {ImportPath: module + "aggregate", XTestImports: []string{"github.com/ThreeDotsLabs/watermill/message"}},
		"pgcontainer may":     {ImportPath: module + "cmd/dev", Imports: []string{testcontainers + "/wait"}},
	} {
		if got := strings.Join(checkImports(p), "\n"); !strings.Contains(got, text) {
			t.Errorf("%s: got %q, want %q", p.ImportPath, got, text)
		}
	}
	for _, p := range []listedPackage{
		{ImportPath: strings.TrimSuffix(module, "/"), Imports: []string{"fmt"}},
		{ImportPath: module + "eventstore", Imports: []string{"context", "github.com/google/uuid"}},
		{ImportPath: module + "examples/ledger", Imports: []string{module + "internal/testkit/pgserver", module + "examples/ledger/journal", "github.com/spf13/cobra"}},
		{ImportPath: module + "saga/schedule", Imports: []string{module + "saga", "github.com/adhocore/gronx"}},
		{ImportPath: module + "outbox", Imports: []string{"github.com/ThreeDotsLabs/watermill/message", "github.com/jackc/pgx/v5"}},
		{ImportPath: module + "outbox/inbox", Imports: []string{module + "outbox", "github.com/ThreeDotsLabs/watermill/message"}},
		{ImportPath: module + "examples/ledger", Imports: []string{"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"}},
		{ImportPath: module + "eventstore/eventstoretest", Imports: []string{"testing"}, Deps: []string{"testing"}},
	} {
		if got := checkImports(p); len(got) > 0 {
			t.Errorf("%s: got %q, want no faults", p.ImportPath, got)
		}
	}
}
