package replaycheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
)

// reading is what the source of a fold tells about calling it. It is zero if the source is not at hand.
type reading struct {
	// branches are those of the function. If it has none, and so leaves them to another, they are those of its file.
	branches branches
	// records is set if the function changes an outer variable, as a test does to count its calls.
	records bool
}

// readings holds the reading of each function that has been looked up.
type readings map[uintptr]reading

func (r readings) of(function any) reading {
	if function == nil {
		return reading{}
	}
	code := reflect.ValueOf(function).Pointer()
	if _, known := r[code]; !known {
		r[code] = readSource(code)
	}
	return r[code]
}

// branches holds the names of the types that code matches in type switches and assertions, without their packages.
// A pointer's name begins with a star.
type branches map[string]bool

// anyType stands for a type parameter in [branches].
const anyType = "?"

// onlyPointer reports whether there is a branch for the pointer to a type, and none for its value.
func (b branches) onlyPointer(t reflect.Type) bool {
	return (b["*"+t.Name()] || b["*"+anyType]) && !b[t.Name()] && !b[anyType]
}

// generalize marks the branches that name one of the type parameters.
func (b branches) generalize(parameters []*ast.Field) {
	for _, field := range parameters {
		for _, name := range field.Names {
			b[anyType] = b[anyType] || b[name.Name]
			b["*"+anyType] = b["*"+anyType] || b["*"+name.Name]
		}
	}
}

func readSource(code uintptr) reading {
	compiled := runtime.FuncForPC(code)
	if compiled == nil {
		return reading{}
	}
	name, line := compiled.FileLine(compiled.Entry())
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, findSource(name), nil, parser.SkipObjectResolution)
	if err != nil {
		return reading{}
	}
	var innermost ast.Node = file
	var typeParameters []*ast.Field
	for n := range ast.Preorder(file) {
		if line < positions.Position(n.Pos()).Line || line > positions.Position(n.End()).Line {
			continue
		}
		switch n := n.(type) {
		case *ast.FuncLit:
			innermost = n
		case *ast.FuncDecl:
			innermost = n
			if n.Type.TypeParams != nil {
				typeParameters = n.Type.TypeParams.List
			}
		}
	}
	r := reading{branches: branchesIn(innermost), records: changesOuterVariable(innermost)}
	if len(r.branches) == 0 {
		r.branches = branchesIn(file)
	}
	r.branches.generalize(typeParameters)
	return r
}

// changesOuterVariable reports whether a function assigns, adds or sends to a variable that it has not declared.
func changesOuterVariable(function ast.Node) bool {
	own := map[string]bool{"_": true}
	var changed []ast.Expr
	declare := func(names ...*ast.Ident) {
		for _, name := range names {
			own[name.Name] = true
		}
	}
	for n := range ast.Preorder(function) {
		switch n := n.(type) {
		case *ast.Field:
			declare(n.Names...)
		case *ast.ValueSpec:
			declare(n.Names...)
		case *ast.RangeStmt:
			declare(variableOf(n.Key), variableOf(n.Value))
		case *ast.AssignStmt:
			for _, target := range n.Lhs {
				if n.Tok == token.DEFINE {
					declare(variableOf(target))
				}
				changed = append(changed, target)
			}
		case *ast.IncDecStmt:
			changed = append(changed, n.X)
		case *ast.SendStmt:
			changed = append(changed, n.Chan)
		case *ast.ExprStmt:
			if call, ok := n.X.(*ast.CallExpr); ok && typeName(call.Fun) == "Add" { // of an atomic counter
				changed = append(changed, call.Fun)
			}
		}
	}
	return slices.ContainsFunc(changed, func(target ast.Expr) bool { return !own[variableOf(target).Name] })
}

// variableOf returns the first name in an expression such as a.b[c], or the blank identifier.
func variableOf(target ast.Expr) *ast.Ident {
	if target != nil {
		for n := range ast.Preorder(target) {
			if name, ok := n.(*ast.Ident); ok {
				return name
			}
		}
	}
	return ast.NewIdent("_")
}

func branchesIn(code ast.Node) branches {
	found := branches{}
	for n := range ast.Preorder(code) {
		switch n := n.(type) {
		case *ast.TypeAssertExpr:
			found[typeName(n.Type)] = true
		case *ast.TypeSwitchStmt:
			for _, clause := range n.Body.List {
				for _, typ := range clause.(*ast.CaseClause).List {
					found[typeName(typ)] = true
				}
			}
		}
	}
	return found
}

func typeName(typ ast.Expr) string {
	switch typ := typ.(type) {
	case *ast.Ident:
		return typ.Name
	case *ast.SelectorExpr:
		return typ.Sel.Name
	case *ast.StarExpr:
		return "*" + typeName(typ.X)
	}
	return ""
}

// findSource returns the path of a file that the runtime names, or "". After a build with -trimpath, the name begins with
// the path of its module, which must be the module of the working directory.
func findSource(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		definition, _ := os.ReadFile(filepath.Join(dir, "go.mod"))
		for line := range strings.Lines(string(definition)) {
			words := strings.Fields(line)
			if len(words) < 2 || words[0] != "module" {
				continue
			}
			if inModule, ok := strings.CutPrefix(name, words[1]+"/"); ok {
				return filepath.Join(dir, inModule)
			}
		}
	}
	return ""
}
