package released

import (
	"go/ast"
	"go/token"
	"slices"
)

// unqualifiedNames returns the identifiers of node that can refer to a declaration or an import. It leaves out those
// that select or declare something.
func unqualifiedNames(node ast.Node) []*ast.Ident {
	var names, others []*ast.Ident
	for n := range ast.Preorder(node) {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			others = append(others, n.Sel)
		case *ast.Field:
			others = append(others, n.Names...)
		case *ast.ValueSpec:
			others = append(others, n.Names...)
		case *ast.FuncDecl:
			others = append(others, n.Name)
		case *ast.AssignStmt:
			for _, left := range n.Lhs {
				if name, ok := left.(*ast.Ident); ok && n.Tok == token.DEFINE {
					others = append(others, name)
				}
			}
		case *ast.Ident:
			if !slices.Contains(others, n) {
				names = append(names, n)
			}
		}
	}
	return names
}

// selectedNames returns the names that node selects, and those of the methods of its interfaces.
func selectedNames(node ast.Node) (names []string) {
	for n := range ast.Preorder(node) {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			names = append(names, n.Sel.Name)
		case *ast.InterfaceType:
			for _, method := range n.Methods.List {
				for _, name := range method.Names {
					names = append(names, name.Name)
				}
			}
		}
	}
	return names
}

// memberNames returns the identifiers of node that can refer to a field or a method.
func memberNames(node ast.Node) (names []*ast.Ident) {
	for n := range ast.Preorder(node) {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			names = append(names, n.Sel)
		case *ast.KeyValueExpr:
			if key, ok := n.Key.(*ast.Ident); ok {
				names = append(names, key)
			}
		}
	}
	return names
}

// declaredMembers returns the names of the fields and methods of the declarations.
func declaredMembers(all []*declaration) map[string]bool {
	members := map[string]bool{}
	for _, d := range all {
		members[d.methodName()] = true
		for n := range ast.Preorder(d.Decl) {
			if structure, ok := n.(*ast.StructType); ok {
				for _, field := range structure.Fields.List {
					for _, name := range field.Names {
						members[name.Name] = true
					}
				}
			}
		}
	}
	return members
}

// declaredNames returns the names that a declaration adds to the scope of its package.
func declaredNames(decl ast.Decl) (names []string) {
	switch decl := decl.(type) {
	case *ast.FuncDecl:
		if decl.Recv == nil {
			names = append(names, decl.Name.Name)
		}
	case *ast.GenDecl:
		for _, spec := range decl.Specs {
			switch spec := spec.(type) {
			case *ast.TypeSpec:
				names = append(names, spec.Name.Name)
			case *ast.ValueSpec:
				for _, name := range spec.Names {
					names = append(names, name.Name)
				}
			}
		}
	}
	return names
}
