package archtest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// The tests of this file keep the root package to App's API and wiring, and the connections between packages declared.

const maxRootEntries = 60

// construct is a kind of code that the module has only a limited number of. Test files do not count.
type construct struct {
	name    string
	limit   int
	find    func(file string, n ast.Node) []ast.Node
	instead string
}

var constructs = []construct{
	{
		name: "unexported methods and functions of App", limit: 70, find: findAppHelper,
		instead: "put the logic into the package that owns its subject, and pass it the values that it needs",
	},
	{
		name: "assertions to anonymous interfaces", limit: 15, find: findAnonymousAssertions,
		instead: "pass a declared type or field; for something that a store can do, extend internal/ability",
	},
	{
		name: "calls of context.WithValue", limit: 41, find: findWithValue,
		instead: "pass an argument; if the value has to cross the application's code, extend one in internal/ctxvalue",
	},
}

func TestConstructsStayWithinTheirLimits(t *testing.T) {
	t.Parallel()
	places := findConstructs(t, readSources(t))
	for i, c := range constructs {
		t.Logf("%d %s", len(places[i]), c.name)
		if len(places[i]) > c.limit {
			t.Errorf("%d %s, want at most %d: %s\n%s", len(places[i]), c.name, c.limit, c.instead, strings.Join(places[i], "\n"))
		}
	}
}

// findConstructs returns the places of each of [constructs], as file:line.
func findConstructs(t *testing.T, files sources) [][]string {
	t.Helper()
	places := make([][]string, len(constructs))
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if path.Ext(name) != ".go" {
			continue
		}
		positions := token.NewFileSet()
		file, err := parser.ParseFile(positions, name, files[name], parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			for i, c := range constructs {
				for _, found := range c.find(name, n) {
					places[i] = append(places[i], fmt.Sprintf("%s:%d", name, positions.Position(found.Pos()).Line))
				}
			}
		}
	}
	return places
}

// findAppHelper finds an unexported function of the root package that has *App as its receiver or as a parameter.
func findAppHelper(file string, n ast.Node) []ast.Node {
	f, ok := n.(*ast.FuncDecl)
	if !ok || f.Name.IsExported() || path.Dir(file) != "." {
		return nil
	}
	isApp := func(field *ast.Field) bool { return types.ExprString(field.Type) == "*App" }
	if f.Recv != nil && isApp(f.Recv.List[0]) || slices.ContainsFunc(f.Type.Params.List, isApp) {
		return []ast.Node{f}
	}
	return nil
}

// findAnonymousAssertions finds the interface literals in a type assertion, or in a case of a type switch.
func findAnonymousAssertions(_ string, n ast.Node) (found []ast.Node) {
	var asserted []ast.Expr
	switch n := n.(type) {
	case *ast.TypeAssertExpr:
		asserted = []ast.Expr{n.Type}
	case *ast.CaseClause:
		asserted = n.List
	}
	for _, typ := range asserted {
		if literal, ok := typ.(*ast.InterfaceType); ok {
			found = append(found, literal)
		}
	}
	return found
}

func findWithValue(_ string, n ast.Node) []ast.Node {
	if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "WithValue" && types.ExprString(s.X) == "context" {
		return []ast.Node{s}
	}
	return nil
}

func TestConstructsAreFound(t *testing.T) {
	t.Parallel()
	got := findConstructs(t, sources{
		"a.go": `package daybook
			func (a *App) method() {}
			func function[T any](n int, a *App) {}
			func (a *App) Exported() {}
			func (s *Shards) other() *App`,
		"b/b.go": `package b
			func (a *App) method() {
				_ = v.(interface{ A() })
				_ = v.(Named)
				switch v.(type) {
				case Named, interface{ B() }:
				}
				context.WithValue(ctx, k, v)
				other.WithValue(v) // context.WithValue(ctx, k, v)
			}`,
	})
	want := [][]string{{"a.go:2", "a.go:3"}, {"b/b.go:3", "b/b.go:6"}, {"b/b.go:8"}}
	if !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRootHasFewEntries(t *testing.T) {
	t.Parallel()
	tracked, _ := exec.CommandContext(t.Context(), "git", "-C", root(t), "ls-files", "-z").Output() // empty outside a clone
	entries := rootEntries(t, os.DirFS(root(t)), string(tracked))
	t.Logf("%d entries", len(entries))
	if !slices.Contains(entries, "go.mod") {
		t.Fatalf("the entries %q lack go.mod", entries)
	}
	if len(entries) > maxRootEntries {
		t.Errorf("the repository's root has %d entries, want at most %d: put logic into a package of internal/, "+
			"a test of a feature into internal/checks/e2e, and an example into the file of its section of the manual\n%s",
			len(entries), maxRootEntries, strings.Join(entries, " "))
	}
}

// rootEntries lists the top of tree, without stray files. tracked is the output of `git ls-files -z`. If that is empty,
// the list has only what is certain to be the project's: Go files, go.mod and the folders of packages.
func rootEntries(t *testing.T, tree fs.FS, tracked string) (names []string) {
	t.Helper()
	entries, err := fs.ReadDir(tree, ".")
	if err != nil {
		t.Fatal(err)
	}
	files := strings.Split(tracked, "\x00")
	if tracked == "" {
		for _, pattern := range []string{"go.mod", "[a-z]*.go", "[a-z]*/*.go"} {
			matches, _ := fs.Glob(tree, pattern) // the patterns are well formed
			files = append(files, matches...)
		}
	}
	for _, e := range entries {
		if slices.ContainsFunc(files, func(file string) bool { return within(file, e.Name()) }) {
			names = append(names, e.Name())
		}
	}
	return names
}

func TestRootEntriesOmitStrayFiles(t *testing.T) {
	t.Parallel()
	tree := fstest.MapFS{}
	for _, name := range strings.Fields("LICENSE a.go go.mod saga/a.go saga/b.go .#a.go a.go~ .idea/x bin/daybook cpu.prof") {
		tree[name] = &fstest.MapFile{}
	}
	for tracked, want := range map[string]string{
		"LICENSE a.go deleted.go go.mod saga/a.go saga/b.go ": "LICENSE a.go go.mod saga",
		"": "a.go go.mod saga",
	} {
		if got := strings.Join(rootEntries(t, tree, strings.ReplaceAll(tracked, " ", "\x00")), " "); got != want {
			t.Errorf("tracked %q: got %q, want %q", tracked, got, want)
		}
	}
}
