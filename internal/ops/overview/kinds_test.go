package overview

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// declaredKinds returns the values of the package's constants of type Kind.
func declaredKinds(t *testing.T) (all []Kind) {
	t.Helper()
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			spec, ok := node.(*ast.ValueSpec)
			if !ok || len(spec.Values) != 1 {
				continue
			}
			typ, _ := spec.Type.(*ast.Ident)
			value, _ := spec.Values[0].(*ast.BasicLit)
			if typ != nil && typ.Name == "Kind" && value != nil {
				text, _ := strconv.Unquote(value.Value)
				all = append(all, Kind(text))
			}
		}
	}
	return all
}

func TestEveryKindHasRowAndRunbook(t *testing.T) {
	t.Parallel()
	declared := declaredKinds(t)
	for _, kind := range declared {
		if kind.rank() < 0 {
			t.Errorf("kind %s has no row in kindRows", kind)
		}
	}
	if len(declared) != len(kindRows) {
		t.Errorf("%d kinds are declared, but kindRows has %d rows", len(declared), len(kindRows))
	}
	manual, err := os.ReadFile("../../../docs/operations/runbooks.md")
	if err != nil {
		t.Fatal(err)
	}
	sections := strings.Split(string(manual), "\n## ")
	for _, row := range kindRows {
		if !slices.ContainsFunc(sections, func(section string) bool {
			title, body, _ := strings.Cut(section, "\n")
			return strings.ReplaceAll(strings.ToLower(title), " ", "-") == row.runbook && strings.Contains(body, "`"+string(row.kind)+"`")
		}) {
			t.Errorf("runbooks.md has no section #%s that names %s", row.runbook, row.kind)
		}
	}
}

func TestKindWithoutRowIsTreatedWithCaution(t *testing.T) {
	t.Parallel()
	if k := Kind("forgotten"); k.HasPublicDetail() || !k.DegradesHealth() {
		t.Error("a kind without a row must hide its detail and degrade Health")
	}
}
