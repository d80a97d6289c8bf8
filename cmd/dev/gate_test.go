package main

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// Between them, the quick run and the run of what it skipped execute every test function, and repeat only one that
// was skipped in part. A sweep runs its sample.
func TestGateRunsEveryTest(t *testing.T) {
	t.Parallel()
	const header = `package p; import "testing"
func long(test *testing.T) { if testing.Short() { test.Skip() } }
`
	var out strings.Builder
	d := &dev{out: &out, errOut: &out, root: writeTree(t, fstest.MapFS{
		"go.mod": {Data: []byte("module m\ngo 1.26\n")},
		"a/a_test.go": {Data: []byte(header + `
func TestLong(t *testing.T) { long(t) }
func TestLongAgo(t *testing.T) {}
func TestTable(t *testing.T) { t.Run("a long case", long) }
func TestSweep(t *testing.T) {
	long(t)
	for _, name := range []string{"point (1)", "point (1) again", "other"} { t.Run(name, func(*testing.T) {}) }
}`)},
		"c/c_test.go": {Data: []byte(header + "func TestLeftOut(t *testing.T) {}\nfunc Example() {\n// Output:\n}")},
		"b/b_test.go": {Data: []byte(header + "func TestQuick(t *testing.T) {}")},
	})}
	if err := d.executeTests(t.Context(), ".", nil, []string{"go", "test", "-vet=off", "-short", "./a", "./b"}); err != nil {
		t.Fatalf("%v:\n%s", err, &out)
	}
	file := filepath.Join(t.TempDir(), "skipped")
	if err := writeSkipped(file, append(d.skipped, testName{upgradeTests, "TestUpgrade"})); err != nil {
		t.Fatal(err)
	}
	skipped, err := readSkipped(file)
	if err != nil {
		t.Fatal(err)
	}
	sweep := testName{"m/a", "TestSweep"}
	sweeps := samples{sweep: {"point_(1)"}}
	args, err := d.skippedArgs(t.Context(), skipped, []string{"m/c"}, sweeps)
	if err != nil || !slices.Equal(args[1:], []string{"m/a", "m/c"}) {
		t.Fatalf("got %q, %v; want the packages m/a and m/c", args, err)
	}
	if err := d.executeTests(t.Context(), ".", nil, append([]string{"go", "test", "-vet=off"}, args...)); err != nil {
		t.Fatalf("%v:\n%s", err, &out)
	}
	var got []string
	for _, name := range d.passed {
		got = append(got, name.test)
	}
	slices.Sort(got)
	want := []string{
		"Example", "TestLeftOut", "TestLong", "TestLongAgo", "TestQuick", "TestSweep", "TestSweep/point_(1)",
		"TestTable", "TestTable", "TestTable/a_long_case",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
	if err := sweeps.checkPassed(d.passed); err != nil {
		t.Error(err)
	}
	if err := (samples{sweep: {"renamed"}}).checkPassed(d.passed); err == nil || !strings.Contains(err.Error(), "TestSweep/renamed of m/a") {
		t.Errorf("got %v, want an error that names the missing subtest", err)
	}
}

// A list that is missing or cut short must not let the gate pass with fewer tests.
func TestBadListsOfSkippedTestsAreRefused(t *testing.T) {
	t.Parallel()
	dir := writeTree(t, fstest.MapFS{"empty": {}, "cut": {Data: []byte("m/a TestA\nm/b")}})
	for file, want := range map[string]string{"empty": "names no test", "cut": `has the line "m/b"`, "missing": "read the skipped tests"} {
		if _, err := readSkipped(filepath.Join(dir, file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", file, err, want)
		}
	}
}

func TestIntegrationTestsSkipOnlySubtests(t *testing.T) {
	t.Parallel()
	if err := refuseSkippedFunctions([]testName{{"drill", "TestDrill/row"}}); err != nil {
		t.Errorf("a subtest: %v", err)
	}
	if err := refuseSkippedFunctions([]testName{{"drill", "TestDrill"}}); err == nil || !strings.Contains(err.Error(), "TestDrill of drill") {
		t.Errorf("got %v, want an error that names the function", err)
	}
}

func TestRaceDetectorCoversConcurrentPackages(t *testing.T) {
	t.Parallel()
	const starts = "func init() { go func() {}() }"
	files := fstest.MapFS{"go.mod": {Data: []byte("module " + modulePath + "\ngo 1.26\n")}}
	for dir, source := range map[string]string{
		".":           starts,
		"locks":       `import _ "sync"`,
		"counts":      `import _ "sync/atomic"`,
		"plain":       "// go f()",
		"cmd/program": starts,
		"cmdline":     starts,
	} {
		files[filepath.Join(dir, "p.go")] = &fstest.MapFile{Data: []byte("package p;" + source)}
		files[filepath.Join(dir, "p_test.go")] = &fstest.MapFile{Data: []byte("package p;" + starts)}
	}
	d := &dev{root: writeTree(t, files)}
	got, err := d.concurrentPackages(t.Context())
	want := []string{modulePath, modulePath + "/cmdline", modulePath + "/counts", modulePath + "/locks"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
