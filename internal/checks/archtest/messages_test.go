package archtest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// messageReaders lists the functions that may look into the text of an error, by directory and name, with the reason.
var messageReaders = map[string]string{
	"aggregate/inlineRefusal":             "cuts Daybook's prefixes from the application's refusal; errors.Is has made the decision",
	"aggregate/define":                    "replaces the package prefix for display",
	"outbox/Error":                        "replaces the package prefix for display",
	"internal/worker/lease/logText":       "keeps the prefix of a redacted error for the log",
	"internal/saga/runtime/instanceError": "avoids a double prefix; a marker type would change the stored fingerprints of dead letters",

	"stopCause":                            "signal.NotifyContext exports no type for its cause",
	"internal/worker/consumer/tooLarge":    "pgx has no type for it",
	"internal/worker/consumer/unencodable": "pgx does not export the step that failed",

	"internal/ops/overview/blameKiller": "failed commands and stuck sagas store only the text, which the fingerprints of dead letters keep fixed",

	"internal/worker/report/Classify":        "PostgreSQL has no field for the object of a missing privilege or relation",
	"internal/worker/lease/IsOutdated":       "the schemas of all releases raise DB006 for several causes",
	"internal/projection/mapping/Explain":    "finds its own marker: a plain query can only raise an error by a failed cast",
	"internal/projection/standby/isOutdated": "finds its own marker: a plain query can only raise an error by a failed cast",

	"internal/messaging/subscribe/WithCause": "Watermill passes on the errors of any broker as text",
	"outbox/jetstream/request":               "NATS names the denied subject only in the text",
	"outbox/jetstream/noteViolation":         "NATS names the denied subject only in the text",
}

func TestNoCodeParsesErrorTexts(t *testing.T) {
	t.Parallel()
	unused := maps.Clone(messageReaders)
	for name, text := range readSources(t) {
		if path.Ext(name) != ".go" || isTestSupport(path.Dir(name)) {
			continue
		}
		for _, function := range errorTextReaders(t, text) {
			key := path.Join(path.Dir(name), function)
			delete(unused, key)
			if messageReaders[key] == "" {
				t.Errorf("%s: %s looks into the text of an error: use a type, a field or an SQLSTATE", name, function)
			}
		}
	}
	for key := range unused {
		t.Errorf("%s no longer looks into the text of an error: remove it from messageReaders", key)
	}
}

// storedConvention matches code that builds or decodes a stored name or note of a consumer, or lists kinds in SQL.
var storedConvention = regexp.MustCompile(`["']saga-["'%]|["'%]-replies["']|'topic [%']|"topic "[^+ ]|` +
	`["'](retired by|replaced by|blocked:|inline:|the switch failed:) ["'%]|abs\([\w.]*version\)|max\([\w.]+, -[\w.]*ersion\)|` +
	`kind IN \('(projection|inline|saga|dispatcher|relay|inbox)'`)

// notConvention matches comments, and the routes of the console.
var notConvention = regexp.MustCompile(`(?m)^\s*//.*|link\("saga-"`)

func TestStoredConventionsHaveOneDecoder(t *testing.T) {
	t.Parallel()
	for name, text := range readSources(t) {
		dir := path.Dir(name)
		if path.Ext(name) != ".go" || isTestSupport(dir) || dir == "internal/worker/registry" {
			continue
		}
		for _, copied := range storedConvention.FindAllString(notConvention.ReplaceAllString(text, ""), -1) {
			t.Errorf("%s has %s: use a function of internal/worker/registry", name, copied)
		}
	}
	for _, code := range []string{`"saga-" + name + x`, `'saga-' || n.saga `, `LIKE '%-replies'`, `LIKE 'topic %'`, `CutPrefix(s, "topic ")`,
		`HasPrefix(s, "retired by ")`, `abs(v.version)`, `max(v, -version)`, `kind IN ('relay', 'inbox')`} {
		if !storedConvention.MatchString(code) {
			t.Errorf("%s is not found", code)
		}
	}
}

// isTestSupport reports whether dir holds code that checks messages on behalf of tests.
func isTestSupport(dir string) bool {
	return strings.HasSuffix(dir, "test") || slices.ContainsFunc([]string{"bench", "integration", "cmd/dev", "internal/checks", "internal/testkit"},
		func(tree string) bool { return within(dir, tree) })
}

// searches matches the names of the functions of packages strings and regexp that search a text.
var searches = regexp.MustCompile(`^(Contains|Has(Pre|Suf)fix|Cut|Trim(Pre|Suf)fix|(Last)?Index|EqualFold|Match|Find)`)

// errorTextReaders returns the functions of a file that search the text of an error, or compare it with a literal. It
// follows the text through local variables.
func errorTextReaders(t *testing.T, source string) (functions []string) {
	t.Helper()
	if !strings.Contains(source, ".Error()") && !strings.Contains(source, ".Message") {
		return nil
	}
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, decl := range file.Decls {
		if function, ok := decl.(*ast.FuncDecl); ok && readsErrorText(function) {
			functions = append(functions, function.Name.Name)
		}
	}
	return functions
}

func readsErrorText(function *ast.FuncDecl) bool {
	holders := errorTexts{}
	for node := range ast.Preorder(function) {
		switch n := node.(type) {
		case *ast.AssignStmt:
			for i, value := range n.Rhs {
				if name, ok := n.Lhs[i].(*ast.Ident); ok && holders.in(value) {
					holders[name.Name] = true
				}
			}
		case *ast.CallExpr:
			if callee, ok := n.Fun.(*ast.SelectorExpr); ok && searches.MatchString(callee.Sel.Name) && slices.ContainsFunc(n.Args, holders.in) {
				return true
			}
		case *ast.BinaryExpr:
			if literal, ok := n.Y.(*ast.BasicLit); ok && (n.Op == token.EQL || n.Op == token.NEQ) && literal.Value != `""` && holders.in(n.X) {
				return true
			}
		case *ast.SwitchStmt:
			if holders.in(n.Tag) {
				return true
			}
		}
	}
	return false
}

// errorTexts is the set of local variables that hold the text of an error.
type errorTexts map[string]bool

// transforms matches the names of the functions whose result is still the text that they were given.
var transforms = regexp.MustCompile(`^(To(Lower|Upper)|Replace|Trim)`)

// in reports whether e is the text of an error.
func (holders errorTexts) in(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return holders[e.Name]
	case *ast.SelectorExpr:
		return e.Sel.Name == "Message"
	case *ast.CallExpr:
		callee, ok := e.Fun.(*ast.SelectorExpr)
		return ok && (callee.Sel.Name == "Error" && len(e.Args) == 0 || transforms.MatchString(callee.Sel.Name) && slices.ContainsFunc(e.Args, holders.in))
	}
	return false
}

func TestErrorTextReadersAreFound(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]int{
		`_ = strings.Contains(err.Error(), "x")`:                              1,
		`text := strings.ToLower(err.Error()); _ = form.MatchString(text)`:    1,
		`_, _ = strings.CutPrefix(pgErr.Message, "x")`:                        1,
		`_ = err.Error() == "x"`:                                              1,
		`switch err.Error() {}`:                                               1,
		`log(err.Error()); _ = strings.Contains(name, "x") || errors.Is(err)`: 0,
	} {
		if got := errorTextReaders(t, fmt.Sprintf("package p; func f() { %s }", body)); len(got) != want {
			t.Errorf("%s: found %d readers, want %d", body, len(got), want)
		}
	}
}
