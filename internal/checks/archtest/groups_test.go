package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// folderOf returns the innermost group whose folder holds pkg, and the rest of its path. It reports false if there is none.
func folderOf(pkg string) (found group, rest string, ok bool) {
	for _, g := range groups {
		if folder := "internal/" + g.name; within(pkg, folder) && len(g.name) > len(found.name) {
			found, rest, ok = g, strings.TrimPrefix(pkg[len(folder):], "/"), true
		}
	}
	return found, rest, ok
}

// groupOf returns the group whose rule applies to pkg.
func groupOf(pkg string) (group, bool) {
	if slices.Contains(engines, pkg) {
		return engine, true
	}
	g, _, ok := folderOf(pkg)
	return g, ok
}

// checkEngines returns a message for each engine that a public package imports, unless it may.
func checkEngines(p listedPackage) (faults []string) {
	name := p.name()
	if isTestKit(name) || within(name, "cmd") || slices.Contains(reachEngines, name) {
		return nil
	}
	for _, path := range p.Imports {
		if dep, local := localName(path); local && slices.Contains(engines, dep) {
			faults = append(faults, name+" must not import the engine "+dep+": public packages declare, and engines import them")
		}
	}
	return faults
}

// checkGroup returns a message for each import of p that the rule of its group forbids.
func checkGroup(p listedPackage) (faults []string) {
	if !within(p.name(), "internal") {
		return checkEngines(p)
	}
	g, ok := groupOf(p.name())
	if !ok {
		return []string{p.name() + " is in no group: move it into one of those in internal/checks/archtest/rules.go"}
	}
	own := g.name
	allows := func(list, name string) bool { return list == anything || slices.Contains(strings.Fields(list), name) }
	for _, path := range p.Imports {
		dep, local := localName(path)
		other, internal := groupOf(dep)
		if local && (internal && other.name != own && !allows(g.groups, other.name) || !internal && !allows(g.public, dep)) {
			faults = append(faults, p.name()+" must not import "+display(dep)+": see the rule of group "+own)
		}
	}
	if g.withoutPgx && slices.Contains(p.Deps, pgx) {
		faults = append(faults, p.name()+" must not depend on pgx: see the rule of group "+own)
	}
	// The root package and package app share a layer.
	if (own == "app" || own == engine.name) && slices.Contains(p.Deps, strings.TrimSuffix(module, "/")) {
		faults = append(faults, p.name()+" must not depend on the root package: let App pass values")
	}
	return faults
}

func TestCheckGroupFindsFaults(t *testing.T) {
	t.Parallel()
	imports := func(pkg, dep string) listedPackage {
		return listedPackage{ImportPath: module + pkg, Imports: []string{module + dep}}
	}
	for text, p := range map[string]listedPackage{
		"is in no group":                          {ImportPath: module + "internal/novelty"},
		"must not import eventstore":              imports("internal/base/backoff", "eventstore"),
		"must not import eventstore/postgres":     imports("internal/worker/lease", "eventstore/postgres"),
		"must not import internal/ops/overview":   imports("internal/worker/lease", "internal/ops/overview"),
		"must not import internal/app/wiring":     imports("internal/ops/browse", "internal/app/wiring"),
		"must not import internal/worker/service": imports("internal/store/pgsql", "internal/worker/service"),
		"must not import the engine":              imports("outbox/commands", "internal/command/dispatch"),
		"must not import internal/store/pgstore":  imports("internal/store/pgsql", "internal/store/pgstore"),
		"must not depend on pgx":                  {ImportPath: module + "internal/command/chain", Deps: []string{pgx}},
		"must not depend on internal/ops/browse":  {ImportPath: module + "projection", Deps: []string{module + "internal/ops/browse"}},
		"must not depend on internal/app/wiring":  {ImportPath: module + "projection", Deps: []string{module + "internal/app/wiring"}},
	} {
		if got := strings.Join(checkImports(p), "\n"); !strings.Contains(got, text) {
			t.Errorf("%s: got %q, want %q", p.ImportPath, got, text)
		}
	}
}

// A group's doc.go is the only list of its packages.
func TestEachGroupListsItsPackages(t *testing.T) {
	t.Parallel()
	existing := map[string][]string{}
	for _, p := range packages(t) {
		g, rest, _ := folderOf(p.name())
		if outer, inner, nested := strings.Cut(g.name, "/"); nested && rest == "" { // its folder is listed in the outer one
			g.name, rest = outer, inner
		}
		if rest != "" && !strings.HasPrefix(p.name(), "internal/checks/release/") {
			existing[g.name] = append(existing[g.name], rest)
		}
	}
	item := regexp.MustCompile(`(?m)^//   - ([a-z0-9/]+): `)
	for _, g := range groups {
		text, err := os.ReadFile(filepath.Join(root(t), "internal", g.name, "doc.go"))
		if err != nil {
			t.Fatal(err)
		}
		var listed []string
		for _, match := range item.FindAllStringSubmatch(string(text), -1) {
			listed = append(listed, match[1])
		}
		slices.Sort(listed)
		if want := slices.Sorted(slices.Values(existing[g.name])); !slices.Equal(listed, want) {
			t.Errorf("internal/%s/doc.go lists %q, but the folder has %q", g.name, listed, want)
		}
	}
}
