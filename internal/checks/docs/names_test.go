package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// testIndex holds, for each directory, the names of its test functions and the text of its Go files.
type testIndex struct {
	byFolder map[string]map[string]bool
	texts    map[string]string
}

func indexTests(t testing.TB) testIndex {
	t.Helper()
	f := testIndex{byFolder: map[string]map[string]bool{}, texts: map[string]string{}}
	texts := map[string][]string{}
	for _, name := range files(t, ".go") {
		folder := path.Dir(name)
		text := read(t, name)
		texts[folder] = append(texts[folder], text)
		if !strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Base(name), text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range file.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv == nil {
				if f.byFolder[folder] == nil {
					f.byFolder[folder] = map[string]bool{}
				}
				f.byFolder[folder][fn.Name.Name] = true
			}
		}
	}
	for folder, all := range texts {
		f.texts[folder] = strings.Join(all, "")
	}
	return f
}

var (
	codeSpan = regexp.MustCompile("`([^`]+)`")
	testName = regexp.MustCompile(`^(?:([a-z0-9/]+)\.)?((?:Test|Fuzz|Benchmark|Example)[A-Z_]\w*)(?:/(.+))?$`)
)

// suiteFolder holds the conformance suite, whose subtests run under the tests of both stores.
const suiteFolder = "internal/checks/eventstoretest"

// lookUp finds a test that a page refers to. fault says why the test was not found, and is empty if it exists. ok is
// false if name does not have the form of a test name.
func (f testIndex) lookUp(name string) (fault string, ok bool) {
	m := testName.FindStringSubmatch(name)
	if m == nil {
		return "", false
	}
	folder, function, sub := m[1], m[2], m[3]
	found := false
	for in, names := range f.byFolder {
		if (folder == "" || in == folder) && names[function] {
			found = true
			if sub == "" || strings.Contains(f.texts[in], `"`+sub+`"`) || strings.Contains(f.texts[suiteFolder], `"`+sub+`"`) {
				return "", true
			}
		}
	}
	if found {
		return "has no subtest of that name", true
	}
	return "does not exist", true
}

// Pages refer to tests as `TestName`, `folder.TestName` or `folder.TestName/subtest`.
func TestNamedTestsExist(t *testing.T) {
	t.Parallel()
	all := indexTests(t)
	seen := 0
	for _, p := range pages(t) {
		for _, l := range p.prose {
			for _, span := range codeSpan.FindAllStringSubmatch(l.text, -1) {
				fault, ok := all.lookUp(span[1])
				if !ok {
					continue
				}
				seen++
				if fault != "" {
					t.Errorf("%s:%d: %s %s", p.name, l.number, span[1], fault)
				}
			}
		}
	}
	if seen < 40 {
		t.Errorf("only %d tests are named", seen)
	}
	for name, fault := range map[string]bool{
		"internal/checks/docs.TestNamedTestsExist": false,
		"TestNamedTestsExist":                      false,
		"eventstore.TestNamedTestsExist":           true,
		"TestThatDoesNotExist":                     true,
		"TestNamedTestsExist/absent part":          true,
		"eventstore/memory.TestStore/Races":        false,
	} {
		if got, ok := all.lookUp(name); !ok || (got != "") != fault {
			t.Errorf("%s: %q, want a fault: %v", name, got, fault)
		}
	}
}

func TestEveryGuaranteeNamesATest(t *testing.T) {
	t.Parallel()
	all := indexTests(t)
	rows := 0
	for _, l := range parsePage("", read(t, "docs/guarantees.md")).prose {
		text := strings.TrimSpace(l.text)
		if !strings.HasPrefix(text, "|") || strings.HasPrefix(text, "|--") || strings.HasPrefix(text, "| Guarantee ") {
			continue
		}
		rows++
		named := false
		for _, span := range codeSpan.FindAllStringSubmatch(text, -1) {
			_, ok := all.lookUp(span[1])
			named = named || ok
		}
		if !named {
			t.Errorf("docs/guarantees.md:%d: the row names no test", l.number)
		}
	}
	if rows < 15 {
		t.Errorf("only %d rows were found", rows)
	}
}
