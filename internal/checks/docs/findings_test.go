package docs

import (
	"regexp"
	"strings"
	"testing"
)

func TestEveryFindingIsDocumented(t *testing.T) {
	t.Parallel()
	const page = "docs/reference/findings.md"
	code, listed, seen := regexp.MustCompile(`\bCode: +"([a-z]+(?:-[a-z]+)+)"`), read(t, page), 0
	for _, name := range files(t, ".go") {
		text := read(t, name)
		if strings.HasSuffix(name, "_test.go") || !strings.Contains(text, "Finding") {
			continue
		}
		for _, m := range code.FindAllStringSubmatch(text, -1) {
			if seen++; !strings.Contains(listed, "`"+m[1]+"`") {
				t.Errorf("%s: the code %s is not in %s", name, m[1], page)
			}
		}
	}
	if seen == 0 {
		t.Error("no finding code was found in the source: update this test's regular expression")
	}
}
