package archtest

import (
	"fmt"
	"path"
	"strings"
	"testing"
)

// These limits count source lines, including comments. Test files are not counted.
const (
	maxPackageLines  = 5500
	advisedFileLines = 400
)

func TestPackageSizes(t *testing.T) {
	t.Parallel()
	faults, advice := checkSizes(readSources(t))
	for _, fault := range faults {
		t.Error(fault)
	}
	for _, line := range advice {
		t.Log(line)
	}
}

// checkSizes returns a fault for each package that is too large, and advice for each file that is too long.
func checkSizes(files sources) (faults, advice []string) {
	sizes := map[string]int{}
	for name, text := range files {
		if path.Ext(name) != ".go" {
			continue
		}
		lines := strings.Count(text, "\n")
		sizes[path.Dir(name)] += lines
		if lines > advisedFileLines {
			advice = append(advice, fmt.Sprintf("%s has %d lines: split it if it has several topics", name, lines))
		}
	}
	for pkg, lines := range sizes {
		if lines > maxPackageLines {
			faults = append(faults, fmt.Sprintf("%s has %d source lines, more than %d: move one of its jobs to another package", pkg, lines, maxPackageLines))
		}
	}
	return faults, advice
}

func TestCheckSizesFindsFaults(t *testing.T) {
	t.Parallel()
	files := sources{"a/long.go": strings.Repeat("\n", maxPackageLines), "a/b/c.go": "\n", "a/d.sql": "\n"}
	if faults, advice := checkSizes(files); len(faults) != 0 || len(advice) != 1 {
		t.Errorf("at the limit: faults %q, advice %q", faults, advice)
	}
	files["a/short.go"] = "\n"
	if faults, _ := checkSizes(files); len(faults) != 1 || !strings.HasPrefix(faults[0], "a has 5501 ") {
		t.Errorf("over the limit: faults %q", faults)
	}
}
