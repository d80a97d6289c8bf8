package safetext

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// openCommand matches a command that a format verb or a concatenation completes.
var openCommand = regexp.MustCompile("`daybook [^`]*(%[^d]|$)|daybook %s [a-z-]+ %|daybook (saga|projection|deadletter|erasure|stream) [a-z-]+ (%|$)")

func TestEveryPrintedCommandIsBuiltByCommand(t *testing.T) {
	builders := []string{"Command", "storeCommand", "suggest"} // the others call Command
	err := filepath.WalkDir("../../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(source), "daybook ") {
			return err
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(node ast.Node) bool {
			switch n := node.(type) {
			case *ast.CallExpr:
				name, _ := n.Fun.(*ast.Ident)
				if selector, ok := n.Fun.(*ast.SelectorExpr); ok {
					name = selector.Sel
				}
				return name == nil || !slices.Contains(builders, name.Name)
			case *ast.BasicLit:
				if text, _ := strconv.Unquote(n.Value); openCommand.MatchString(text) {
					t.Errorf("%s: build the command in %s with safetext.Command", files.Position(n.Pos()), n.Value)
				}
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
