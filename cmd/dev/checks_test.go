package main

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func writeTree(t *testing.T, files fstest.MapFS) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestLargeTrackedFilesAreRejected(t *testing.T) {
	t.Parallel()
	large := make([]byte, maxFileSize+1)
	d := &dev{root: writeTree(t, fstest.MapFS{"a/too large": {Data: large}, "fits": {Data: large[1:]}, "untracked": {Data: large}})}
	for _, argv := range [][]string{{"git", "init"}, {"git", "add", "a", "fits"}} {
		if _, err := d.output(t.Context(), d.root, argv...); err != nil {
			t.Fatal(err)
		}
	}
	const want = `"a/too large" has 1000001 bytes, the limit is 1000000: remove it with git rm --cached`
	if err := d.checkFileSizes(t.Context()); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

// reportBreaks returns the incompatible changes between two modules as an error, whether or not they are documented.
func reportBreaks(t *testing.T, check *apiCheck, old, current string) error {
	t.Helper()
	breaks, err := check.breaks(t.Context(), old, current)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range breaks {
		err = errors.Join(err, errors.New(c.line))
	}
	return err
}

func TestIncompatibleAPIChangesAreFound(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	module := func(public, internal string) string {
		return writeTree(t, fstest.MapFS{
			"go.mod":                {Data: []byte("module example.com/m\ngo 1.27\n")},
			"p/p.go":                {Data: []byte(`package p; import "example.com/m/internal/flow"; type Alias = flow.Reply;` + public)},
			"internal/flow/flow.go": {Data: []byte("package flow;" + internal)},
		})
	}
	check := newTestAPICheck(t)
	old := module("func F() {}; type I interface{ M() }", "type Reply struct{ A int }; func Private() {}")
	if err := reportBreaks(t, check, old, module("func F() {}; func G() {}; type I interface{ M() }", "type Reply struct{ A, B int }")); err != nil {
		t.Errorf("additions and internal changes: %v", err)
	}
	err := reportBreaks(t, check, old, module("type I interface{ M(); N() }", "type Reply struct{ B int }"))
	for _, want := range []string{"F: removed", "I.N: added", "Reply.A: removed"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestPackagesWithoutTestsAreNotCompiled(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	d := &dev{out: &out, root: writeTree(t, fstest.MapFS{
		"go.mod":      {Data: []byte("module m\ngo 1.27\n")},
		"a/a_test.go": {Data: []byte("package a")},
		"b/b.go":      {Data: []byte("package b")},
		"c/c_test.go": {Data: []byte("package c_test")},
		"c/d_test.go": {Data: []byte("package c")},
	})}
	if err := d.runTests(t.Context(), nil, []string{"go", "list", "./..."}); err != nil || out.String() != "m/c\nm/a\n" {
		t.Errorf("got %q, %v; want only m/c and m/a, the larger first", &out, err)
	}
}

func TestTypesBehindAliasesAreCompared(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const types = "type K int; const C K = 1; type T struct{ A K; B int }; func (*T) M(...K) {}; type I interface{ M() };"
	module := func(p, admin, result string) string {
		return writeTree(t, fstest.MapFS{
			"go.mod":           {Data: []byte("module example.com/m\ngo 1.27\n")},
			"p/p.go":           {Data: []byte("package p;" + p + "func F(...T) (_ " + result + ") { return }")},
			"p/admin/admin.go": {Data: []byte("package admin;" + admin)},
			"q/q.go":           {Data: []byte(`package q; import "example.com/m/p"; var V map[p.K]*p.T`)},
		})
	}
	const aliases = `import "example.com/m/p/admin"; type (K = admin.K; T = admin.T; I = admin.I); const C = admin.C;`
	check := newTestAPICheck(t)
	old := module(types, "", "K")
	if err := reportBreaks(t, check, old, module(aliases, types, "K")); err != nil {
		t.Errorf("a move: %v", err)
	}
	const broken = "type K int; const C K = 2; type T struct{ A int; s []int }; type I interface{ M(); N() }"
	err := reportBreaks(t, check, old, module(aliases, broken, "I"))
	for _, want := range []string{"F: changed", "C: value changed", "T.A: changed", "T.B: removed", "(*T).M: removed", "T: old is comparable", "I.N: added"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestInternalTypesMayMove(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	module := func(group, finding, count string) string {
		return writeTree(t, fstest.MapFS{
			"go.mod": {Data: []byte("module example.com/m\ngo 1.27\n")},
			"p/p.go": {Data: []byte(`package p; import "example.com/m/internal/` + group + `/finding"; type F = finding.Finding;` +
				"func List() []F { return nil }; func Wire(" + count + ", func(*finding.Key)) {}")},
			"internal/" + group + "/finding/f.go": {Data: []byte("package finding; type Key struct{}; type Finding struct{" + finding + "}")},
		})
	}
	check := newTestAPICheck(t)
	old := module("ops", "Code string", "int")
	if err := reportBreaks(t, check, old, module("base", "Code string", "int")); err != nil {
		t.Errorf("a move: %v", err)
	}
	err := reportBreaks(t, check, old, module("base", "", "string"))
	for _, want := range []string{"Finding.Code: removed", "Wire: changed"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// A quick test that neither `make test` nor the suites select would be missing from the gate.
func TestGateSelectsEveryPackageOnce(t *testing.T) {
	t.Parallel()
	d := &dev{root: "../.."}
	all, err := d.selectPackages(t.Context(), false)
	if err != nil {
		t.Fatal(err)
	}
	quick, err := d.selectPackages(t.Context(), true)
	if err != nil {
		t.Fatal(err)
	}
	gate := slices.Concat(quick, suites)
	slices.Sort(gate)
	slices.Sort(all)
	if !slices.Equal(gate, all) {
		t.Errorf("the gate tests %q, and make long %q", gate, all)
	}
}

func TestLongNeverDropsTheRaceDetector(t *testing.T) {
	t.Setenv("CGO_ENABLED", "0")
	var out strings.Builder
	code := run(t.Context(), []string{"long", "--race", "--", "./internal/base/backoff"}, &out, &out)
	if code != 1 || !strings.Contains(out.String(), "the race detector cannot run") {
		t.Errorf("got exit code %d and %q, want a refusal", code, &out)
	}
}
